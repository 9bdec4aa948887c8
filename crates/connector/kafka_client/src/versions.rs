//! Chooses the version in which the Kafka client sends each request.
//!
//! When a connection begins, the broker lists the range of versions that it supports for each API. The client uses the
//! newest version that both sides know. This file has that table, and the newest version that the client implements for
//! each request.

use crate::connection::messages::{self, ApiVersionsResponse};
use crate::connection::protocol::Request;

/// A request whose version this client negotiates with the broker.
pub(crate) trait Negotiated: Request {
    /// The newest version for which this client fills in the request and understands the response.
    ///
    /// The message library may know newer versions, but they can need other fields. For example, OffsetCommit 10
    /// identifies topics by id, and the library then omits their names without an error. Before you raise a version,
    /// read what it changes in Kafka's message definition.
    const VERSION_MAX: i16;
}

macro_rules! newest_versions {
    ($($request:ident => $version:literal,)*) => {
        $(impl Negotiated for messages::$request {
            const VERSION_MAX: i16 = $version;
        })*
    };
}

newest_versions! {
    AddPartitionsToTxnRequest => 3,
    ConsumerGroupDescribeRequest => 1,
    ConsumerGroupHeartbeatRequest => 1,
    CreatePartitionsRequest => 3,
    CreateTopicsRequest => 7,
    DeleteGroupsRequest => 2,
    DeleteRecordsRequest => 2,
    DeleteTopicsRequest => 6,
    DescribeClusterRequest => 2,
    DescribeConfigsRequest => 4,
    DescribeGroupsRequest => 6,
    DescribeTransactionsRequest => 0,
    EndTxnRequest => 5,
    FetchRequest => 18,
    FindCoordinatorRequest => 6,
    IncrementalAlterConfigsRequest => 1,
    InitProducerIdRequest => 5,
    ListGroupsRequest => 5,
    ListOffsetsRequest => 10,
    ListTransactionsRequest => 2,
    MetadataRequest => 13,
    OffsetCommitRequest => 9,
    OffsetFetchRequest => 9,
    ProduceRequest => 13,
    SaslAuthenticateRequest => 2,
    SaslHandshakeRequest => 1,
}

/// A broker's own ranges, both ends included, by API key.
#[derive(Clone, Debug, Default)]
pub struct VersionTable {
    ranges: Vec<Option<(i16, i16)>>,
    /// The level of the feature `transaction.version` in the broker's cluster; 0 if it has none.
    pub(crate) transaction_version: i16,
}

/// Highest API key remembered; Kafka 4 has under 100.
const KEY_MAX: i16 = 1000;

impl VersionTable {
    pub(crate) fn new(answer: &ApiVersionsResponse) -> Self {
        let mut ranges = Vec::new();
        for row in &answer.api_keys {
            if !(0..=KEY_MAX).contains(&row.api_key) {
                continue;
            }
            let at = usize::try_from(row.api_key).expect("checked to be positive");
            if ranges.len() <= at {
                ranges.resize(at + 1, None);
            }
            ranges[at] = Some((row.min_version, row.max_version));
        }

        let feature = answer.finalized_features.iter().find(|feature| feature.name.as_str() == "transaction.version");
        Self { ranges, transaction_version: feature.map_or(0, |feature| feature.max_version_level) }
    }

    /// The broker's range for a key.
    pub fn range(&self, key: i16) -> Option<(i16, i16)> {
        usize::try_from(key).ok().and_then(|at| self.ranges.get(at).copied().flatten())
    }

    /// The newest version of `R` that both sides know, no newer than `newest`.
    pub(crate) fn newest_common<R: Negotiated>(&self, newest: i16) -> Option<i16> {
        const { assert!(R::VERSION_MAX <= R::VERSIONS.max, "the message library lacks this version") };
        let (min, max) = self.range(R::KEY)?;
        let version = max.min(R::VERSION_MAX).min(newest);
        (version >= min && version >= R::VERSIONS.min).then_some(version)
    }
}

#[cfg(test)]
mod tests;
