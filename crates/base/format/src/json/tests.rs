use proptest::prelude::*;

use super::{Kind, Slot, WantedPaths, for_each_element, scan, unescaped, whole};
use crate::path::JsonPath;

fn find<'t>(text: &'t str, path: &str) -> (Kind, &'t str) {
    let mut wanted = WantedPaths::default();
    wanted.add(&JsonPath::parse(path).expect("the path is legal"), 0);
    let mut slots = [Slot::default()];
    scan(text, &wanted, &mut slots).expect("the text is JSON");
    (slots[0].kind, slots[0].of(text))
}

#[test]
fn paths_lead_to_values() {
    let text = r#" {"a": {"b": [1, {"c d": "x"}]}, "n": -1.50e3, "t": true, "z": null, "e": "a\"b"} "#;
    assert_eq!(find(text, "$.a.b[0]"), (Kind::Number, "1"));
    assert_eq!(find(text, "$.a.b[1].\"c d\""), (Kind::Plain, "x"));
    assert_eq!(find(text, "$['a'].b[1]['c d']"), (Kind::Plain, "x"));
    assert_eq!(find(text, "$.a.b"), (Kind::Array, r#"[1, {"c d": "x"}]"#));
    assert_eq!(find(text, "$.n"), (Kind::Number, "-1.50e3"));
    assert_eq!(find(text, "$.t"), (Kind::True, "true"));
    assert_eq!(find(text, "$.z").0, Kind::Null);
    assert_eq!(find(text, "$.e"), (Kind::Escaped, "a\\\"b"));
    assert_eq!(find(text, "$.nothing"), (Kind::Missing, ""));
    assert_eq!(find(text, "$.a.b[9]"), (Kind::Missing, ""));
    assert_eq!(find(text, "$"), (Kind::Object, text.trim()));
}

#[test]
fn the_last_of_equal_fields_counts_with_all_that_is_in_it() {
    assert_eq!(find(r#"{"a": 1, "a": 2}"#, "$.a"), (Kind::Number, "2"));
    assert_eq!(find(r#"{"a": {"b": 1}, "a": {"c": 2}}"#, "$.a.b").0, Kind::Missing);
    assert_eq!(find(r#"{"\u0061": 1}"#, "$.a"), (Kind::Number, "1"));
}

#[test]
fn invalid_json_reports_its_position() {
    let wanted = WantedPaths::default();
    for (text, at) in [
        ("", 0),
        ("{", 1),
        ("{\"a\" 1}", 5),
        ("[1,]", 3),
        ("01", 1),
        ("1.", 2),
        ("+1", 0),
        ("nul", 0),
        ("\"a", 2),
        ("\"\\x\"", 2),
        ("\"\n\"", 1),
        ("{} {}", 3),
        ("NaN", 0),
    ] {
        assert_eq!(scan(text, &wanted, &mut []).map_err(|fault| fault.at), Err(at), "of {text:?}");
    }
    let deep = "[".repeat(100_000);
    assert!(scan(&deep, &wanted, &mut []).is_err());
}

#[test]
fn escapes_are_resolved() {
    assert_eq!(unescaped(r#"a\n\t\"\\\/\u00e9\ud83d\ude00\ud800x"#), "a\n\t\"\\/é😀\u{fffd}x");
}

#[test]
fn elements_come_one_by_one() {
    let array = r#"[1, "a", [2, 3], {"b": 4}]"#;
    let mut found = Vec::new();
    let provided: Result<(), ()> = for_each_element(array, |slot| {
        found.push(slot.of(array));
        Ok(())
    });
    assert_eq!(provided, Ok(()));
    assert_eq!(found, ["1", "a", "[2, 3]", r#"{"b": 4}"#]);
}

proptest! {
    #[test]
    fn the_scanner_takes_what_serde_takes(text in r#"[\[\]{}",:0-9eE.\\untrfalse \-]{0,12}"#) {
        let ours = whole(&text).is_some();
        // serde_json may reject a valid number whose exponent is too large.
        if let Ok(theirs) = serde_json::from_str::<serde_json::Value>(&text) {
            prop_assert!(ours, "{theirs}");
        } else if ours {
            prop_assert!(text.contains(['e', 'E', 'u', 'd']), "taken: {text:?}");
        }
    }
}

#[test]
fn a_string_ends_at_any_position_in_a_word() {
    for byte in 0..=u8::MAX {
        for (at, filler) in (0..20).zip([b' ', b'#', b']', 0x80, 0xff].into_iter().cycle()) {
            let mut bytes = [filler; 20];
            bytes[at] = byte;
            let ends = byte < 0x20 || byte == b'"' || byte == b'\\';
            assert_eq!(super::plain_end(&bytes, 0), if ends { at } else { 20 });
        }
    }
}

#[test]
fn every_byte_of_a_name_is_compared() {
    for length in 0..20 {
        let name = vec![b'a'; length];
        assert!(super::is_same_name(&name, &name));
        for at in 0..length {
            assert!(!super::is_same_name(&name, &[&name[..at], b"b", &name[at + 1..]].concat()));
        }
    }
}
