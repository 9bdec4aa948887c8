//! Records from which topics a write has computed its rows, so that an erasure can find the copies.
//!
//! `INSERT INTO b SELECT * FROM a` copies data. If a person is later erased from `a`, the report of that erasure must
//! name `b`. So the topic of `b` stores that it is derived from that of `a`. If the erasure happens between the read
//! and the commit, the commit fails, because it would bring the erased data back.
//!
//! An *erasure* permanently removes chosen records from topics and views. While a statement runs,
//! `transaction.reads.from` collects the topics that it reads, each with the LSN up to which that read has obeyed
//! erasures. [`end_reads`] passes them to the commit in two ways: `add_topic` makes it fail after a later erasure of
//! that topic, and `add_copy` stores the derivation with the written topic.
//!
//! Data can also arrive indirectly. A view or a temporary table (`trace`) remembers the topics of its rows. The system
//! tables in the schema `daybook` quote keys and records in lists and error messages.
//!
//! `Uses` lists the inputs of a plan: `reads` are those that the query names, and `view_inputs` those behind its views.
//! `began_at` is the LSN that was applied when the statement began. A view is *outdated* if it still has data that an
//! erasure has removed from its input, until it is built again. `forwarded` is set if another member has run the query,
//! and has reported what its views have read. `Run` is the state of the write, and `Source::Changes` means an `UPDATE`,
//! or without assignments a `DELETE`.

use daybook_auth::Operation;
use daybook_command::{Derivation, DerivedFrom, NoteDerivation};
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_statement::write::ConflictAction;
use daybook_text::sqlstate;
use daybook_types::Lsn;
use daybook_view::ViewHandle;

use super::buffer::change_writes;
use super::plan::Source;
use super::run::Run;
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::Readable;
use crate::context::define_error::propose;
use crate::context::engine_context::EngineContext;
use crate::context::read_at::ReadAt;
use crate::context::statement_reads::{StatementReads, ViewReads};
use crate::execute::open_transaction::Transaction;
use crate::execute::session_state::SessionState;
use crate::plan::inputs::Uses;

/// Of the path of an exported file, a topic stores only this much.
const PATH_BYTES_MAX: usize = 512;

/// Call it before a write reads anything.
pub(super) fn begin_reads(shared: &EngineContext, transaction: &mut Transaction) {
    transaction.reads = StatementReads { began_at: shared.shard.applied(), ..StatementReads::default() };
}

/// Adds a query of the running write, after its position was chosen.
pub(super) fn add_reads(privileges: &Privileges, transaction: &mut Transaction, uses: &Uses) {
    let of_views = transaction.reads.forwarded.take().unwrap_or_else(|| reads_of_views(&privileges.shared, uses));
    let reads = &mut transaction.reads;
    let shard = &privileges.shared.shard;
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
    add_listed_keys(privileges, transaction, uses);
    add_quoted_records(&privileges.shared, transaction);
}

/// Stores with each topic behind a query that its data goes to the file `path`, so that later erasures name that file.
/// Call it before the file is written.
pub(crate) async fn note_export(
    session: &mut SessionState,
    uses: &Uses,
    began_at: Lsn,
    path: &str,
) -> Result<(), SqlError> {
    // A server that only follows the backups of another one in object storage cannot write to the log.
    if session.shared.follows_bucket {
        return Ok(());
    }

    let mut query = Transaction::idle();
    query.reads.began_at = began_at;
    add_reads(&session.privileges, &mut query, uses);
    session.at.temporary.rows.lock().trace(&mut query.reads.from);

    let catalog = session.shared.shard.catalog();
    let mut notes = Vec::new();
    for (topic, read_at) in catalog.origins_of(&query.reads.from) {
        let mut from = DerivedFrom::default();
        from.add(&path[..path.floor_char_boundary(PATH_BYTES_MAX)], Derivation::File, read_at);
        if catalog.topic_by_id(topic).is_some_and(|known| !known.derived_from.includes(&from)) {
            notes.push(NoteDerivation { topic, from });
        }
    }

    if !notes.is_empty() {
        let detail = "COPY TO stores the path of its file in the log, so that an erasure can name the file";
        session.shared.shard.propose_all(notes).await.map_err(|error| propose(&error).with_detail(detail))?;
    }
    Ok(())
}

/// Adds the topics whose keys a query can have read in `daybook.streams` or `daybook.frequent_keys`.
fn add_listed_keys(privileges: &Privileges, transaction: &mut Transaction, uses: &Uses) {
    let is_read = |relation: &str| uses.daybook_relations.iter().any(|name| name == relation);
    let reads_streams = is_read("streams");
    let reads_keys = is_read("frequent_keys");
    if !reads_streams && !reads_keys {
        return;
    }

    let reads = &mut transaction.reads;
    let catalog = privileges.shared.shard.catalog();
    for topic in catalog.topics() {
        let name = topic.name.as_str();
        let is_listed = reads_streams && topic.settings.streams || reads_keys && !name.starts_with('_');
        if is_listed && privileges.allows_topic(Operation::Read, name) {
            reads.from.add(name, Derivation::Copy, reads.began_at);
        }
    }
}

