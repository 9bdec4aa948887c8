//! The text of jsonb values.

use super::{Json, JsonKey, JsonText, write_json_string};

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

/// Keys that also occur in strings, in nested objects, at the end of other keys and between two strings.
const DOCUMENTS: [&str; 7] = [
    r#"{"a": {"plan": 1, "x": [{"plan": 2}]}, "b": "{\"plan\": 3}", "plan": "pro", "zzzzz": {"plan": 4, "z": null}}"#,
    r#"{"\"plan": 1, "b\\": "plan", "the plan": "\\", "é": "\u00e9\n", "": -1.50, ", ": [], ": ": {}, "x": true}"#,
    r#"{"a": ["x", ": "], "b": "x", ":": ":", "z": [[["]"]], "}"], "zz": {"a": {"b": {"x": 1}}}}"#,
    "{ \"plan\" : 1e2 ,\n\t\"pl\\u0061n\" : { \"b\" : 1, \"a\" : 2 } , \"a\":false}",
    r#"[1, "plan", {"plan": 1}, [2, 3], null]"#,
    r#""plan""#,
    "{}",
];

#[test]
fn a_text_has_the_same_parts_as_its_tree() {
    let steps =
        ["plan", "a", "b", "x", "z", "zz", "\"plan", "b\\", "é", "", ", ", ": ", ":", "lan", "0", "3", "-1", "-6"];
    // The padding moves the keys through all positions of a block.
    for (document, padding) in DOCUMENTS.iter().flat_map(|document| (0..40).map(move |padding| (document, padding))) {
        let written = match document.strip_prefix('{').filter(|rest| *rest != "}") {
            Some(rest) => format!("{{\"0\": \"{}\", {rest}", "-".repeat(padding)),
            None => (*document).to_owned(),
        };
        let tree = Json::parse(&written).unwrap();
        let normalized = tree.to_string();

        for text in [JsonText::checked(&written).unwrap(), JsonText::of_jsonb(&normalized)] {
            for step in steps {
                let expected = match &tree {
                    Json::Array(items) => step.parse::<i64>().ok().and_then(|at| {
                        items.get(usize::try_from(if at < 0 { at + items.len() as i64 } else { at }).ok()?)
                    }),
                    _ => tree.field(step),
                };
                let found = text.step(&JsonKey::new(step)).map(|found| found.normalized().unwrap().into_owned());
                assert_eq!(found, expected.map(Json::to_string), "{step} in {text:?}");
            }
        }
    }
}

#[test]
fn a_search_does_not_read_the_rest_of_the_document() {
    let found = JsonText::of_jsonb(r#"{"a": not JSON, "b": "x", "c": ["#).field(&JsonKey::new("b"));
    assert_eq!(found.unwrap().string().unwrap(), "x");
}

#[test]
fn a_damaged_text_causes_no_panic() {
    for document in DOCUMENTS {
        for (at, character) in document.char_indices() {
            let without = format!("{}{}", &document[..at], &document[at + character.len_utf8()..]);
            for text in [&document[..at], &without].map(JsonText::of_jsonb) {
                text.members().for_each(|(_, value)| drop(value.string()));
                for step in ["plan", "z", "é", "", "-1"] {
                    text.step(&JsonKey::new(step));
                }
            }
        }
    }
}
