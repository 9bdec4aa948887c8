//! The selection and the stored progress. `tests/sources` tests the mirror with Apache Kafka.

use daybook_types::{LeaderEpoch, PartitionIndex, TimestampMs, TopicId};

use crate::source::options::Selection;
use crate::source::progress::{Origin, Origins};

#[test]
fn patterns_select_names() {
    let taken = |included, excluded| {
        let selection = Selection::new(included, excluded);
        Vec::from_iter(["a", "aba", "a.b.c", "_schemas"].into_iter().filter(|name| selection.takes(name))).join(" ")
    };

    assert_eq!(taken(None, None), "a aba a.b.c");
    assert_eq!(taken(Some(""), None), "");
    assert_eq!(taken(Some("a*a, _s*"), None), "aba _schemas");
    assert_eq!(taken(Some("*"), Some("*.*.*, a")), "aba");
}

#[test]
fn progress_is_read_as_it_was_written() {
    let epochs = [(PartitionIndex(3), LeaderEpoch(7))].into();
    let caught_up = [(PartitionIndex(3), TimestampMs(9))].into();
    let origin =
        Origin { id: TopicId::from_bytes([2; 16]), configs: vec![None, Some("x".to_owned())], epochs, caught_up };
    let origins = Origins([(TopicId::from_bytes([1; 16]), origin)].into());

    let bytes = origins.encode();
    assert_eq!(Origins::decode(bytes.clone()).unwrap(), origins);
    assert!((2..bytes.len()).all(|length| Origins::decode(bytes.slice(..length)).is_err()));
}
