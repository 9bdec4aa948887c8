//! The *internal topics*, to which only the server writes: `__consumer_offsets` and the audit topic.
//!
//! This file has their fixed configs, and the names that clients cannot use for topics of their own. Those include
//! Kafka's other internal names, although no such topics exist here.

use std::collections::BTreeMap;

use daybook_command::CreateTopic;
use daybook_types::{TopicId, TopicName};

/// The read-only topic to which the server copies committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The read-only topic of denied requests and administrative changes.
pub const AUDIT_TOPIC: &str = "_audit";

/// Begins the temporary name of a new table's topic, while SQL writes a large transaction to it.
pub const UNCOMMITTED_TOPIC_PREFIX: &str = "_uncommitted.";

/// The only configs of the audit topic that can be changed.
pub(crate) const AUDIT_RETENTION: [(&str, &str); 2] =
    [("retention.ms", "7776000000"), ("retention.bytes", "1073741824")];

/// Not among the definitions of topic configs, so clients cannot set it.
pub(crate) const INTERNAL_CONFIG: &str = "daybook.internal";

pub(crate) const RESERVED_NAMES: [&str; 5] =
    [OFFSETS_TOPIC, AUDIT_TOPIC, "__transaction_state", "__share_group_state", "__cluster_metadata"];

/// Sets everything that determines the size of the topic, so that broker defaults cannot prevent its compaction. Every
/// member must create the same topic when it applies the log, so these values can change only with a new
/// `RulesVersion`, to which all members switch at the same entry.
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

/// The command that creates the audit topic. It sets each config that removes records, so that no broker default
/// applies. As above, these values can change only with a new `RulesVersion`.
pub fn create_audit_topic(id: TopicId) -> CreateTopic {
    let fixed = [(INTERNAL_CONFIG, "true"), ("cleanup.policy", "delete"), ("segment.bytes", "67108864")];
    let configs = fixed.into_iter().chain(AUDIT_RETENTION).map(|(name, value)| (name.to_owned(), value.to_owned()));
    let name = TopicName::new(AUDIT_TOPIC).expect("the constant is a valid name");
    CreateTopic { id, name, partitions: 1, configs: configs.collect() }
}
