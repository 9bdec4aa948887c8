//! Notes from which topics a write has computed its rows, so that an erasure can follow them (decisions 144 and 145).

use daybook_auth::Operation;
use daybook_command::{Derivation, DerivedFrom};
use daybook_shards::DefinitionKind;
use daybook_text::sqlstate;
use daybook_types::Lsn;
use daybook_view::ViewHandle;
use serde::{Deserialize, Serialize};

use super::plan::Source;
use super::rows::Run;
use crate::SqlError;
use crate::names::Uses;
use crate::privileges::Readable;
use crate::session::Session;
use crate::statement::write::ConflictAction;

/// What the queries of the running write have read.
#[derive(Clone, Debug, Default)]
pub(crate) struct StatementReads {
    /// An entry that was applied before the statement began. Every read of a topic obeys the erasures up to it.
    began_at: Lsn,
    from: DerivedFrom,
    /// A view that still has erased records.
    outdated_view: Option<String>,
    daybook_relations: Vec<String>,
    /// Set if another member has run the last query, because only that member knows the state of its views.
    pub forwarded: Option<ViewReads>,
}

/// What the views of one query have read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ViewReads {
    /// Each topic with the LSN up to which a view has obeyed its erasures.
    topics: Vec<(String, Lsn)>,
    /// A view that still has erased records.
    outdated_view: Option<String>,
}

impl Session {
    /// Call it before a write reads anything.
    pub(super) fn begin_reads(&mut self) {
        self.transaction.reads = StatementReads { began_at: self.shared.shard.applied(), ..StatementReads::default() };
    }

    /// Adds a query of the running write, after its position was chosen.
    pub(super) fn add_reads(&mut self, uses: &Uses) {
        let of_views = self.transaction.reads.forwarded.take().unwrap_or_else(|| self.reads_of_views(uses));
        let reads = &mut self.transaction.reads;
        let shard = &self.shared.shard;
        for readable in uses.reads.iter().chain(&uses.view_inputs) {
            if let Readable::Table { topic, .. } | Readable::Topic(topic) = readable {
                reads.from.add(topic, Derivation::Copy, reads.began_at);
            } else if *readable == Readable::AllEvents {
                for topic in shard.catalog().topics().filter(|topic| topic.settings.streams) {
                    reads.from.add(topic.name.as_str(), Derivation::Copy, reads.began_at);
                }
            }
        }

        of_views.topics.iter().for_each(|(topic, read_at)| reads.from.add(topic, Derivation::Copy, *read_at));
        reads.outdated_view = of_views.outdated_view.or(reads.outdated_view.take());
        reads.daybook_relations.extend(uses.daybook_relations.iter().cloned());
        self.add_listed_keys(uses);
        self.add_quoted_records();
    }

    /// Adds the topics whose keys a query can have read in `daybook.streams` or `daybook.frequent_keys`.
    fn add_listed_keys(&mut self, uses: &Uses) {
        let is_read = |relation: &str| uses.daybook_relations.iter().any(|name| name == relation);
        let reads_streams = is_read("streams");
        let reads_keys = is_read("frequent_keys");
        if !reads_streams && !reads_keys {
            return;
        }

        let reads = &mut self.transaction.reads;
        let catalog = self.shared.shard.catalog();
        for topic in catalog.topics() {
            let name = topic.name.as_str();
            let is_listed = reads_streams && topic.settings.streams || reads_keys && !name.starts_with('_');
            if is_listed && self.privileges.allows_topic(Operation::Read, name) {
                reads.from.add(name, Derivation::Copy, reads.began_at);
            }
        }
    }

    /// Returns what the views of a query have read on this member.
    pub(crate) fn reads_of_views(&self, uses: &Uses) -> ViewReads {
        let shard = &self.shared.shard;
        let mut reads = ViewReads::default();
        for (name, view) in &uses.views {
            let from = view.derived_from(Derivation::Copy);
            reads.topics.extend(from.iter().map(|(topic, _, read_at)| (topic.to_owned(), read_at)));

            let catalog = shard.catalog();
            let is_erased = |topic: &str, read_at: Lsn| {
                catalog.topic(topic).is_some_and(|topic| shard.erasures().last_of(topic.id) > read_at)
            };
            if from.iter().any(|(topic, _, read_at)| is_erased(topic, read_at))
                && self.shared.views.awaits_erasure(name)
            {
                reads.outdated_view = Some(name.clone());
            }
        }
        reads
    }

