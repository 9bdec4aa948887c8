//! The tables whose rows are being copied a second time, as part of the progress of a capture (decision 192).
//!
//! A capture reads such a table as it reads a new one, and lists it in every step. The writer then keeps the copy beside
//! the topic, and publishes the difference with the step that finishes the comparison.
//!
//! Invariant: the comparisons that hold changes back finish in the same step, so their tables switch at one LSN.

use std::collections::BTreeMap;

use daybook_connector_api::source::{
    CaptureError, ComparisonReply, ComparisonRequest, ComparisonRequests, SourceContext,
};
use daybook_connector_statements::source::{ComparisonReason, DatabaseSource, TableName};
use daybook_handle::ShardHandle;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::RowTemplate;
use crate::writer::has_records;

/// The pending comparisons of a source, each with its reason and its waiting requests. `K` identifies a table in the
/// progress.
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
    /// Only if the step finishes the comparison. The copy then equals the table at the position of the step.
    pub template: Option<RowTemplate>,
    pub replies: Vec<ComparisonReply>,
}

/// What a capture needs from its node to begin comparisons. The default has no requests and no topics.
#[derive(Debug, Default)]
pub struct ComparisonInputs {
    shard: Option<ShardHandle>,
    requests: ComparisonRequests,
    /// These wait for the first copy of their tables.
    waiting: Vec<ComparisonRequest>,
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

    /// Ends the comparison of the table with an error, if it only reports. Returns whether it did.
    pub fn fail_report(&mut self, table: &K, error: &CaptureError) -> bool {
        let is_report = self.reason(table) == Some(ComparisonReason::Report);
        let failed = is_report.then(|| self.pending.remove(table)).flatten();
        failed.into_iter().flat_map(|(_, replies)| replies).for_each(|reply| reply.send(Err(error.clone())));
        is_report
    }

    /// Removes all reports, and returns their tables. The caller ends their copies.
    pub fn take_reports(&mut self) -> Vec<K> {
        let reports = self.pending.extract_if(.., |_, (reason, _)| *reason == ComparisonReason::Report);
        reports.map(|(table, _)| table).collect()
    }

    /// The comparisons that can finish. `is_copied` says whether a copy equals its table at the current position.
    pub fn finished(&self, is_copied: impl Fn(&K) -> bool) -> Vec<K> {
        let are_held_copied = self.iter().all(|(table, reason)| !reason.holds_changes() || is_copied(table));
        let finished = self
            .iter()
            .filter(|(table, reason)| if reason.holds_changes() { are_held_copied } else { is_copied(table) });
        finished.map(|(table, _)| table.clone()).collect()
    }

    /// Ends a comparison. The next step must list the result, and have the position that `template` names.
    pub fn finish(&mut self, table: &K, name: TableName, template: RowTemplate) -> Option<ComparedTable> {
        let (reason, replies) = self.pending.remove(table)?;
        Some(ComparedTable { name, topic: template.topic().to_owned(), reason, template: Some(template), replies })
    }

    /// The pending comparisons, for a step.
    pub fn listed(&self, source: &DatabaseSource, name_of: impl Fn(&K) -> Option<TableName>) -> Vec<ComparedTable> {
        let listed = |(table, reason)| {
            let name = name_of(table)?;
            Some(ComparedTable { topic: source.topic_of(&name), name, reason, template: None, replies: Vec::new() })
        };
        self.iter().filter_map(listed).collect()
    }

    /// Whether the writer may keep steps from being stored until more rows are copied.
    pub fn hold_changes(&self) -> bool {
        self.iter().any(|(_, reason)| reason.holds_changes())
    }
}

impl ComparisonInputs {
    pub fn new(context: &SourceContext) -> Self {
        Self { shard: Some(context.shard().clone()), requests: context.comparisons.clone(), waiting: Vec::new() }
    }

    /// Whether the copy of a new table must be a comparison.
    pub fn has_records(&self, topic: &str) -> bool {
        let has_any = |shard: &ShardHandle| Some(has_records(shard, shard.catalog().topic(topic)?));
        self.shard.as_ref().and_then(has_any).unwrap_or(false)
    }

    pub fn has_new_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    pub fn has_requests(&self) -> bool {
        self.has_new_requests() || !self.waiting.is_empty()
    }

    /// Waits until [`Self::has_new_requests`]. Cancel-safe.
    pub async fn new_request(&self) {
        self.requests.wait().await;
    }

    /// The requests that can begin, each with its table. `find` returns a table that is captured and not stopped, and
    /// whether its first copy has ended.
    pub fn take_requests<K>(&mut self, find: impl Fn(&TableName) -> Option<(K, bool)>) -> Vec<(K, ComparisonRequest)> {
        let mut due = Vec::new();
        for request in std::mem::take(&mut self.waiting).into_iter().chain(self.requests.take()) {
            match find(&request.table) {
                _ if request.reply.is_abandoned() => {}
                Some((table, true)) => due.push((table, request)),
                Some(_) => self.waiting.push(request),
                None => {
                    let error =
                        CaptureError::new(format!("the source does not capture the rows of {} now", request.table));
                    request.reply.send(Err(error.remedy("See daybook.source_tables.")));
                }
            }
        }
        due
    }
}

impl<K: Ord + Clone + Serialize> Serialize for Comparisons<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de, K: Ord + Deserialize<'de>> Deserialize<'de> for Comparisons<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = Vec::<(K, ComparisonReason)>::deserialize(deserializer)?;
        Ok(Self { pending: stored.into_iter().map(|(table, reason)| (table, (reason, Vec::new()))).collect() })
    }
}
