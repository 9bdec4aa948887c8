//! Syntax that the parser or the planner would misread or ignore.

use super::scopes::check;

#[test]
fn operators_are_read_as_in_postgres() {
    check(&[
        ("SELECT 1>-1, 1>=+2, 1<>-1, '[1, 2]'::jsonb->>-1", "true|false|true|2"),
        ("SELECT 1 + 1 ISNULL", "false"),
        ("SELECT 'a' ~ 'a' || 'x', true = 'a' ~ 'a'", "truex|true"),
    ]);
}
