//! Tests of completing abbreviated literals.

use super::with_seconds;

#[test]
fn texts_are_completed() {
    assert_eq!(with_seconds("2024-05-06 07:08"), "2024-05-06 07:08:00");
    assert_eq!(with_seconds("2024-05-06 07:08+02"), "2024-05-06 07:08:00+02");
    assert_eq!(with_seconds("2024-05-06 07:08:09"), "2024-05-06 07:08:09");
    assert_eq!(with_seconds("2024-05-06"), "2024-05-06");
}
