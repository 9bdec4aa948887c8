//! Repairs the topic into which a source copies a database table: compares it with a second copy of the table, and
//! publishes the difference.
//!
//! Some changes are not in the log of a database, such as `DROP PARTITION`. The source must then read the table again.
//! If it wrote that copy to the topic, views would see a half-empty table, and sinks would send every row again.
//!
//! For example, the topic has the keys 1, 2 and 3, and a dropped partition had key 1. The *capture*, which reads the
//! database, passes its records on in units that are called *steps*. The source calls [`Comparer::filter`] for each
//! step, before the `StepWriter` writes it to the log:
//!
//! 1. When a step first lists the table as being compared, a *comparison* begins.
//! 2. The second copy (keys 2 and 3), and the changes that it lacks, go to temporary files instead of the topic. The
//!    `destination` of a record says whether it is for the topic, for the copy or for both.
//! 3. Meanwhile, the records of the topic are read into other files.
//! 4. When the copy equals the table, the step lists it with a `template` for building records. Both sides are merged
//!    by key. The difference, a deletion of key 1, is added to that step, so it becomes visible at one LSN.
//!
//! If the rows in the topic are out of date, the comparison *holds* the changes of its table: only the copy gets them.
//! Applying them to the old rows would give a state that the database never had. If a view or a sink combines that
//! table with another one, the records of all tables stay in an open transaction until the comparison ends. A
//! comparison that a user has requested holds nothing.
//!
//! Invariant: a difference is written in the transaction of the step that finishes its comparison. A restart before
//! that begins the copy again, so the temporary files need not survive a crash.
//!
//! Invariant: while a comparison holds changes back, no record reaches its topic.

mod difference;
mod rows;
mod sorter;
mod table_rules;
#[cfg(test)]
mod tests;
mod topic_rows;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use daybook_connector_api::source::{CaptureError, ComparisonReply};
use daybook_connector_statements::recent_errors::error_code;
use daybook_connector_statements::source::{ComparisonReason, DatabaseSource, TableDifference};
use daybook_format::NamedShape;
use daybook_handle::{DefinitionKind, ShardClient};
use daybook_sql_catalog::CatalogReader;
use daybook_table::RecordEncoder;
use tokio::task::{block_in_place, yield_now};
use tracing::{info, warn};

use self::difference::{Merge, Merged, records_of};
use self::rows::Rows;
pub(crate) use self::rows::{Change, Event};
use self::sorter::{Sorter, SpillSpace};
use self::table_rules::TableRules;
pub(crate) use self::topic_rows::{TakesChanges, TopicRows, ValueDecoder};
use crate::{CaptureStep, CapturedTopics, ComparedTable, Destination, Operation, Record, RowTemplate, StepWriter};

/// The memory for the rows of all comparisons of a source. Further rows go to a temporary file.
const MEMORY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The approximate size of each part of a difference, chosen to suit one log entry.
const PART_BYTES: usize = 1024 * 1024;
/// The topic is read during the copy, so that little is left at its end. It can have several changes for each row.
const CHANGES_READ_PER_ROW: u64 = 4;

const TRIMMED: &str = "retention has removed records of its topic";
const UNREADABLE: &str = "its topic has records in another format";
const MISPLACED: &str = "its topic has got more partitions";

pub(crate) struct Comparer {
    /// The running comparisons, by the names of their topics.
    comparisons: BTreeMap<String, Comparison>,
    /// Whether the records of all tables stay invisible until the held tables are published.
    holds_all: bool,
    /// Which topics have all their rows: `listed` as the capture has last reported it, and `passed` as it goes to the
    /// log. They differ for the topics that are being compared.
    listed: Option<CapturedTopics>,
    passed: Option<CapturedTopics>,
    /// Whether `passed` is not yet part of a step that ends a transaction.
    has_new_topics: bool,
    /// The *progress* (the state from which the capture would restart) of the steps that are held in the open
    /// transaction. It must be kept, because a later progress that begins with a line break has only what has changed
    /// since.
    held_progress: Vec<u8>,
    /// While published differences are not stored yet: their replies, each with its topic.
    unanswered: Option<Vec<(ComparisonReply, String, TableDifference)>>,
    space: SpillSpace,
    decoder: ValueDecoder,
    catalog: CatalogReader,
}

