//! The defaults that a topic has because of what depends on it.
//!
//! Kafka's defaults suit a topic whose records are messages: they expire after a week, and can be any bytes. The records
//! of an event topic or of a table are data, so such a topic has *own defaults*. A config that is set on the topic
//! overrides them. Resetting that config returns to the own default, so no request can remove the protection by omission.
//!
//! | The topic | Own defaults |
//! |---|---|
//! | Is an event topic | No retention |
//! | Was created with a table | No retention, and only the records that the table accepts |
//! | Is read by a table whose owner may alter it | No retention by age, unless a broker config has chosen one |
//!
//! The topic of a table that keeps all versions of its rows has no cleanup policy, whatever its configs say.
//!
//! Which topics have tables is not stored. Apply derives it from the properties of the SQL definitions.

use std::collections::{BTreeMap, BTreeSet};

use daybook_types::TopicId;
use serde::{Deserialize, Serialize};

use crate::Topic;

/// Names and values of configs.
pub type OwnDefaults = &'static [(&'static str, &'static str)];

/// The broker config that is the default of `retention.ms`.
pub(crate) const BROKER_RETENTION: &str = "log.retention.ms";

const NO_AGE_LIMIT: (&str, &str) = ("retention.ms", "-1");
const NO_SIZE_LIMIT: (&str, &str) = ("retention.bytes", "-1");
const VALIDATION: (&str, &str) = ("daybook.constraint.validation", "true");

/// The topics on which tables depend.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableTopics {
    /// Those that were created with a table.
    pub owned: BTreeSet<TopicId>,
    /// Those that a table reads whose owner may alter them. They have names, because a table can be older than its topic.
    pub kept: BTreeSet<String>,
    /// Those of `owned` whose table keeps all versions of its rows.
    pub owned_with_history: BTreeSet<TopicId>,
    /// The same for `kept`.
    pub kept_with_history: BTreeSet<String>,
}

/// How a table depends on a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableUse {
    Owned,
    Kept,
}

impl TableTopics {
    pub(crate) fn keeps_history(&self, topic: &Topic) -> bool {
        self.owned_with_history.contains(&topic.id) || self.kept_with_history.contains(topic.name.as_str())
    }

    pub(crate) fn use_of(&self, topic: &Topic) -> Option<TableUse> {
        if self.owned.contains(&topic.id) {
            return Some(TableUse::Owned);
        }
        self.kept.contains(topic.name.as_str()).then_some(TableUse::Kept)
    }
}

/// The own defaults of a topic with `configs`. `of_brokers` has the broker configs that are set.
pub(crate) fn own_defaults(
    configs: &BTreeMap<String, String>,
    of_brokers: &BTreeMap<String, String>,
    table: Option<TableUse>,
) -> OwnDefaults {
    let is_on = |name: &str| configs.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    match table {
        // Neither events nor dead letters can be validated.
        _ if is_on("daybook.streams") => &[NO_AGE_LIMIT, NO_SIZE_LIMIT],
        Some(TableUse::Owned) if is_on("errors.deadletterqueue.group.enable") => &[NO_AGE_LIMIT, NO_SIZE_LIMIT],
        Some(TableUse::Owned) => &[NO_AGE_LIMIT, NO_SIZE_LIMIT, VALIDATION],
        Some(TableUse::Kept) if !of_brokers.contains_key(BROKER_RETENTION) => &[NO_AGE_LIMIT],
        Some(TableUse::Kept) | None => &[],
    }
}
