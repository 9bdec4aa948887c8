//! Tests that a source remembers a topic that it could not write, also across a restart, until it has stopped that
//! table.

use super::*;

#[test]
fn a_refusal_is_stored_until_it_is_handled() {
    let progress = Bytes::from_static(br#"{"lsn":1}"#);
    let mut refused = RefusedTopics::of(b"");
    refused.add("a", CaptureError::new("first"));
    refused.add("b", CaptureError::new("second"));

    refused.forget(1);
    let restarted = RefusedTopics::of(&refused.added_to(progress.clone()));
    assert!(restarted.contains("b") && !restarted.contains("a"));
    assert_eq!(restarted.unreported.len(), 1);

    refused.forget(2);
    assert_eq!(refused.added_to(progress.clone()), progress);
}
