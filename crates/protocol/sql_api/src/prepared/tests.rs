//! Tests the limit on the number of prepared statements of a connection.

use super::*;

#[test]
fn the_limit_applies_only_to_named_statements() {
    let mut statements = Named::statements(2);
    for name in ["", "a", "b", ""] {
        statements.check_free(name).unwrap();
        statements.insert(name.to_owned(), Arc::new(Prepared::default()));
    }
    assert_eq!(statements.check_free("c").unwrap_err().sqlstate, sqlstate::CONFIGURATION_LIMIT_EXCEEDED);

    statements.remove("");
    statements.check_free("").unwrap();
}
