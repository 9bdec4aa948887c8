//! `UPDATE` and `DELETE` in a table without a key.
//!
//! Such a table begins as append-only: each record adds a row. There is no key by which a later record could replace
//! one. So a row is removed by a record that repeats its values and is marked as a removal. The table must then read
//! its topic with the rule `ENVELOPE CHANGES`.
//!
//! The first `UPDATE` or `DELETE` gives the table that envelope, as a part of the same transaction. That is refused
//! while something relies on the table being append-only.
//!
//! This file also has the refusals of `TRUNCATE` for append-only tables, which concern the same readers. In the code,
//! `has_removals` means that a table has the envelope `CHANGES`. `is_keyed` is true for such a table too, because its
//! whole rows serve as keys. A definition that was `created` at `UNCOMMITTED` exists only in the open transaction.
//!
//! `Run` (`run.rs`) is the state of the running write: `plan.table` encodes rows as records, and `stored` is the
//! table's rows on disk. `write_snapshot` fixes the LSN at which the transaction reads. `change_writes` adds records to
//! the transaction, and `apply_change` a change of a definition. The `binding` of a view records what its names meant
//! when it was created, and `topics.named` there lists the topics that it reads directly.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::catalog::TableProvider;
use datafusion::physical_plan::execute_stream;
use daybook_auth::{Operation, Resource};
use daybook_command::DefinitionKind;
use daybook_connector_statements::sink::SinkInput;
use daybook_query::{SqlError, check_interruption, to_sql_error};
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_table::write::{Encoded, WritableTable};
use daybook_table::{Column, Envelope, Relation, RelationTable, SkippedRecords, TableDefinition};
use daybook_text::{is_temporary, sqlstate, written_name};
use daybook_types::{TimestampMs, TopicId};
use daybook_view::SinkPlanner;
use futures::TryStreamExt;

use super::append_only::{append_only, check_removable};
use super::begin::write_snapshot;
use super::buffer::change_writes;
use super::existing_rows::require_no_later_rows;
use super::run::Run;
use super::table_change::apply_change;
use crate::authorize::privileges::Privileges;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::session_state::SessionState;

/// Whether a user who may alter the table has accepted that its topic gets records which remove rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Consent {
    /// The statement is `ALTER TABLE … SET (append_only = false)`.
    Given,
    Implied,
}

/// Does nothing if `item` is not append-only. The caller must have checked the rights.
pub(super) async fn allow_removals(
    session: &mut SessionState,
    item: &CatalogItem,
    consent: Consent,
) -> Result<(), SqlError> {
    let table = item.table()?;
    if table.is_keyed() {
        return Ok(());
    }
    check_removable(&WritableTable::new(table, &session.shared.shard)?)?;

    if let Some((reader, hint)) = reader_of_rows(&session.privileges, &session.definitions(), table) {
        return Err(append_only(table, &format!("{reader} depends on that")).with_hint(hint));
    }
    if consent == Consent::Implied
        && let Some(cause) = need_for_consent(&session.privileges, &session.definitions(), item)?
    {
        let name = written_name(session.definitions().split_name(&item.name));
        return Err(append_only(table, &cause).with_hint(format!(
            "ALTER TABLE {name} SET (append_only = false) allows it; the topic then also gets a record with the header \
             daybook-remove for each removed row, and rows no longer expire"
        )));
    }
    apply_change(session, Change::AllowRemovals { name: item.name.clone() }).await
}

