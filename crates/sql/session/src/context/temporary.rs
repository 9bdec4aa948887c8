//! The temporary tables and views of a session. Neither their definitions nor their rows reach the log, so they
//! disappear with the session, even after a crash.
//!
//! The definitions are in the schema `pg_temp`, which the session adds to the catalog of the log. Statements change
//! them like all others, but the commit omits these changes from the command that it proposes. The rows are kept like
//! the writes of a transaction that never commits.
//!
//! Invariant: the definitions and the rows change together, and only after the log has accepted the rest of the
//! transaction.
//!
//! A `MemoryReservation` counts towards the user's memory for queries. `TemporaryRows` keeps the rows of each table
//! under the name of a topic that does not exist. `Erasures` describes the personal data that `ERASE` has removed,
//! which must not survive in a temporary table.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use datafusion::execution::memory_pool::MemoryReservation;
use daybook_command::{CreateDefinition, DefinitionChange, DefinitionKind, DropDefinition};
use daybook_handle::Erasures;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_table::write::{TemporaryRows, TemporarySavepoint};
use daybook_table::{Format, OnCommit, TableDefinition};
use daybook_text::{TEMPORARY_PREFIX, sqlstate};
use daybook_types::{TimestampMs, TopicName};
use parking_lot::Mutex;

/// Estimates the memory of a parsed definition.
const DEFINITION_BYTES: usize = 16 * 1024;
const BYTES_PER_TEXT_BYTE: usize = 16;

/// The temporary definitions and rows of one session.
#[derive(Debug, Default)]
pub(crate) struct Temporary {
    pub rows: Mutex<TemporaryRows>,
    pub committed: Mutex<Committed>,
    /// Set when the session first creates a temporary object.
    pub usage: OnceLock<Usage>,
    is_committing: AtomicBool,
}

#[derive(Debug, Default)]
pub(crate) struct Committed {
    /// The temporary definitions, including the schema `pg_temp`.
    pub own: Vec<Arc<CatalogItem>>,
    /// A catalog of the log, and the same with `own`.
    pub merged: Option<(Arc<SqlCatalog>, Arc<SqlCatalog>)>,
}

/// What counts against the limits of the user.
#[derive(Debug)]
pub(crate) struct Usage {
    /// The records in all sessions of the user.
    pub record_bytes: Arc<AtomicUsize>,
    pub row_memory: MemoryReservation,
    pub definition_memory: MemoryReservation,
}

/// The temporary tables of all sessions on this member.
#[derive(Debug, Default)]
pub(crate) struct TemporaryTables {
    bytes_by_user: Mutex<HashMap<String, Weak<AtomicUsize>>>,
    sessions: Mutex<Vec<Weak<Temporary>>>,
}

/// Keeps the rows of a transaction that has ended while its commit runs. Dropping it removes them unless they were committed.
pub(crate) struct Committing(Arc<Temporary>);

impl Temporary {
    /// The definitions of the log with the committed temporary ones. The same value is returned until one changes.
    pub fn add_to(&self, of_log: Arc<SqlCatalog>) -> Arc<SqlCatalog> {
        if !self.is_used() {
            return of_log;
        }

        let mut committed = self.committed.lock();
        if let Some((_, merged)) = committed.merged.as_ref().filter(|(base, _)| Arc::ptr_eq(base, &of_log)) {
            return Arc::clone(merged);
        }
        let merged = Arc::new(of_log.with_temporary(&committed.own));
        committed.merged = Some((of_log, Arc::clone(&merged)));
        merged
    }

    pub fn is_used(&self) -> bool {
        self.usage.get().is_some()
    }

    /// Discards what the open transaction has written to temporary tables. Does nothing during a commit.
    pub fn roll_back(&self) {
        let Some(usage) = self.usage.get().filter(|_| !self.is_committing.load(Ordering::Relaxed)) else { return };

        let mut rows = self.rows.lock();
        rows.roll_back(TemporarySavepoint::default());
        usage.row_memory.resize(rows.memory_bytes());
        usage.definition_memory.resize(memory_of(self.committed.lock().own.iter()));
    }

