//! The text of jsonb values.

use super::{Json, write_json_string};

fn jsonb(text: &str) -> String {
    Json::parse(text).unwrap().to_string()
}

#[test]
fn numbers_have_no_exponent_and_no_negative_zero() {
    assert_eq!(jsonb("[1e3,-0,-0.0,-0.5,1.50,1.20E-1,1e+2]"), "[1000, 0, 0.0, -0.5, 1.50, 0.120, 100]");
}

#[test]
fn extreme_exponents_are_not_expanded() {
    for number in ["1e401", "1e-9223372036854775808", "1e99999999999999999999"] {
        assert_eq!(jsonb(number), number);
    }
}

#[test]
fn strings_are_escaped_like_serde_json() {
    let text: String = ('\0'..='\u{200}').collect();
    let mut out = String::new();
    write_json_string(&mut out, &text);
    assert_eq!(out, serde_json::to_string(&text).unwrap());
}
