//! Checks new records against the types and constraints of the SQL tables that read their topic. The node sends a batch
//! here before it accepts it, in two cases:
//!
//! - The topic has the config `daybook.constraint.validation`. That is the default if it was created with a table.
//! - The writer is an end user or posts over HTTP, and an invalid record would stop a table.
//!
//! Any reader of a topic can define a table over it. Such a table must not be able to stop the writers, so only some
//! tables count: see [`EngineContext::checked_tables`].
//!
//! This file extends `Sql`, the public handle of the SQL engine, and `EngineContext`, the state that all its sessions
//! share. There, `shard` is the handle of the log and its topics, `access` has the users and their rights, and `checks`
//! caches the compiled `CHECK` constraints of each table. A decoder *rejects* a record that does not fit the columns of
//! its table.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use datafusion::arrow::array::{AsArray, RecordBatch};
use datafusion::arrow::datatypes::DataType;
use daybook_account::{Account, Owner};
use daybook_auth::{Operation, Resource};
use daybook_catalog::Topic;
use daybook_handle::{DefinitionKind, TableScope};
use daybook_query::SqlError;
use daybook_record::Record;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_table::write::{RowError, assign, first_misplaced};
use daybook_table::{Decoded, Relation, SkippedRecords, TableDefinition, UNCOMMITTED_OFFSET};
use daybook_text::sqlstate;
use daybook_types::{Offset, PartitionId, PartitionIndex};
use daybook_value::{Comparison, Zone};

use crate::context::check_constraints::Checks;
use crate::context::engine_context::EngineContext;
use crate::context::running_statement::RunningStatement;
use crate::session::engine::Sql;

/// The records that are decoded at once.
const CHUNK_RECORDS: usize = 1024;
/// Less than the default request timeout of producers.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The index of an invalid record, and what is wrong with it.
pub(crate) type Invalid = (usize, SqlError);

/// A table that new records must fit.
pub(crate) struct CheckedTable {
    pub item: Arc<CatalogItem>,
    /// Whether an error may have the names of the table and its constraints.
    shows_names: bool,
}

impl Sql {
    /// The first record of a producer's batch that a table of `topic` refuses: its index, and the reason.
    ///
    /// # Errors
    /// If the check cannot be made now.
    pub async fn check_batch(
        &self,
        topic: &str,
        batch: &Bytes,
        scope: TableScope,
    ) -> Result<Option<(usize, SqlError)>, SqlError> {
        let account = Account::open(Owner::Statement { pid: 0, user: "(producers)".into(), socket: None });
        account.set_timeout(Some(TIMEOUT));
        RunningStatement::new(account, Arc::default()).run(pin!(self.shared.check_batch(topic, batch, scope))).await
    }
}

impl EngineContext {
    /// The tables that the records of `topic` must fit. A table counts only if it was created with the topic, or if
    /// its owner may alter the configs of the topic. Validation enforces the former, and the others only without one.
    pub fn checked_tables(&self, definitions: &SqlCatalog, topic: &Topic, scope: TableScope) -> Vec<CheckedTable> {
        let name = topic.name.as_str();
        let reads_topic = |item: &&Arc<CatalogItem>| item.table().is_ok_and(|table| table.topic == name);
        let may_alter = |item: &Arc<CatalogItem>| {
            self.has_own_topic(item)
                || self.access.owner_of(item).allows(Operation::AlterConfigs, Resource::topic(name))
        };
        let tables = definitions.of_kind(DefinitionKind::Table).filter(reads_topic);
        let tables = Vec::from_iter(tables.filter(|item| may_alter(item)));
        let has_own_table = tables.iter().any(|item| self.has_own_topic(item));

        let checked = tables.into_iter().filter_map(|item| {
            let validates = topic.settings.validates_constraints || scope == TableScope::Validating;
            let shows_names = match scope {
                _ if validates && (!has_own_table || self.has_own_topic(item)) => true,
                TableScope::Stoppable { shows_names } if item.table().ok()?.skipped != SkippedRecords::ALL => {
                    shows_names
                }
                _ => return None,
            };
            Some(CheckedTable { item: Arc::clone(item), shows_names })
        });
        checked.collect()
    }

    /// The first of `records` that one of `tables` refuses.
    pub async fn first_invalid(
        &self,
        topic: &Topic,
        tables: &[CheckedTable],
        mut records: Vec<Record>,
    ) -> Result<Option<Invalid>, SqlError> {
        // The records have no offsets yet. They are numbered from `UNCOMMITTED_OFFSET`, as those of an open SQL
        // transaction are, so that the offset in a result of the decoder identifies its record.
        let number = |offset: Offset| (offset.0 - UNCOMMITTED_OFFSET.0) as usize;
        for (at, record) in records.iter_mut().enumerate() {
            record.offset = Offset(UNCOMMITTED_OFFSET.0 + at as i64);
        }

        let mut invalid = Vec::new();
        for CheckedTable { item, shows_names } in tables {
            // A record that is before the watermark violates no constraint, so the decoder must not reject it.
            let table = TableDefinition { watermark: None, ..item.table()?.clone() };
            let name = match shows_names {
                true => format!("relation \"{}\"", table.name),
                false => "a table that reads the topic".to_owned(),
            };
            let checks = self.checks.of(&table)?;
            let partition = PartitionId { topic: topic.id, index: PartitionIndex(0) };
            let decoded = Relation::table(table.clone())
                .decoder(&self.shard)
                .and_then(|mut decoder| decoder.decode(&records, partition));
            let decoded = decoded.map_err(|error| SqlError::new(sqlstate::IO_ERROR, error.to_string()))?;

            if let Some(rejected) = decoded.rejected.iter().find(|rejected| rejected.is_invalid()) {
                let message = format!("it violates a type or a not-null constraint of {name}: {}", rejected.reason);
                invalid.push((number(rejected.offset), SqlError::new(sqlstate::DATA_EXCEPTION, message)));
            }
            if let Some(checks) = checks
                && let Some((row, error)) = first_failure(&checks, &decoded.rows, &name, *shows_names).await?
            {
                invalid.push((number(decoded.offsets[row]), error));
            }

            // A table over another topic only describes the records, whose keys and lengths the producers choose.
            if table.own_topic.is_some() {
                let misplaced = first_misplaced(&table, &self.shard, &records, &decoded)?;
                invalid.extend(misplaced.map(|offset| (number(offset), wrong_key(&name))));
                invalid.extend(invalid_texts(&table, &decoded).map(|(offset, error)| (number(offset), error)));
            }
        }
        Ok(invalid.into_iter().min_by_key(|(record, _)| *record))
    }