struct Comparison {
    reason: ComparisonReason,
    /// Whether the topic had all rows when the comparison began. That does not change until it ends.
    is_complete: bool,
    stored: TopicRows,
    /// `None` before the copy begins, and after a failure.
    copied: Option<Rows>,
    failure: Option<CaptureError>,
    /// The fields of the last copied change, and their encoder.
    encoder: Option<(Arc<[NamedShape]>, RecordEncoder)>,
}

impl Comparer {
    pub fn new(writer: &StepWriter) -> Self {
        let shard = writer.context.shard();
        writer.context.status.send_modify(|status| {
            status.held_topics = Vec::new();
            status.holds_all = false;
        });
        Self {
            comparisons: BTreeMap::new(),
            holds_all: false,
            listed: None,
            passed: None,
            has_new_topics: false,
            held_progress: Vec::new(),
            unanswered: None,
            space: SpillSpace::new(writer.context.temporary_files.clone()),
            decoder: ValueDecoder::new(shard.clone(), writer.source.format),
            catalog: CatalogReader::new(shard.clone().into()),
        }
    }

    /// Removes the records of copies and the held changes from a step, and adds the differences of the comparisons that
    /// it finishes. The caller must write the step next.
    ///
    /// An *open* step is a part of a transaction that a later step commits, and `writer.has_parts()` says that such
    /// parts were written. A step `is_awaited` if commits in the database wait for it, so it must not be held.
    pub async fn filter(&mut self, writer: &mut StepWriter, step: &mut CaptureStep) -> Result<(), CaptureError> {
        self.omit_changes_of_abandoned(step);
        let finished = self.update(writer, std::mem::take(&mut step.comparisons));
        // Besides records, a step can have events from an *outbox* table. They cannot wait in a transaction, so they
        // are stored before the progress is, and a restart reads them again. `may_repeat` makes the writer look for
        // duplicates.
        step.may_repeat |= self.holds_all || !finished.is_empty();
        let changes_topics = step.topics.is_some() || !finished.is_empty();
        self.listed = step.topics.take().or(self.listed.take());

        self.add_to_copies(writer, &step.records).await?;
        step.records.retain(|record| record.destination.reaches_topic() && !self.holds(&record.topic));

        if !finished.is_empty() {
            assert!(!step.is_open, "a comparison finishes between transactions");
            // The merge reads the topic, so all changes of these tables must be in it first, including those of this
            // step.
            if step.records.iter().any(|record| finished.contains_key(&*record.topic)) {
                write_part(writer, step).await?;
            }
            writer.wait_stored().await?;
        }
        for (topic, table) in finished {
            self.finish(writer, step, &topic, table).await?;
        }

        // The other tables stop waiting when no comparison holds changes any more, or when the database waits.
        self.holds_all &= !step.is_awaited && self.comparisons.keys().any(|topic| self.holds(topic));
        let is_held = self.holds_all && (writer.has_parts() || !step.records.is_empty());
        if !step.is_open && (is_held || !self.held_progress.is_empty()) {
            self.hold_progress(step, is_held);
        }
        if changes_topics {
            self.update_passed_topics();
        }
        if !step.is_open && std::mem::take(&mut self.has_new_topics) {
            step.topics = self.passed.clone();
        }
        Ok(())
    }

    /// Reports the published differences. Call it after a step that is not open was proposed.
    pub async fn answer(&mut self, writer: &StepWriter) -> Result<(), CaptureError> {
        let Some(unanswered) = self.unanswered.take() else { return Ok(()) };
        writer.wait_stored().await?;
        self.report_held(writer);
        for (reply, topic, difference) in unanswered {
            reply.send(if writer.refused.contains(&topic) { Err(refused(&topic)) } else { Ok(difference) });
        }
        Ok(())
    }

