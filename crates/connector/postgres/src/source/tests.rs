use daybook_database::Shape;
use proptest::prelude::*;

use crate::source::copy_with_changes::{ChangeDecision, Copying, Seen};
use crate::source::transaction_visibility::Snapshot;
use crate::source::value_to_json::write_value;

fn json(shape: &Shape, text: &str) -> String {
    let mut out = Vec::new();
    write_value(shape, text.as_bytes(), &mut out);
    String::from_utf8(out).unwrap()
}

#[test]
fn a_snapshot_knows_transactions_by_half_their_id() {
    let snapshot: Snapshot = "4294967290:4294967300:4294967292,4294967299".parse().unwrap();
    for (xid, is_seen) in
        [(4_294_967_289, true), (4_294_967_292, false), (4_294_967_293, true), (0, true), (3, false), (4, false)]
    {
        assert_eq!(snapshot.sees(xid), is_seen, "{xid}");
    }
    assert_eq!(snapshot.to_string().parse(), Ok(snapshot));
    for malformed in ["", "1", "1:2", "a:b:", "1:2:x"] {
        assert!(malformed.parse::<Snapshot>().is_err(), "{malformed:?}");
    }
}

#[test]
fn a_change_is_emitted_once_by_its_piece_or_by_itself() {
    let seen = |snapshot: &str, lsn| Seen { snapshot: snapshot.parse().unwrap(), lsn };
    let key = |key: &str| Some(vec![key.to_owned()]);
    let mut copying = Copying::new(vec![1], 0);
    assert_eq!(copying.decision(5), ChangeDecision::Leave, "nothing is copied, so all of it will be");
    copying.add(key("10"), &seen("7:7:", 100), 10);
    copying.add(key("20"), &seen("9:9:", 200), 10);
    assert_eq!(copying.decision(5), ChangeDecision::Leave, "all pieces have seen it, and so will those to come");
    assert_eq!(copying.decision(8), ChangeDecision::ByPiece);
    assert_eq!(copying.decision_in(Some(0), 8), ChangeDecision::Take);
    assert_eq!(copying.decision_in(Some(1), 8), ChangeDecision::Leave);
    assert_eq!(copying.decision_in(None, 8), ChangeDecision::Leave);
    copying.add(None, &seen("9:9:", 200), 1);
    assert_eq!(copying.pieces.len(), 2, "what was read in one snapshot is one piece");
    assert_eq!(copying.decision(9), ChangeDecision::Take);
    assert!(!copying.settle(100));
    assert_eq!(copying.decision_in(Some(0), 5), ChangeDecision::Take, "what it had seen has passed");
    assert!(copying.settle(200));
}

#[test]
fn arrays_that_json_cannot_show_stay_texts() {
    let ints = Shape::Array { element: Box::new(Shape::Integer(32)), delimiter: b',' };
    assert_eq!(json(&ints, "{{1,2},{3,NULL}}"), "[[1,2],[3,null]]");
    for odd in ["[2:3]={1,2}", "{1", "{1}}", "", "{", &"{".repeat(1_000_000)] {
        assert_eq!(json(&ints, odd), serde_json::to_string(odd).unwrap());
    }
}

#[test]
fn malformed_numbers_and_times_stay_texts() {
    for shape in [Shape::Integer(32), Shape::Float(64), Shape::Timestamp, Shape::TimestampTz] {
        for odd in [" \u{0}0", r#"", "other": 1"#, "1,2", "01", ""] {
            assert_eq!(json(&shape, odd), serde_json::to_string(odd).unwrap());
        }
    }
    assert_eq!(json(&Shape::Float(64), "-1.7976931348623157e+308"), "-1.7976931348623157e+308");
}

proptest! {
    #[test]
    fn any_text_in_an_array_round_trips(texts in proptest::collection::vec(".*", 0..5)) {
        let quoted = |text: &String| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        let array = format!("{{{}}}", texts.iter().map(quoted).collect::<Vec<_>>().join(","));
        let shape = Shape::Array { element: Box::new(Shape::Text), delimiter: b',' };
        prop_assert_eq!(serde_json::from_str::<Vec<String>>(&json(&shape, &array)).unwrap(), texts);
    }

    #[test]
    fn any_text_becomes_valid_json(text in ".*", which in 0..5_usize) {
        let text_array = Shape::Array { element: Box::new(Shape::Text), delimiter: b';' };
        let mut shapes = vec![Shape::Text, Shape::Float(64), Shape::TimestampTz, Shape::Bytes, text_array];
        let shape = shapes.swap_remove(which);
        prop_assert!(serde_json::from_str::<serde::de::IgnoredAny>(&json(&shape, &text)).is_ok());
    }
}