    async fn check_batch(&self, name: &str, batch: &Bytes, scope: TableScope) -> Result<Option<Invalid>, SqlError> {
        let without_table = || {
            let message = format!("topic \"{name}\" does not have a table whose owner may alter its configs");
            SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("create one, or remove the config daybook.constraint.validation")
        };
        let topic = self.shard.catalog().topic(name).cloned().ok_or_else(without_table)?;
        let tables = self.checked_tables(&self.definitions(), &topic, scope);
        if tables.is_empty() {
            let needs_table = topic.settings.validates_constraints || scope == TableScope::Validating;
            return if needs_table { Err(without_table()) } else { Ok(None) };
        }

        let unreadable = |error: daybook_record::BatchError| SqlError::internal(error.to_string());
        let mut records = daybook_record::records(batch).map_err(unreadable)?;
        let mut checked = 0;
        loop {
            let chunk = records.by_ref().take(CHUNK_RECORDS).collect::<Result<Vec<_>, _>>().map_err(unreadable)?;
            if chunk.is_empty() {
                return Ok(None);
            }

            let has_author = |record: &Record| record.headers.iter().any(daybook_record::is_author_header);
            if let Some(record) = chunk.iter().position(has_author).filter(|_| topic.settings.keeps_history) {
                let message =
                    "only SQL may set the headers daybook-user and daybook-transaction for a table with a history";
                return Ok(Some((checked + record, SqlError::new(sqlstate::DATA_EXCEPTION, message))));
            }

            let count = chunk.len();
            if let Some((record, error)) = self.first_invalid(&topic, &tables, chunk).await? {
                return Ok(Some((checked + record, error)));
            }
            checked += count;
            tokio::task::yield_now().await;
        }
    }
}

fn wrong_key(table: &str) -> SqlError {
    let message = format!(
        "its key is not the primary key of its row in {table}; without a KEY FORMAT, a key must be the text \
         of its only column, or a JSON object of its columns"
    );
    SqlError::new(sqlstate::DATA_EXCEPTION, message)
}

/// For each column with a declared length or with `COMPARED AS`, the first record with a text that SQL would not store.
fn invalid_texts(table: &TableDefinition, decoded: &Decoded) -> impl Iterator<Item = (Offset, SqlError)> {
    let has_texts = |kind: &DataType| match kind {
        DataType::List(item) => *item.data_type() == DataType::Utf8,
        other => *other == DataType::Utf8,
    };

    let columns = table.columns.iter().zip(decoded.rows.columns());
    let limited = columns.filter(move |(column, _)| {
        (column.modifier.is_some() || column.comparison.is_some()) && has_texts(&column.data_type)
    });
    limited.filter_map(|(column, values)| {
        let stored = match assign(values, column, Zone::UTC) {
            Ok(stored) => stored,
            Err(RowError { row, error, .. }) => return Some((decoded.offsets[row?], *error)),
        };

        // The values of a type such as `hstore` are compared by the one spelling that SQL stores.
        let comparison = column.comparison.as_ref().filter(|own| matches!(own, Comparison::Typed(_)))?;
        let mut texts = values.as_string_opt::<i32>()?.iter().zip(stored.as_string_opt::<i32>()?);
        let row = texts.position(|(written, stored)| written != stored)?;
        let message = format!("column \"{}\" needs the text that SQL prints for {}", column.name, comparison.name());
        Some((decoded.offsets[row], SqlError::new(sqlstate::DATA_EXCEPTION, message)))
    })
}

/// The first row that violates a constraint, or whose values make one fail, as in a division by zero.
async fn first_failure(
    checks: &Checks,
    rows: &RecordBatch,
    table: &str,
    shows_names: bool,
) -> Result<Option<Invalid>, SqlError> {
    // The rows before `start` are valid. An error does not name its row, so the part that has it is halved.
    let mut start = 0;
    let mut length = rows.num_rows();
    while start < rows.num_rows() {
        length = length.min(rows.num_rows() - start);
        match checks.first_violation(&rows.slice(start, length)).await {
            Ok(Some((row, constraint))) if shows_names => return Ok(Some((start + row, checks.violated(constraint)))),
            Ok(Some((row, _))) => {
                let message = format!("it violates a check constraint of {table}");
                return Ok(Some((start + row, SqlError::new(sqlstate::CHECK_VIOLATION, message))));
            }
            Ok(None) => start += length,
            // Only the classes 22 (data exception) and 54 (limit exceeded) are the fault of a row.
            Err(error) if !error.sqlstate.starts_with("22") && !error.sqlstate.starts_with("54") => return Err(error),
            Err(error) if length == 1 => {
                let message = format!("a check constraint of {table} has failed: {}", error.message);
                return Ok(Some((start, SqlError::new(error.sqlstate, message))));
            }
            Err(_) => length /= 2,
        }
    }
    Ok(None)
}
