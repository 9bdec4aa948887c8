//! The tables whose rows are being copied a second time, as part of the progress of a capture (decision 192).
//!
//! A capture reads such a table as it reads a new one, and lists it in every step. The writer then keeps the copy beside
//! the topic, and publishes the difference with the step that finishes the comparison.
//!
//! Invariant: the comparisons that hold changes back finish in the same step, so their tables switch at one LSN.

use std::collections::BTreeMap;

use daybook_capture::ComparisonReply;
use daybook_source::{ComparisonReason, DatabaseSource, TableName};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// `K` identifies a table in the progress. Comparisons that only report are not stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparisons<K> {
    pending: BTreeMap<K, (ComparisonReason, Vec<ComparisonReply>)>,
}

/// A comparison, as a step lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComparedTable {
    pub name: TableName,
    pub topic: String,
    pub reason: ComparisonReason,
    /// Whether the copy equals the table at the position of this step.
    pub is_finished: bool,
    pub replies: Vec<ComparisonReply>,
}

impl<K> Default for Comparisons<K> {
    fn default() -> Self {
        Self { pending: BTreeMap::new() }
    }
}

impl<K: Ord + Clone> Comparisons<K> {
    /// Adds a reason to compare the table. The caller starts its copy from the beginning.
    pub fn add(&mut self, table: K, reason: ComparisonReason) {
        let (known, _) = self.pending.entry(table).or_insert((reason, Vec::new()));
        *known = reason.max(*known);
    }

    /// Sends the result of the table's pending comparison to `reply`.
    pub fn reply_to(&mut self, table: &K, reply: ComparisonReply) {
        if let Some((_, replies)) = self.pending.get_mut(table) {
            replies.push(reply);
        }
    }

    pub fn reason(&self, table: &K) -> Option<ComparisonReason> {
        self.pending.get(table).map(|(reason, _)| *reason)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, ComparisonReason)> {
        self.pending.iter().map(|(table, (reason, _))| (table, *reason))
    }

    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Forgets the comparisons of tables that are no longer captured.
    pub fn retain(&mut self, is_captured: impl Fn(&K) -> bool) {
        self.pending.retain(|table, _| is_captured(table));
    }

    /// Removes the reports for which no caller waits, and returns their tables. The caller ends their copies.
    pub fn take_abandoned(&mut self) -> Vec<K> {
        let abandoned = self.pending.extract_if(.., |_, (reason, replies)| {
            *reason == ComparisonReason::Report && replies.iter().all(ComparisonReply::is_abandoned)
        });
        abandoned.map(|(table, _)| table).collect()
    }

    /// The comparisons that can finish. `is_copied` says whether a copy equals its table at the current position.
    pub fn finished(&self, is_copied: impl Fn(&K) -> bool) -> Vec<K> {
        let are_held_copied = self.iter().all(|(table, reason)| !reason.holds_changes() || is_copied(table));
        let finished = self
            .iter()
            .filter(|(table, reason)| if reason.holds_changes() { are_held_copied } else { is_copied(table) });
        finished.map(|(table, _)| table.clone()).collect()
    }

    /// The list for a step. It removes the comparisons that are `finished`, so call it before the progress is written.
    pub fn for_step(
        &mut self,
        source: &DatabaseSource,
        finished: &[K],
        name_of: impl Fn(&K) -> Option<TableName>,
    ) -> Vec<ComparedTable> {
        let listed = |table: &K, reason, is_finished, replies| {
            // The events of an outbox are compared by their ids.
            let name =
                name_of(table).filter(|name| source.outbox.as_ref().is_none_or(|outbox| outbox.table != *name))?;
            Some(ComparedTable { topic: source.topic_of(&name), name, reason, is_finished, replies })
        };

        let mut tables = Vec::new();
        for (table, (reason, replies)) in finished.iter().filter_map(|table| self.pending.remove_entry(table)) {
            tables.extend(listed(&table, reason, true, replies));
        }
        tables.extend(self.iter().filter_map(|(table, reason)| listed(table, reason, false, Vec::new())));
        tables
    }
}

impl<K: Ord + Clone + Serialize> Serialize for Comparisons<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().filter(|(_, reason)| *reason != ComparisonReason::Report))
    }
}

impl<'de, K: Ord + Deserialize<'de>> Deserialize<'de> for Comparisons<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = Vec::<(K, ComparisonReason)>::deserialize(deserializer)?;
        Ok(Self { pending: stored.into_iter().map(|(table, reason)| (table, (reason, Vec::new()))).collect() })
    }
}
