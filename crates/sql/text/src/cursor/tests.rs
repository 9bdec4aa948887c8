//! Reading tokens, and the positions of errors.

use crate::{Token, TokenCursor, tokenize};

#[test]
fn a_type_ends_where_the_column_options_begin() {
    let text = "numeric(10, 2)[] NOT NULL, timestamp with time zone, int";
    let tokens = tokenize(text).unwrap();
    let mut cursor = TokenCursor::new(text, &tokens);
    assert_eq!(cursor.data_type().unwrap().to_string(), "NUMERIC(10,2)[]");
    cursor.expect_all(&["NOT", "NULL"]).unwrap();
    for expected in ["TIMESTAMP WITH TIME ZONE", "INT"] {
        cursor.expect_token(&Token::Comma).unwrap();
        assert_eq!(cursor.data_type().unwrap().to_string(), expected);
    }
    assert!(cursor.is_end());
}

#[test]
fn error_positions_count_characters_from_one() {
    let text = "'äö'\n\"x\"";
    let tokens = tokenize(text).unwrap();
    let mut cursor = TokenCursor::new(text, &tokens);
    assert_eq!(cursor.string().unwrap(), "äö");
    assert_eq!(cursor.position(), 6);
    let error = cursor.literal().unwrap_err();
    assert_eq!((error.sqlstate, error.position), ("42601", Some(6)));
    assert_eq!(cursor.value().unwrap(), "x");
}

#[test]
fn many_signs_do_not_overflow_the_stack() {
    let text = format!("{}1", "- ".repeat(100_000));
    let tokens = tokenize(&text).unwrap();
    assert_eq!(TokenCursor::new(&text, &tokens).value().unwrap().len(), 100_001);
}