    /// The topics whose changes are held while those of other topics continue. Only *complete* topics count, which are
    /// those that have all rows of their tables.
    pub fn lagging_topics(&self) -> BTreeSet<String> {
        let held = self.comparisons.iter().filter(|(topic, comparison)| comparison.is_complete && self.holds(topic));
        let listed = self.listed.as_deref().unwrap_or_default();
        if self.holds_all || listed.iter().all(|(topic, _)| self.holds(topic)) {
            return BTreeSet::new();
        }
        held.map(|(topic, _)| topic.clone()).collect()
    }

    /// A comparison ends without a difference if its table stops or is dropped, and the step then no longer lists it.
    /// That step can still have changes of the table. If the comparison held changes, this removes them, so that they
    /// do not reach the outdated rows.
    fn omit_changes_of_abandoned(&self, step: &mut CaptureStep) {
        if !self.comparisons.is_empty() {
            let listed = BTreeSet::from_iter(step.comparisons.iter().map(|table| table.topic.as_str()));
            step.records.retain(|record| {
                record.destination != Destination::Both || listed.contains(&*record.topic) || !self.holds(&record.topic)
            });
        }
    }

    /// If the step `is_held`, this makes it an open one and keeps its progress. Otherwise the step ends the
    /// transaction, and stores the progress of the held steps together with its own.
    fn hold_progress(&mut self, step: &mut CaptureStep, is_held: bool) {
        if !step.progress.starts_with(b"\n") {
            self.held_progress.clear();
        }
        self.held_progress.extend_from_slice(&step.progress);
        if !is_held {
            step.progress = std::mem::take(&mut self.held_progress).into();
        }
        step.is_open = is_held;
    }

    fn holds(&self, topic: &str) -> bool {
        self.comparisons.get(topic).is_some_and(|comparison| comparison.reason.holds_changes())
    }

    /// Begins and forgets comparisons as a step lists them. Returns those that it finishes, by topic.
    fn update(&mut self, writer: &StepWriter, tables: Vec<ComparedTable>) -> BTreeMap<String, ComparedTable> {
        let source = &writer.source;
        // An outbox table needs no comparison. Its rows become events, whose ids show which of them are already stored.
        let tables = tables.into_iter().filter(|table| !source.is_outbox(&table.name));
        let mut tables = BTreeMap::from_iter(tables.map(|table| (table.topic.clone(), table)));

        let known = self.comparisons.iter().map(|(topic, comparison)| (topic, comparison.reason));
        if !known.eq(tables.iter().map(|(topic, table)| (topic, table.reason))) {
            let is_newly_held = |topic: &&String| tables[*topic].reason.holds_changes() && !self.holds(topic);
            let mut newly_held = BTreeSet::from_iter(tables.keys().filter(is_newly_held));
            // The open transaction can have changes of these tables, which must not become visible alone.
            self.holds_all |= !newly_held.is_empty() && writer.has_parts();

            self.comparisons.retain(|topic, _| tables.contains_key(topic));
            for (topic, table) in &tables {
                self.begin(writer, topic, table);
            }

            // A table that was stopped is incomplete. The other tables have already advanced without it, so they do not
            // wait for its comparison.
            newly_held.retain(|topic| self.comparisons[*topic].is_complete);
            self.holds_all |= !newly_held.is_empty() && self.is_combined(source, &newly_held);
            self.report_held(writer);
        }

        tables.retain(|_, table| table.template.is_some());
        tables
    }

    fn begin(&mut self, writer: &StepWriter, topic: &str, table: &ComparedTable) {
        if let Some(known) = self.comparisons.get_mut(topic) {
            known.reason = table.reason;
            return;
        }

        let source = &writer.source.name;
        let name = table.name.to_string();
        let reason = table.reason;
        info!(source, table = name, "comparing the table with the database, because {}", reason.text());
        let passed = self.passed.iter().flat_map(|topics| topics.iter()).find(|(name, _)| name == topic);
        let is_complete = passed.map(|(_, is_complete)| *is_complete).unwrap_or_else(|| {
            let shard = ShardClient::from(writer.context.shard().clone());
            shard.are_complete(vec![topic.to_owned()], shard.applied()) == [true]
        });
        let (stored, copied, failure, encoder) = Default::default();
        self.comparisons.insert(topic.to_owned(), Comparison { reason, is_complete, stored, copied, failure, encoder });
    }

