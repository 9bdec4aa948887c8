//! Tests that the Kafka client sends each request in the newest version that both it and the broker implement.

use super::{Negotiated, VersionTable};
use crate::connection::messages::api_versions_response::ApiVersion;
use crate::connection::messages::{ApiVersionsResponse, OffsetCommitRequest, OffsetFetchRequest};

fn negotiate<R: Negotiated>(broker_min: i16, broker_max: i16) -> Option<i16> {
    let row = ApiVersion::default().with_api_key(R::KEY).with_min_version(broker_min).with_max_version(broker_max);
    VersionTable::new(&ApiVersionsResponse::default().with_api_keys(vec![row])).newest_common::<R>(i16::MAX)
}

#[test]
fn a_version_that_only_the_library_and_the_broker_know_is_not_used() {
    // Version 10 needs topic ids, which this client does not send.
    assert_eq!(negotiate::<OffsetCommitRequest>(2, 10), Some(9));
    assert_eq!(negotiate::<OffsetFetchRequest>(1, 10), Some(9));
    assert_eq!(negotiate::<OffsetCommitRequest>(10, 10), None);
}

#[test]
fn an_older_broker_gets_its_newest_version_if_the_library_knows_it() {
    assert_eq!(negotiate::<OffsetCommitRequest>(0, 7), Some(7));
    assert_eq!(negotiate::<OffsetCommitRequest>(0, 1), None);
}