/// Fails if producers have written the field of the last column of `table`, which is new. The removal of such a row
/// lacks that field, so a replay of the topic would no longer find the row.
pub(super) async fn refuse_written_field(session: &mut SessionState, table: &TableDefinition) -> Result<(), SqlError> {
    let has_removals_in_log = table.has_removals() && table.created != UNCOMMITTED && !is_temporary(&table.name);
    let Some(added) = table.columns.last().filter(|_| has_removals_in_log) else { return Ok(()) };
    let Some(topic) = session.shared.shard.catalog().topic(&table.topic).map(|topic| topic.id) else { return Ok(()) };

    // Scan the topic as an append-only table with only this field. Its type is `jsonb`, so that any value is valid.
    let mut any = TableDefinition::parse("CREATE TABLE field (value jsonb) FROM TOPIC field")?.columns;
    let columns = Vec::from_iter(any.pop().map(|any| Column { origin: added.origin.clone(), ..any }));
    let field = TableDefinition {
        columns,
        checks: Vec::new(),
        own_topic: None,
        envelope: Envelope::Append,
        // The removals are invalid for such a table.
        skipped: SkippedRecords::ALL,
        ..table.clone()
    };

    let shard = session.shared.shard.clone();
    let context = session.context();
    let rows = RelationTable::new(Arc::new(Relation::table(field)), shard.clone(), shard.cut_of(&[topic]));
    let plan = rows.scan(context.state(), None, &[], None).await.map_err(to_sql_error)?;
    let rows = execute_stream(plan, context.state().task_ctx()).map_err(to_sql_error)?;
    let has_value = |rows: RecordBatch| std::future::ready(rows.column(0).null_count() < rows.num_rows());
    if !rows.try_any(has_value).await.map_err(to_sql_error)? {
        return Ok(());
    }

    let message = format!("records of topic \"{}\" already have a field for column \"{}\"", table.topic, added.name);
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail("rows that UPDATE or DELETE has removed could return with that column")
        .with_hint("choose another name for the column"))
}

/// Adds the `records` that remove `rows`, which the running statement has read.
pub(super) async fn remove_rows(
    session: &mut SessionState,
    run: &Run,
    rows: &RecordBatch,
    records: &Encoded,
) -> Result<(), SqlError> {
    check_interruption()?;
    if rows.num_rows() == 0 {
        return Ok(());
    }
    write_snapshot(session).await?;

    // `has_same_rows` is false if this transaction sees other columns than the stored table has, for example after its
    // own `ALTER TABLE`. Other transactions then identify these rows by other values, so no conflict with them could be
    // detected. The commit must therefore fail after any other write to the table.
    let table = &run.plan.table;
    if run.stored.as_ref().is_some_and(|stored| !stored.has_same_rows) {
        require_no_later_rows(&session.shared, &session.at, &table.definition);
    }

    let time = TimestampMs(session.transaction.now_ms.unwrap_or_default());
    Ok(change_writes(&session.privileges, &session.at, &table.definition, |writes| {
        writes.remove(table, (rows, records), time)
    })??)
}

/// Fails if the target of a sink would keep the rows that `TRUNCATE` removes from the append-only `table`.
pub(super) fn refuse_unseen_truncate(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    table: &str,
) -> Result<(), SqlError> {
    let Some(sink) = appending_sink(privileges, definitions, table) else { return Ok(()) };
    let message = format!("cannot truncate table \"{table}\": {sink} appends its rows, and would keep them");
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint(format!("{USE_UPSERTS}; to remove only the rows here, set a retention for the topic")))
}

/// Fails if something reads the topic of the append-only `table` other than through `tables`, which are all tables of that
/// topic. `TRUNCATE` writes no record, so that reader would keep the removed rows, or miss those that it has not read.
pub(super) fn refuse_truncate_of_read_topic(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    table: &TableDefinition,
    tables: &[String],
) -> Result<(), SqlError> {
    // The name of a topic that the transaction creates can still belong to another one.
    let gets_new_topic = table.own_topic.is_some() && table.created == UNCOMMITTED;
    let catalog = privileges.shared.shard.catalog();
    let Some(topic) = catalog.topic(&table.topic).filter(|_| !gets_new_topic) else { return Ok(()) };

    let rebuilt = BTreeSet::from_iter(tables.iter().flat_map(|name| definitions.dependents(name)));
    let reads_records = |item: &&Arc<CatalogItem>| match item.kind {
        DefinitionKind::Sink => item.sink().is_ok_and(|sink| sink.reads_records_of(topic.id, &table.topic)),
        DefinitionKind::MaterializedView => {
            let is_reader = item.binding().is_some_and(|binding| binding.topics.named.contains_key(&table.topic));
            is_reader && !rebuilt.contains(&item.name)
        }
        _ => false,
    };
    let defined = definitions.all().find(reads_records).map(|item| reader_in_message(privileges, item));
    let Some(reader) = defined.or_else(|| group_of_topic(privileges, topic.id)) else { return Ok(()) };

    let message =
        format!("cannot truncate table \"{}\": {reader} reads its topic, and would not notice that", table.name);
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
        "drop that reader, or write a record for each removed row with ALTER TABLE … SET (append_only = false); to remove \
         the records regardless of their readers, use daybook topic trim",
    ))
}