    /// Whether a view or a sink reads one of the topics together with another table of the source. If only that other
    /// table advanced, the result would be a state that the database never had.
    fn is_combined(&self, source: &DatabaseSource, topics: &BTreeSet<&String>) -> bool {
        let definitions = self.catalog.current();
        let mut readers =
            definitions.of_kind(DefinitionKind::MaterializedView).chain(definitions.of_kind(DefinitionKind::Sink));
        readers.any(|reader| {
            let inputs = definitions.captured_inputs(&reader.name).into_iter();
            let inputs = inputs.filter(|table| table.source == source.first_name()).map(|table| table.topic);
            let inputs = BTreeSet::from_iter(inputs);
            inputs.iter().any(|topic| topics.contains(topic))
                && inputs.iter().any(|topic| !topics.contains(topic) && !self.holds(topic))
        })
    }

    fn report_held(&self, writer: &StepWriter) {
        let held = self.comparisons.keys().filter(|topic| self.holds(topic)).cloned().collect::<Vec<_>>();
        let holds_all = self.holds_all && !held.is_empty();
        writer.context.status.send_modify(|status| {
            status.held_topics = held;
            status.holds_all = holds_all;
        });
    }

    /// Computes `passed` from `listed`. The capture lists a table as incomplete during every copy. But a second copy
    /// does not touch the topic, so a compared topic keeps the state that it had when its comparison began.
    fn update_passed_topics(&mut self) {
        let Some(listed) = &self.listed else { return };
        let passed: CapturedTopics = if self.comparisons.is_empty() {
            Arc::clone(listed)
        } else {
            let was_complete = |topic: &String| self.comparisons.get(topic).map(|comparison| comparison.is_complete);
            listed
                .iter()
                .map(|(topic, is_complete)| (topic.clone(), was_complete(topic).unwrap_or(*is_complete)))
                .collect()
        };
        if self.passed.as_ref() != Some(&passed) {
            self.passed = Some(passed);
            self.has_new_topics = true;
        }
    }

    /// Adds records to the second copies of their tables, and reads a proportional part of their topics.
    async fn add_to_copies(&mut self, writer: &mut StepWriter, records: &[Record]) -> Result<(), CaptureError> {
        if self.comparisons.is_empty() {
            return Ok(());
        }

        let mut topics = BTreeSet::new();
        for record in records {
            let comparison =
                self.comparisons.get_mut(&*record.topic).filter(|_| record.destination != Destination::Topic);
            let Some(comparison) = comparison else { continue };
            topics.insert(&*record.topic);
            if let Err(error) = comparison.add(record, writer, &mut self.decoder).await {
                self.fail(writer, &record.topic, error)?;
            }
        }

        for topic in topics {
            let copied = self.comparisons[topic].copied.as_ref().map_or(0, |copied| copied.count);
            self.read_topic(writer, topic, copied * CHANGES_READ_PER_ROW).await?;
        }
        self.limit_memory(writer)
    }

    /// Reads the topic to its end, or until `changes` are read.
    async fn read_topic(&mut self, writer: &mut StepWriter, topic: &str, changes: u64) -> Result<(), CaptureError> {
        while let Some(Comparison { stored, copied: Some(_), .. }) = self.comparisons.get_mut(topic)
            && stored.rows.count < changes
        {
            match block_in_place(|| stored.read(topic, &mut self.decoder)) {
                Ok(true) => self.limit_memory(writer)?,
                Ok(false) => break,
                Err(error) => self.fail(writer, topic, error)?,
            }
            yield_now().await;
        }
        Ok(())
    }