    /// Adds the inputs of the tables, views and sinks whose errors or parked rows the write can have read in the schema `daybook`.
    fn add_quoted_records(&mut self) {
        let reads = &mut self.transaction.reads;
        let shared = &self.shared;
        let is_read = |relation: &str| reads.daybook_relations.iter().any(|name| name == relation);

        let mut views = Vec::new();
        if is_read("errors") {
            let has_errors = |view: &ViewHandle| view.rejected_summary().is_some() || view.failing_count() > 0;
            views.extend(shared.views.all().into_iter().filter(has_errors));
        }
        if is_read("table_errors") {
            let definitions = shared.definitions();
            let tables = definitions.of_kind(DefinitionKind::Table).filter_map(|table| shared.views.table_rows(table));
            views.extend(tables.filter(|table| table.rejected_summary().is_some()));
        }
        if is_read("views") {
            views.extend(shared.views.all().into_iter().filter(|view| view.inputs().has_failed));
        }

        let control = shared.sinks.as_ref().filter(|_| is_read("parked_rows") || is_read("sinks"));
        let mut sinks = control.and_then(|control| control.statuses().ok()).unwrap_or_default();
        sinks.retain(|sink| {
            is_read("parked_rows") && sink.parked_rows > 0 || is_read("sinks") && sink.last_error.is_some()
        });
        for status in sinks {
            let sink = shared.definitions().get(&status.name).cloned();
            if let Some(Ok(sink)) = sink.as_ref().map(|sink| sink.sink()) {
                views.extend(shared.views.views_of_sink(sink));
            }

            let catalog = shared.shard.catalog();
            if let Some(topic) =
                shared.shard.sink(status.name).needed.and_then(|needed| catalog.topic_by_id(needed.topic))
            {
                // A sink removes the erased values from its parked rows only some time after the erasure.
                reads.from.add(topic.name.as_str(), Derivation::Copy, Lsn(0));
            }
        }

        // These relations do not wait for a view, so they are also readable while an erasure builds it again.
        views.iter().for_each(|view| reads.from.add_all(&view.derived_from(Derivation::Copy)));
    }

    /// Call it before rows reach a temporary table. Their bytes stay there even if the statement fails.
    pub(super) fn trace_temporary_rows(&self, run: &Run) -> Result<(), SqlError> {
        let StatementReads { began_at, from, .. } = &self.transaction.reads;
        let is_deletion = matches!(&run.plan.source, Source::Changes(changes) if changes.assignments.is_empty());
        if is_deletion || from.is_empty() {
            return Ok(());
        }

        let catalog = self.shared.shard.catalog();
        let earlier = self.at.temporary.rows.lock().trace(&mut from.clone());
        self.change_writes(&run.plan.table.definition, |writes| {
            writes.reads.add_topics_of(&earlier);
            let topics = from.iter().filter_map(|(topic, ..)| catalog.topic(topic));
            topics.for_each(|topic| writes.reads.add_topic(topic, *began_at));
        })
    }

    /// Adds the reads of a write that has ended to its transaction.
    pub(super) fn end_reads(&mut self, run: &Run) -> Result<(), SqlError> {
        // An error can have appeared while the query ran.
        self.add_quoted_records();
        let StatementReads { began_at, mut from, outdated_view, .. } = std::mem::take(&mut self.transaction.reads);
        let key = &run.plan.table.definition.primary_key;
        let target = run.plan.table.definition.topic.as_str();
        let (updates, changes_keys) = match &run.plan.source {
            // These records copy whole rows, but not the keys and the headers that a producer has given them.
            Source::Changes(changes) if run.plan.table.definition.has_removals() => {
                from.retain(|topic| !changes.assignments.is_empty() || topic == target);
                (true, true)
            }
            // A deletion writes only keys that the table already has.
            Source::Changes(changes) if changes.assignments.is_empty() => return Ok(()),
            Source::Changes(changes) => (true, changes.assignments.iter().any(|(column, _)| key.contains(column))),
            _ => (false, false),
        };
        let reads_own_rows = updates || matches!(run.plan.conflict, ConflictAction::Update(_));
        if run.count == 0 || from.is_empty() && !reads_own_rows {
            return Ok(());
        }
        if let Some(view) = outdated_view {
            let message = format!("cannot write rows of view \"{view}\" while an erasure builds it again");
            return Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, message).with_hint(
                "run the statement again later; an administrator can see the progress in daybook.erasures",
            ));
        }

        let catalog = self.shared.shard.catalog();
        let earlier = self.at.temporary.rows.lock().trace(&mut from);
        self.change_writes(&run.plan.table.definition, |writes| {
            writes.reads.add_topics_of(&earlier);
            let names = from.iter().map(|(topic, ..)| topic).chain(reads_own_rows.then_some(target));
            names.filter_map(|name| catalog.topic(name)).for_each(|topic| writes.reads.add_topic(topic, began_at));

            // An update reads each row that it changes, and an erasure of its key removes both versions.
            from.retain(|topic| !updates || changes_keys || topic != target);
            if !from.is_empty() {
                writes.reads.add_copy(target, from);
            }
        })
    }
}