/// Names a sink that appends the rows of `table`, or of a query over it.
fn appending_sink(privileges: &Privileges, definitions: &SqlCatalog, table: &str) -> Option<String> {
    let is_appending = |user: &&Arc<CatalogItem>| {
        user.kind == DefinitionKind::Sink && user.sink().is_ok_and(|sink| SinkPlanner::appends(sink, definitions))
    };
    let dependents = definitions.dependents(table);
    let sink = dependents.iter().filter_map(|name| definitions.get(name)).find(is_appending)?;
    Some(reader_in_message(privileges, sink))
}

/// A definition that would keep the removed rows, and what to do about it.
fn reader_of_rows(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    table: &TableDefinition,
) -> Option<(String, &'static str)> {
    if let Some(sink) = appending_sink(privileges, definitions, &table.name) {
        return Some((sink, USE_UPSERTS));
    }

    let is_other = |other: &TableDefinition| {
        other.topic == table.topic && other.name != table.name && !other.has_removals() && !other.format.is_whole()
    };
    let other = definitions.of_kind(DefinitionKind::Table).find(|other| other.table().is_ok_and(is_other))?;
    let hint = "that table reads the same topic; drop it, and create it again with ENVELOPE CHANGES or as a view";
    Some((reader_in_message(privileges, other), hint))
}

/// Why `UPDATE` and `DELETE` must not change the table by themselves.
fn need_for_consent(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    item: &CatalogItem,
) -> Result<Option<String>, SqlError> {
    if item.create_table()?.names_envelope() {
        return Ok(Some("its statement has ENVELOPE APPEND".to_owned()));
    }
    let table = item.table()?;
    let shard = &privileges.shared.shard;
    if let Some(sink) = sink_of_topic(&table.topic, definitions) {
        return Ok(Some(format!("{} copies the records of its topic", reader_in_message(privileges, sink))));
    }

    // The name of a topic that the transaction creates can still belong to another one.
    let catalog = shard.catalog();
    let Some(topic) = catalog.topic(&table.topic).filter(|_| item.created != UNCOMMITTED) else { return Ok(None) };
    if topic.settings.retention_ms >= 0 || topic.settings.retention_bytes >= 0 {
        return Ok(Some("the retention of its topic removes its old rows".to_owned()));
    }

    Ok(group_of_topic(privileges, topic.id).map(|group| format!("{group} reads its topic")))
}

/// Names a consumer group or a share group that has a position in `topic`.
fn group_of_topic(privileges: &Privileges, topic: TopicId) -> Option<String> {
    let groups = privileges.shared.shard.groups_of_topic(topic);
    let is_visible = |group: &&String| privileges.identity.allows(Operation::Describe, Resource::group(group));
    match groups.iter().find(is_visible) {
        Some(group) => Some(format!("consumer group \"{group}\"")),
        None => (!groups.is_empty()).then(|| "a consumer group of another user".to_owned()),
    }
}

fn reader_in_message(privileges: &Privileges, reader: &CatalogItem) -> String {
    match privileges.sees(reader) {
        true => format!("{} \"{}\"", reader.kind, reader.name),
        false => format!("a {} of another user", reader.kind),
    }
}

const USE_UPSERTS: &str = "drop the sink, and create it again with mode = 'upsert'";

fn sink_of_topic<'d>(topic: &str, definitions: &'d SqlCatalog) -> Option<&'d Arc<CatalogItem>> {
    let mut sinks = definitions.of_kind(DefinitionKind::Sink);
    sinks.find(|sink| sink.sink().is_ok_and(|sink| matches!(&sink.input, SinkInput::Topic(name) if name == topic)))
}