    /// Moves the largest set of rows to the temporary file, until the rest fits in [`MEMORY_BYTES_MAX`].
    fn limit_memory(&mut self, writer: &mut StepWriter) -> Result<(), CaptureError> {
        loop {
            let mut sorters = Vec::new();
            for (topic, Comparison { stored, copied, .. }) in &mut self.comparisons {
                sorters.extend([&mut stored.rows].into_iter().chain(copied).map(|rows| (topic, &mut rows.sorter)));
            }
            let bytes: usize = sorters.iter().map(|(_, sorter)| sorter.memory_bytes()).sum();
            let largest = sorters.into_iter().max_by_key(|(_, sorter)| sorter.memory_bytes());
            let Some((topic, sorter)) = largest.filter(|_| bytes > MEMORY_BYTES_MAX) else { return Ok(()) };

            if let Err(error) = sorter.spill(&mut self.space) {
                let topic = topic.clone();
                self.fail(writer, &topic, file_failed(error))?;
            }
        }
    }

    /// Gives a comparison up. If it holds changes, the rows in its topic are out of date, so the topic is *refused*:
    /// the writer omits its records until the capture has stopped the table.
    fn fail(&mut self, writer: &mut StepWriter, topic: &str, error: CaptureError) -> Result<(), CaptureError> {
        let Some(comparison) = self.comparisons.get_mut(topic) else { return Ok(()) };
        comparison.stored = TopicRows::default();
        comparison.copied = None;
        comparison.failure = Some(error.clone());
        if comparison.reason.holds_changes() { writer.refuse(topic, error) } else { Ok(()) }
    }

    /// Ends a comparison: reads the rest of the topic, computes the difference, and adds it to `step` if it is to be
    /// published. The statements that wait for a published difference get their replies later, in [`Self::answer`].
    async fn finish(
        &mut self,
        writer: &mut StepWriter,
        step: &mut CaptureStep,
        topic: &str,
        table: ComparedTable,
    ) -> Result<(), CaptureError> {
        self.read_topic(writer, topic, u64::MAX).await?;
        let (Some(comparison), Some(template)) = (self.comparisons.remove(topic), &table.template) else {
            return Ok(());
        };

        let source = writer.source.name.clone();
        let name = table.name.to_string();
        let Merged { difference, replaces, mut output } =
            match self.merge(writer, topic, &table, template, comparison).await {
                Ok(merged) => merged,
                Err(error) => {
                    let reason = if error.quotes_data { "it can quote a row" } else { &error.what };
                    warn!(source, table = name, code = error_code(&error.what), reason, "the comparison has failed");
                    table.replies.iter().for_each(|reply| reply.send(Err(error.clone())));
                    self.unanswered.get_or_insert_default();
                    return if table.reason.holds_changes() { writer.refuse(topic, error) } else { Ok(()) };
                }
            };

        let TableDifference { rows, missing, extra, different, is_published, .. } = difference;
        info!(source, table = name, rows, missing, extra, different, is_published, "compared the table");
        if !is_published {
            table.replies.iter().for_each(|reply| reply.send(Ok(difference.clone())));
            return Ok(());
        }

        step.records.extend(replaces.then(|| template.record(Operation::Truncate, None, &[])));
        self.publish(writer, step, topic, template, &mut output).await?;
        let answers = table.replies.iter().map(|reply| (reply.clone(), topic.to_owned(), difference.clone()));
        self.unanswered.get_or_insert_default().extend(answers);
        Ok(())
    }

    /// Computes the difference between the topic (`stored`) and the second copy (`copied`). Fails if the topic is
    /// refused, or if the copy has failed or has a `doubt`, such as a record that could not be decoded.
    async fn merge(
        &mut self,
        writer: &StepWriter,
        topic: &str,
        table: &ComparedTable,
        template: &RowTemplate,
        Comparison { reason, mut stored, copied, failure, .. }: Comparison,
    ) -> Result<Merged, CaptureError> {
        if writer.refused.contains(topic) {
            return Err(failure.unwrap_or_else(|| refused(topic)));
        }
        let Some(mut copied) = copied.filter(|copied| copied.doubt().is_none()) else {
            return Err(failure.unwrap_or_else(|| CaptureError::new(format!("the copy of {} is unusable", table.name))));
        };

        let shard = writer.context.shard();
        let encoder = encoder(writer, topic, template.fields()).await?;
        let topic = shard.catalog().topic(topic).cloned();
        let skip = writer.source.skip;
        let decoder = &mut self.decoder;
        let history = topic.as_ref().map(|topic| ShardClient::from(shard.clone()).schema_history(topic.id));
        let mut rules = TableRules { template, topic, reason, skip, encoder, decoder };
        let conversion = rules.conversion(history.unwrap_or_default());
        let merge = Merge {
            table: &table.name,
            stored: &mut stored.rows,
            copied: &mut copied,
            rules,
            conversion,
            space: &mut self.space,
        };
        merge.run(reason != ComparisonReason::Report).await.map_err(file_failed)
    }

