//! Tests the exact sums of floats that views use for `sum` and `avg`. Adding a value and retracting it must leave no
//! rounding error, also for infinite values.

use proptest::prelude::*;

use super::*;

fn sum(values: &[f64]) -> ExactSum {
    let mut sum = ExactSum::default();
    for value in values {
        sum.add(*value, 1);
    }
    sum
}

#[test]
fn exact_sum_keeps_small_terms() {
    assert_eq!(sum(&[1e300, 1.0, -1e300]).value(), 1.0);
    assert_eq!(sum(&[0.1; 10]).value(), 1.0);
    assert_eq!(sum(&[f64::MAX, f64::MAX, -f64::MAX]).value(), f64::MAX);
    assert_eq!(sum(&[f64::MAX, f64::MAX]).value(), f64::INFINITY);
    assert_eq!(sum(&[5e-324, -1.0]).value(), -1.0);
    assert_eq!(sum(&[5e-324, 5e-324]).value(), 1e-323);
}

#[test]
fn non_finite_values_can_be_retracted() {
    let mut sum = sum(&[1.5, f64::NAN, f64::INFINITY]);
    assert!(sum.value().is_nan());
    sum.add(f64::NAN, -1);
    assert_eq!(sum.value(), f64::INFINITY);
    sum.add(f64::INFINITY, -1);
    assert_eq!(sum.value(), 1.5);
}

proptest! {
    #[test]
    fn one_number_is_itself(bits: u64) {
        let value = f64::from_bits(bits);
        prop_assume!(value.is_finite() && value != 0.0);
        prop_assert_eq!(sum(&[value]).value(), value);
    }

    #[test]
    fn two_numbers_are_their_rounded_sum(a: u64, b: u64, near: bool) {
        let a = f64::from_bits(a);
        let b = if near { a * f64::from(b as u32) } else { f64::from_bits(b) };
        prop_assume!(a.is_finite() && b.is_finite());
        prop_assert_eq!(sum(&[a, b]).value(), a + b);
    }

    #[test]
    fn retraction_leaves_no_error(values: Vec<(u64, i8)>, merged: bool) {
        let mut one = ExactSum::default();
        for (bits, weight) in &values {
            one.add(f64::from_bits(*bits), i64::from(*weight));
        }
        let mut bytes = Vec::new();
        one.encode(&mut bytes);
        let mut all = ExactSum::decode(&mut &bytes[..]).expect("what was encoded");
        prop_assert_eq!(&all, &one);
        let mut other = ExactSum::default();
        for (bits, weight) in &values {
            let to = if merged { &mut other } else { &mut all };
            to.add(f64::from_bits(*bits), -i64::from(*weight));
        }
        all.merge(&other);
        prop_assert_eq!(all.value(), 0.0);
    }
}
