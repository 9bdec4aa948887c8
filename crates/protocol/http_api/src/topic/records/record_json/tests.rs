//! Tests the search for a text in a record, which the HTTP route that browses a topic uses.

use super::*;

#[test]
fn a_search_finds_text_that_json_has_escaped() {
    for (json, wanted, is_found) in [
        (r#"{"name": "M\u00fcller"}"#, "müller", true),
        (r#"{"name": "M\u00DCLLER"}"#, r#""name": "müller"}"#, true),
        (r#"{"name": "M\u00fcller"}"#, r"m\u00fcller", true),
        (r#""M\u00fcller""#, "müller", true),
        (r#"["é\"", "\/\ud83d\ude00"]"#, "/\u{1f600}", true),
        (r#"["M\\u00fcller"]"#, "müller", false),
        (r#"["M\u00f"#, "mü", false),
    ] {
        let value = Some(ShownData::without_schema(Bytes::from_static(json.as_bytes())));
        let record = ShownRecord { partition: 0, offset: 0, timestamp_ms: 0, key: None, value, headers: Vec::new() };
        assert_eq!(record.contains(wanted), is_found, "{wanted} in {json}");
    }
}