    /// Adds a difference to the step. A large one is written in parts, which become visible with the step.
    async fn publish(
        &mut self,
        writer: &mut StepWriter,
        step: &mut CaptureStep,
        topic: &str,
        template: &RowTemplate,
        output: &mut Sorter,
    ) -> Result<(), CaptureError> {
        let size = |record: &Record| record.key.iter().chain(&record.value).map(|bytes| bytes.len()).sum::<usize>();
        let mut bytes = step.records.iter().map(size).sum::<usize>();
        let mut has_parts = false;
        for entry in output.sorted(&mut self.space).map_err(file_failed)? {
            for record in records_of(&entry.map_err(file_failed)?, template, writer.source.tombstones) {
                bytes += size(&record);
                step.records.push(record);
            }
            if bytes >= PART_BYTES {
                write_part(writer, step).await?;
                bytes = 0;
                has_parts = has_parts || !writer.refused.contains(topic);
            }
        }

        if has_parts {
            write_part(writer, step).await?;
        }
        // The error aborts the transaction, so that no reader sees half of the difference.
        if has_parts && writer.refused.contains(topic) { Err(refused(topic)) } else { Ok(()) }
    }
}

impl Comparison {
    /// Adds a record to the copy, in the form that it would have in the topic.
    async fn add(
        &mut self,
        record: &Record,
        writer: &StepWriter,
        decoder: &mut ValueDecoder,
    ) -> Result<(), CaptureError> {
        if record.destination == Destination::NewCopy {
            self.copied = Some(Rows::default());
            self.failure = None;
            return Ok(());
        }
        let Some(copied) = &mut self.copied else { return Ok(()) };
        // A tombstone only repeats the deletion before it.
        let (Some(value), Some(fields)) = (&record.value, &record.fields) else { return Ok(()) };

        let current = match self.encoder.take() {
            Some((known, encoder)) if Arc::ptr_eq(&known, fields) || known == *fields => encoder,
            _ => encoder(writer, &record.topic, fields).await?,
        };
        let encoded = current.value(value).map_err(|cause| {
            let error = CaptureError::quoting(format!("topic {}: {cause}", record.topic));
            error.remedy("Register a schema that fits the rows, or change the row in the database.")
        })?;
        self.encoder = Some((Arc::clone(fields), current));

        let key = record.key.as_deref();
        let omitted = record.omitted.as_deref();
        match decoder.json(&encoded) {
            Some(json) => {
                copied.add(Change { partition: 0, key, value: Some(&json), version: record.version, omitted })
            }
            None => copied.add_doubt(0, UNREADABLE),
        }
        Ok(())
    }
}

/// Moves the records of a step into the open transaction.
async fn write_part(writer: &mut StepWriter, step: &mut CaptureStep) -> Result<(), CaptureError> {
    let records = std::mem::take(&mut step.records);
    writer.context.count(records.len() as u64, 0);
    writer.write(CaptureStep { records, is_open: true, ..CaptureStep::default() }).await.map(drop)
}

async fn encoder(writer: &StepWriter, topic: &str, fields: &[NamedShape]) -> Result<RecordEncoder, CaptureError> {
    let shard = ShardClient::from(writer.context.shard().clone());
    Ok(RecordEncoder::of_shapes(&shard, topic, writer.source.format, fields).await?)
}

fn file_failed(error: io::Error) -> CaptureError {
    CaptureError::new(format!("cannot use the temporary file of a comparison: {error}"))
        .remedy("The disk of the data directory needs free space for about five times the table's rows as JSON.")
}

fn refused(topic: &str) -> CaptureError {
    CaptureError::new(format!("the difference could not be written to the topic {topic}"))
        .remedy("See daybook.source_tables for the cause.")
}