/// Returns what the views of a query have read on this member.
pub(crate) fn reads_of_views(shared: &EngineContext, uses: &Uses) -> ViewReads {
    let shard = &shared.shard;
    let mut reads = ViewReads::default();
    for (name, view) in &uses.views {
        let from = view.derived_from(Derivation::Copy);
        reads.topics.extend(from.iter().map(|(topic, _, read_at)| (topic.to_owned(), read_at)));

        let catalog = shard.catalog();
        let is_erased = |topic: &str, read_at: Lsn| {
            catalog.topic(topic).is_some_and(|topic| shard.erasures().last_of(topic.id) > read_at)
        };
        if from.iter().any(|(topic, _, read_at)| is_erased(topic, read_at))
            && daybook_view::erasure::awaits_erasure(&shared.views, name)
        {
            reads.outdated_view = Some(name.clone());
        }
    }
    reads
}

/// Adds the inputs of the tables, views and sinks whose errors or parked rows (those that a target has refused) the
/// write can have read in the schema `daybook`.
fn add_quoted_records(shared: &EngineContext, transaction: &mut Transaction) {
    let reads = &mut transaction.reads;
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
    sinks
        .retain(|sink| is_read("parked_rows") && sink.parked_rows > 0 || is_read("sinks") && sink.last_error.is_some());
    for status in sinks {
        let sink = shared.definitions().get(&status.name).cloned();
        if let Some(Ok(sink)) = sink.as_ref().map(|sink| sink.sink()) {
            views.extend(shared.views.sink_planner().views_of_sink(sink));
        }

        let catalog = shared.shard.catalog();
        if let Some(topic) = shared.shard.sink(status.name).needed.and_then(|needed| catalog.topic_by_id(needed.topic))
        {
            // A sink removes the erased values from its parked rows only some time after the erasure.
            reads.from.add(topic.name.as_str(), Derivation::Copy, Lsn(0));
        }
    }

    // These relations do not wait for a view, so they are also readable while an erasure builds it again.
    views.iter().for_each(|view| reads.from.add_all(&view.derived_from(Derivation::Copy)));
}

/// Call it before rows reach a temporary table. Their bytes stay there even if the statement fails.
pub(super) fn trace_temporary_rows(
    privileges: &Privileges,
    transaction: &Transaction,
    at: &ReadAt,
    run: &Run,
) -> Result<(), SqlError> {
    let StatementReads { began_at, from, .. } = &transaction.reads;
    let is_deletion = matches!(&run.plan.source, Source::Changes(changes) if changes.assignments.is_empty());
    if is_deletion || from.is_empty() {
        return Ok(());
    }

    let catalog = privileges.shared.shard.catalog();
    let earlier = at.temporary.rows.lock().trace(&mut from.clone());
    change_writes(privileges, at, &run.plan.table.definition, |writes| {
        writes.reads.add_topics_of(&earlier);
        let topics = from.iter().filter_map(|(topic, ..)| catalog.topic(topic));
        topics.for_each(|topic| writes.reads.add_topic(topic, *began_at));
    })
}

/// Adds the reads of a write that has ended to its transaction.
pub(super) fn end_reads(
    privileges: &Privileges,
    transaction: &mut Transaction,
    at: &ReadAt,
    run: &Run,
) -> Result<(), SqlError> {
    // An error can have appeared while the query ran.
    add_quoted_records(&privileges.shared, transaction);
    let StatementReads { began_at, mut from, outdated_view, .. } = std::mem::take(&mut transaction.reads);
    let target = run.plan.table.definition.topic.as_str();
    let updates = match &run.plan.source {
        // In a table without a key, even a deletion writes records with whole rows.
        Source::Changes(changes) if run.plan.table.definition.has_removals() => {
            from.retain(|topic| !changes.assignments.is_empty() || topic == target);
            true
        }
        // A deletion writes only keys that the table already has.
        Source::Changes(changes) if changes.assignments.is_empty() => return Ok(()),
        Source::Changes(_) => true,
        _ => false,
    };
    let reads_own_rows = updates || matches!(run.plan.conflict, ConflictAction::Update(_));
    if run.count == 0 || from.is_empty() && !reads_own_rows {
        return Ok(());
    }
    if let Some(view) = outdated_view {
        let message = format!("cannot write rows of view \"{view}\" while an erasure builds it again");
        return Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, message)
            .with_hint("run the statement again later; an administrator can see the progress in daybook.erasures"));
    }

    let catalog = privileges.shared.shard.catalog();
    let earlier = at.temporary.rows.lock().trace(&mut from);
    change_writes(privileges, at, &run.plan.table.definition, |writes| {
        writes.reads.add_topics_of(&earlier);
        let names = from.iter().map(|(topic, ..)| topic).chain(reads_own_rows.then_some(target));
        names.filter_map(|name| catalog.topic(name)).for_each(|topic| writes.reads.add_topic(topic, began_at));

        // An erasure finds all versions of a row, so an update does not make the table a copy of itself.
        from.retain(|topic| !updates || topic != target);
        if !from.is_empty() {
            writes.reads.add_copy(target, from);
        }
    })
}
