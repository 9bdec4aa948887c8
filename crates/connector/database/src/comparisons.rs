//! Keeps track of which tables of a source are being *compared*, for both PostgreSQL and MySQL.
//!
//! A comparison copies a table a second time, and corrects the rows that differ in its topic. It begins when a user
//! requests it, or when the table may have changed without a trace in the database's log. The *capture*, which reads
//! the database, copies such a table like a new one, and lists it in every step that it passes to the writer. The
//! writer keeps the copy beside the topic, and publishes the difference with the step that finishes the comparison.
//!
//! If the rows in the topic are out of date, the comparison *holds* the changes of its table until then.
//!
//! Invariant: the comparisons that hold changes back finish in the same step, so their tables switch at one LSN.
//!
//! `TrackedTables` (`tracked_tables.rs`) maps each table of a source to its `Phase`, such as copying, following or
//! comparing. `apply` moves a table to its next phase, and `compared` lists those that are being compared. A *step* is
//! one unit of the capture's output, which is stored atomically. The `replies` of a comparison answer the statements
//! that wait for it, and one is *abandoned* if its statement has ended.

use daybook_connector_api::source::{
    CaptureError, ComparisonReply, ComparisonRequest, ComparisonRequests, SourceContext,
};
use daybook_connector_statements::source::{ComparisonReason, DatabaseSource, TableName};
use daybook_handle::ShardHandle;

use crate::writer::has_records;
use crate::{Phase, RowTemplate, TableEvent, TableState, TrackedTables};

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

impl<K: Ord + Clone, V: TableState> TrackedTables<K, V> {
    /// Why the table is being compared.
    pub fn reason(&self, table: &K) -> Option<ComparisonReason> {
        self.phase(table)?.reason()
    }

    pub fn has_comparisons(&self) -> bool {
        self.compared().next().is_some()
    }

    /// Whether the writer may keep steps from being stored until more rows are copied.
    pub fn hold_changes(&self) -> bool {
        self.compared().any(|(_, phase)| phase.holds_changes())
    }

    /// Ends the *reports* for which no caller waits, and returns their tables. A report is a comparison for `VERIFY
    /// SOURCE`, which only counts the differences.
    pub fn end_abandoned_reports(&mut self) -> Vec<K> {
        let reports = self.compared().filter(|(_, phase)| phase.reason() == Some(ComparisonReason::Report));
        let abandoned = reports.filter(|(_, phase)| phase.replies().iter().all(ComparisonReply::is_abandoned));
        let abandoned = Vec::from_iter(abandoned.map(|(table, _)| table.clone()));
        abandoned.iter().for_each(|table| self.apply(table, TableEvent::ReportEnded));
        abandoned
    }

    /// Ends the comparison of the table with an error, if it only reports. Returns whether it did.
    pub fn fail_report(&mut self, table: &K, error: &CaptureError) -> bool {
        let Some(Phase::Comparing { reason: ComparisonReason::Report, replies, .. }) = self.phase(table) else {
            return false;
        };
        replies.iter().for_each(|reply| reply.send(Err(error.clone())));
        self.apply(table, TableEvent::ReportEnded);
        true
    }

    /// The tables whose comparisons can finish at the current position.
    pub fn finished_comparisons(&self) -> Vec<K> {
        let are_held_copied = self.compared().all(|(_, phase)| !phase.holds_changes() || phase.can_finish_comparison());
        let copied = self.compared().filter(|(_, phase)| phase.can_finish_comparison());
        copied.filter(|(_, phase)| are_held_copied || !phase.holds_changes()).map(|(table, _)| table.clone()).collect()
    }

    /// Ends a comparison. `template` builds the records of the difference, with one position in the database's log. The
    /// next step must list the result, and have that position.
    pub fn finish_comparison(&mut self, table: &K, name: TableName, template: RowTemplate) -> Option<ComparedTable> {
        let reason = self.reason(table)?;
        let replies = self.phase(table)?.replies().to_vec();
        self.apply(table, TableEvent::Compared);
        Some(ComparedTable { name, topic: template.topic().to_owned(), reason, template: Some(template), replies })
    }

    /// The pending comparisons, for a step.
    pub fn listed_comparisons(
        &self,
        source: &DatabaseSource,
        name_of: impl Fn(&K) -> Option<TableName>,
    ) -> Vec<ComparedTable> {
        let listed = self.compared().filter_map(|(table, phase)| {
            let name = name_of(table)?;
            let reason = phase.reason()?;
            Some(ComparedTable { topic: source.topic_of(&name), name, reason, template: None, replies: Vec::new() })
        });
        listed.collect()
    }
}

impl ComparisonInputs {
    pub fn new(context: &SourceContext) -> Self {
        Self { shard: Some(context.shard().clone()), requests: context.comparisons.clone(), waiting: Vec::new() }
    }

    /// Whether the topic already has records. The copy of a new table must then be a comparison, so that it replaces
    /// them.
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

    /// Begins the requested comparisons that need not wait for a first copy. Returns whether there were any. `find`
    /// returns the table with a name, if its rows are captured.
    pub fn begin_requested<K: Ord + Clone, V: TableState>(
        &mut self,
        tables: &mut TrackedTables<K, V>,
        find: impl Fn(&TableName) -> Option<K>,
    ) -> bool {
        let mut has_begun = false;
        for request in std::mem::take(&mut self.waiting).into_iter().chain(self.requests.take()) {
            match find(&request.table).filter(|table| tables.is_running(table)) {
                _ if request.reply.is_abandoned() => {}
                Some(table) if tables.phase(&table).is_some_and(Phase::is_past_first_copy) => {
                    tables.apply(&table, TableEvent::Requested(request.reason, request.reply));
                    has_begun = true;
                }
                Some(_) => self.waiting.push(request),
                None => {
                    let error =
                        CaptureError::new(format!("the source does not capture the rows of {} now", request.table));
                    request.reply.send(Err(error.remedy("See daybook.source_tables.")));
                }
            }
        }
        has_begun
    }
}
