use super::literal;

#[test]
fn sql_literals_preserve_text() {
    assert_eq!(literal("it's"), "'it''s'");
    assert_eq!(literal(r"a\'b"), r" E'a\\''b'");
}
