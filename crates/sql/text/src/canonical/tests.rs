use super::*;

#[test]
fn ambiguous_text_gets_one_spelling() {
    for (written, expected) in [
        ("SELECT t.*, -1, f(a)::int[], $a$'$a$", "SELECT t.*, -1, f(a)::int[], $a$'$a$"),
        ("SELECT/* a /* b */ */1 -- c\r+ 2 -- d\r\n  FROM t -- e", "SELECT 1 + 2\n  FROM t"),
        ("a[1:USER], a[:'b']", "a[1: USER], a[: 'b']"),
        (r"1e'\'\\\r', $e'\'", r"1 E'''\\\u000d', $e '\'"),
        ("E'a'\n'b'", "E'a' 'b'"),
        ("a ?-- b", "a ?- - b"),
        ("CREATE FUNCTION Begin() RETURNS int RETURN 1", "CREATE FUNCTION \"begin\"() RETURNS int RETURN 1"),
    ] {
        assert_eq!(canonical(written).unwrap(), expected);
        assert_eq!(canonical(expected).unwrap(), expected);
    }
}

#[test]
fn text_that_psql_would_divide_differently_is_refused() {
    for written in ["1; 2", "(1", "1) + (2", r"1 \! ls", "$1$a$1$", "'\0'", r"X'\''", "a ||--c", "a &>' b"] {
        assert!(canonical(written).is_err(), "{written}");
    }
}
