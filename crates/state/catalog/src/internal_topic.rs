//! Kafka's internal topics: their reserved names, and the configs of the one that exists here.
//!
//! Data from before version 2 of the rules can have ordinary topics with these names. A topic is therefore internal
//! because of a config that only apply can set, not because of its name.

use std::collections::BTreeMap;

/// The read-only topic to which apply copies committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Not among the definitions of topic configs, so clients cannot set it.
pub(crate) const INTERNAL_CONFIG: &str = "daybook.internal";

pub(crate) const RESERVED_NAMES: [&str; 4] =
    [OFFSETS_TOPIC, "__transaction_state", "__share_group_state", "__cluster_metadata"];

/// Sets everything that determines the size of the topic, so that broker defaults cannot prevent its compaction.
/// These values are rules of apply.
pub(crate) fn offsets_topic_configs() -> BTreeMap<String, String> {
    let configs = [
        (INTERNAL_CONFIG, "true"),
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "86400000"),
        ("min.cleanable.dirty.ratio", "0.5"),
        ("min.compaction.lag.ms", "0"),
        ("segment.bytes", "8388608"),
    ];
    configs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