    /// Makes the rows of the transaction permanent for the session. `changed` comes from [`definitions_after_commit`].
    pub fn commit(&self, changed: Option<Vec<Arc<CatalogItem>>>) {
        let Some(usage) = self.usage.get() else { return };
        let mut rows = self.rows.lock();
        let mut committed = self.committed.lock();
        if let Some(own) = changed {
            usage.definition_memory.resize(memory_of(own.iter()));
            *committed = Committed { own, merged: None };
        }

        let mut topics = BTreeSet::new();
        for table in &committed.own {
            let Some(topic) = table.own_topic() else { continue };
            if on_commit(table) == Some(OnCommit::DeleteRows) {
                rows.truncate(topic).expect("a temporary table has rows");
            }
            topics.insert(topic);
        }
        rows.commit(topics);
        usage.row_memory.resize(rows.memory_bytes());
    }
}

impl Committing {
    pub fn begin(temporary: &Arc<Temporary>) -> Self {
        temporary.is_committing.store(true, Ordering::Relaxed);
        Self(Arc::clone(temporary))
    }
}

impl Drop for Committing {
    fn drop(&mut self) {
        self.0.is_committing.store(false, Ordering::Relaxed);
        self.0.roll_back();
    }
}

impl TemporaryTables {
    /// Discards the temporary rows that can have erased data, in all sessions including idle ones. Blocks.
    pub fn discard_erased(&self, erasures: &Erasures) {
        let sessions = Vec::from_iter(self.sessions.lock().iter().filter_map(Weak::upgrade));
        sessions.iter().for_each(|temporary| temporary.rows.lock().discard_erased(erasures));
    }

    /// Returns the bytes of the records of `user`.
    pub fn add_session(&self, temporary: &Arc<Temporary>, user: &str) -> Arc<AtomicUsize> {
        let mut sessions = self.sessions.lock();
        sessions.retain(|session| session.strong_count() > 0);
        sessions.push(Arc::downgrade(temporary));

        let mut by_user = self.bytes_by_user.lock();
        by_user.retain(|_, bytes| bytes.strong_count() > 0);
        let bytes = by_user.get(user).and_then(Weak::upgrade).unwrap_or_default();
        by_user.insert(user.to_owned(), Arc::downgrade(&bytes));
        bytes
    }
}

/// The temporary definitions that remain when a transaction with these `definitions` commits. `None` if it began its
/// changes before the schema existed, and has created no temporary object.
pub(crate) fn definitions_after_commit(definitions: &SqlCatalog) -> Option<Vec<Arc<CatalogItem>>> {
    definitions.get(TEMPORARY_PREFIX)?;
    let mut after = Arc::new(definitions.clone());
    for table in definitions.temporary().filter(|table| on_commit(table) == Some(OnCommit::Drop)) {
        let drop = DropDefinition { kind: table.kind, name: table.name.clone(), cascade: true };
        after
            .change(&DefinitionChange::Drop(drop), UNCOMMITTED, TimestampMs::NONE)
            .expect("no drop removes a second table");
    }
    Some(after.temporary().cloned().collect())
}

/// The name under which the rows of a new temporary table are kept. Refuses the clauses that need a real topic.
pub(crate) fn temporary_topic(table: &TableDefinition) -> Result<TopicName, SqlError> {
    let has_options =
        table.own_topic.as_ref().is_none_or(|own| own.is_named || own.partitions != 1 || !own.configs.is_empty());
    if has_options || table.format != Format::Json || table.watermark.is_some() {
        return Err(without_topic());
    }
    TopicName::new(&format!("{TEMPORARY_PREFIX}{}", uuid::Uuid::new_v4()))
        .map_err(|error| SqlError::internal(error.to_string()))
}

pub(crate) fn without_topic() -> SqlError {
    SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, "a temporary table does not have a topic")
        .with_hint("omit FROM, WITH, FORMAT and WATERMARK, or create a permanent table")
}

pub(crate) fn schema() -> CreateDefinition {
    CreateDefinition {
        kind: DefinitionKind::Schema,
        name: TEMPORARY_PREFIX.to_owned(),
        text: String::new(),
        uses: vec![],
    }
}

fn on_commit(item: &CatalogItem) -> Option<OnCommit> {
    (item.kind == DefinitionKind::Table).then(|| item.create_table())?.ok()?.on_commit()
}

pub(crate) fn memory_of<'a>(definitions: impl Iterator<Item = &'a Arc<CatalogItem>>) -> usize {
    let of_one = |item: &Arc<CatalogItem>| {
        let properties: usize = item.properties.iter().map(|(key, value)| key.len() + value.len()).sum();
        DEFINITION_BYTES + item.text.len() * BYTES_PER_TEXT_BYTE + properties
    };
    definitions.map(of_one).sum()
}
