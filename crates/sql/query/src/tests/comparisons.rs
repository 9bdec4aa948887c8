//! Comparisons of different types.

use super::scopes::check;

#[test]
fn nullif_keeps_the_type_of_a_date() {
    check(&[("SELECT nullif(date '2024-01-01' + id, timestamp '2024-01-03') FROM n", "2024-01-02;NULL;2024-01-04")]);
}
