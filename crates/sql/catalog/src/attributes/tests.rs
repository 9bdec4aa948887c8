//! Tests the line with the attributes that can precede the statement in a stored definition.

use super::Attributes;

const STATEMENT: &str = "CREATE VIEW v AS\nSELECT f(n) FROM t";

#[test]
fn the_stored_form_is_read_and_written() {
    let json = r#"{"scope":{"relations":{"t":"s"},"functions":{"f":"s"},"renamed":{"s.t":["public","u"]}}}"#;
    let text = format!("-- attributes: {json}\n{STATEMENT}");

    let (attributes, rest) = Attributes::split(&text);
    assert_eq!(rest, STATEMENT);
    assert_eq!(attributes.scope.spelled(rest), "CREATE VIEW v AS\nSELECT \"s\".f(n) FROM \"u\"");
    assert_eq!(attributes.text(rest), text);
}

#[test]
fn a_statement_without_attributes_is_stored_as_it_is() {
    assert_eq!(Attributes::default().text(STATEMENT), STATEMENT);
    assert_eq!(Attributes::split(STATEMENT), (Attributes::default(), STATEMENT));
}

#[test]
fn a_statement_with_unreadable_attributes_is_not_used() {
    assert_eq!(Attributes::split(&format!("-- attributes: {{\n{STATEMENT}")).1, "");
}
