use daybook_format::json::whole;
use proptest::prelude::*;

use super::normalised;

#[test]
fn equal_values_have_one_normal_form() {
    let normal = |text: &str| normalised(text, whole(text).expect("it is JSON"));
    assert_eq!(normal(r#"{"bb":1, "a":[1,2 ,{}],"a" : [ ],"é":"\u0041\n"}"#), r#"{"a": [], "bb": 1, "é": "A\n"}"#);
    for (written, expected) in [
        ("1.50", "1.50"),
        ("1e3", "1000"),
        ("1.5e1", "15"),
        ("-0", "0"),
        ("25e-3", "0.025"),
        ("1.20e-1", "0.120"),
        ("0e5", "0"),
    ] {
        assert_eq!(normal(written), expected, "of {written}");
    }
}

fn value() -> impl Strategy<Value = serde_json::Value> {
    let leaf = prop_oneof![
        Just(serde_json::Value::Null),
        any::<bool>().prop_map(Into::into),
        any::<i64>().prop_map(Into::into),
        ".*".prop_map(Into::into),
    ];
    leaf.prop_recursive(4, 32, 4, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..4).prop_map(Into::into),
            proptest::collection::btree_map(".*", inner, 0..4)
                .prop_map(|fields| serde_json::Value::Object(fields.into_iter().collect())),
        ]
    })
}

proptest! {
    #[test]
    fn normalization_preserves_the_value(value in value()) {
        let text = serde_json::to_string(&value).expect("it is a value");
        let normal = normalised(&text, whole(&text).expect("it is JSON"));
        prop_assert_eq!(serde_json::from_str::<serde_json::Value>(&normal).expect("it is JSON"), value);
        prop_assert_eq!(normalised(&normal, whole(&normal).expect("it is JSON")), normal);
    }
}
