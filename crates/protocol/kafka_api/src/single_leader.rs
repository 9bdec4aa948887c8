//! Shows KafkaJS one leader for all partitions, so that it does not lose records.
//!
//! KafkaJS divides the records of one `send` among the leaders of their partitions. If one request fails, it divides all
//! records again, but skips the brokers that have already answered. Suppose that broker 1 has answered for partition 0, and
//! broker 2 has crashed. If broker 1 then becomes the leader of partition 1, KafkaJS never sends the records of that
//! partition, and reports success. No answer of a broker can prevent that, unless each `send` is only one request.
//!
//! So Metadata tells this client that the leader of the main shard leads all partitions. That member writes the client's
//! batches through the main shard, and reads for it from any replica.
//!
//! KafkaJS does not name itself, so it is recognized by its versions. Another client with the same versions works too.
//!
//! This matters only with *data shards*: additional logs that hold some of the partitions and elect their own leaders.
//! The *main shard* is the log that holds the metadata.

use std::ops::RangeInclusive;

use daybook_handle::ShardHandle;

use crate::broker::Caller;
use crate::wire::ApiKey;

/// KafkaJS sends this version on its first connection, and no ApiVersions on the others.
const API_VERSIONS: i16 = 2;

/// Whether the request of `caller` can be from a client that sees one leader. This never applies on a member that
/// serves reads after losing the primary region (`serves_without_leader`), or on the read-only server of `daybook
/// restore --follow` (`follows_bucket`).
pub(crate) fn sees_single_leader(main: &ShardHandle, caller: &Caller, api: ApiKey) -> bool {
    caller.api_versions_version.get().is_none_or(|version| *version == API_VERSIONS)
        && versions(api).is_some_and(|versions| versions.contains(&caller.version))
        && main.has_data_shards()
        && !main.serves_without_leader()
        && !main.follows_bucket()
}

/// Whether this member must serve all partitions for the request of `caller`.
pub(crate) fn is_single_leader(main: &ShardHandle, caller: &Caller, api: ApiKey) -> bool {
    sees_single_leader(main, caller, api) && !main.follows()
}

/// The last version of each range is that of KafkaJS. A client with the same Metadata can be older in the other requests.
fn versions(api: ApiKey) -> Option<RangeInclusive<i16>> {
    match api {
        ApiKey::Metadata => Some(6..=6),
        ApiKey::Produce => Some(0..=7),
        ApiKey::Fetch => Some(0..=11),
        _ => None,
    }
}
