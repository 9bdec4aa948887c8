//! The temporary tables and views of a session (decision 174).
//!
//! They are definitions in the schema `pg_temp`, which the session adds to those of the log. Statements treat them like
//! all others, but a draft omits their changes from the command that it proposes.
//!
//! Invariant: the definitions and the rows change together, and only after the log has accepted the rest of the transaction.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use daybook_catalog::Topic;
use daybook_command::{CreateDefinition, DefinitionChange, DefinitionKind, DropDefinition};
use daybook_query::to_sql_error;
use daybook_relation::{Format, OnCommit, TableDefinition};
use daybook_shards::{Definition, Erasures, ShardClient};
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_text::{TEMPORARY_PREFIX, is_temporary, sqlstate};
use daybook_types::{TimestampMs, TopicId, TopicName};
use daybook_write::{ROW_BYTES_MAX, TemporaryRows, TemporarySavepoint, Writes, in_background};
use parking_lot::Mutex;

use crate::define_error::refusal;
use crate::execute::done;
use crate::execute::pending::Change;
use crate::read_at::ReadAt;
use crate::session::Session;
use crate::statement::Kind;
use crate::{Answer, SqlError, Statement, TransactionState};

/// Estimates the memory of a parsed definition.
const DEFINITION_BYTES: usize = 16 * 1024;
const BYTES_PER_TEXT_BYTE: usize = 16;

/// What one session has.
#[derive(Debug, Default)]
pub(crate) struct Temporary {
    pub rows: Mutex<TemporaryRows>,
    committed: Mutex<Committed>,
    /// Set when the session first creates a temporary object.
    usage: OnceLock<Usage>,
    is_committing: AtomicBool,
}

#[derive(Debug, Default)]
struct Committed {
    /// Including the schema.
    own: Vec<Arc<CatalogItem>>,
    /// A catalog of the log, and the same with `own`.
    merged: Option<(Arc<SqlCatalog>, Arc<SqlCatalog>)>,
}

/// What counts against the limits of the user.
#[derive(Debug)]
struct Usage {
    /// The records in all sessions of the user.
    record_bytes: Arc<AtomicUsize>,
    row_memory: MemoryReservation,
    definition_memory: MemoryReservation,
}

/// The temporary tables of all sessions on this member.
#[derive(Debug, Default)]
pub(crate) struct TemporaryTables {
    bytes_by_user: Mutex<HashMap<String, Weak<AtomicUsize>>>,
    sessions: Mutex<Vec<Weak<ReadAt>>>,
}

/// Keeps the rows of a transaction that has ended while its commit runs. Dropping it removes them unless they were committed.
pub(crate) struct Committing(Arc<ReadAt>);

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

impl ReadAt {
    /// Reads the records of `table` that are not in the log.
    pub fn read_writes<T>(
        &self,
        shard: &ShardClient,
        table: &TableDefinition,
        read: impl FnOnce(&Writes) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        if is_temporary(&table.name) {
            return read(self.temporary.rows.lock().get(&table.topic, &shard.erasures())?);
        }
        match &*self.writes.lock() {
            Some(writes) => read(writes),
            None => read(&Writes::new(Default::default())),
        }
    }
}

impl Statement {
    /// The statement must be resolved.
    pub(crate) fn creates_temporary(&self) -> bool {
        match &*self.kind {
            Kind::CreateTable(table) => is_temporary(&table.name),
            Kind::CreateView(view) => is_temporary(&view.name),
            _ => false,
        }
    }
}

impl Committing {
    pub fn begin(at: &Arc<ReadAt>) -> Self {
        at.temporary.is_committing.store(true, Ordering::Relaxed);
        Self(Arc::clone(at))
    }
}

impl Drop for Committing {
    fn drop(&mut self) {
        self.0.temporary.is_committing.store(false, Ordering::Relaxed);
        self.0.temporary.roll_back();
    }
}

impl TemporaryTables {
    /// Discards the temporary rows that can have erased data, in all sessions including idle ones. Blocks.
    pub fn discard_erased(&self, erasures: &Erasures) {
        let sessions = Vec::from_iter(self.sessions.lock().iter().filter_map(Weak::upgrade));
        sessions.iter().for_each(|at| at.temporary.rows.lock().discard_erased(erasures));
    }

    /// Returns the bytes of the records of `user`.
    fn add_session(&self, at: &Arc<ReadAt>, user: &str) -> Arc<AtomicUsize> {
        let mut sessions = self.sessions.lock();
        sessions.retain(|session| session.strong_count() > 0);
        sessions.push(Arc::downgrade(at));

        let mut by_user = self.bytes_by_user.lock();
        by_user.retain(|_, bytes| bytes.strong_count() > 0);
        let bytes = by_user.get(user).and_then(Weak::upgrade).unwrap_or_default();
        by_user.insert(user.to_owned(), Arc::downgrade(&bytes));
        bytes
    }
}

impl Session {
    pub(crate) fn has_temporary_schema(&self) -> bool {
        self.definitions().get(TEMPORARY_PREFIX).is_some()
    }

    /// The schema `pg_temp` remains until the session ends, even after a rollback.
    pub(crate) async fn create_temporary_schema(&mut self) -> Result<(), SqlError> {
        let CreateDefinition { kind, name, text, .. } = schema();
        let item = CatalogItem::new(Definition::new(kind, name, text, UNCOMMITTED));
        *self.at.temporary.committed.lock() = Committed { own: vec![Arc::new(item)], merged: None };
        self.temporary_usage();

        // The draft of the open transaction began without the schema.
        if !self.transaction.pending.is_empty() {
            self.change(Change::Create(schema())).await?.map_err(|error| refusal(&error))?;
        }
        Ok(())
    }

    /// Changes the records of `table` that are not in the log.
    pub(crate) fn change_writes<T>(
        &self,
        table: &TableDefinition,
        change: impl FnOnce(&mut Writes) -> T,
    ) -> Result<T, SqlError> {
        if !is_temporary(&table.name) {
            return Ok(self.with_writes(change));
        }
        let changed = change(self.at.temporary.rows.lock().get_mut(&table.topic)?);
        self.check_temporary_rows().map(|()| changed)
    }

    /// Gives a new temporary table its empty list of rows.
    pub(crate) fn create_temporary_rows(&self, table: &TableDefinition, topic: TopicName) {
        let configs = [("max.message.bytes".to_owned(), ROW_BYTES_MAX.to_string())].into();
        let topic = Topic::new(TopicId(uuid::Uuid::new_v4()), topic, 1, configs);

        let directory = self.shared.options.temporary_directory.clone();
        let record_bytes = Arc::clone(&self.temporary_usage().record_bytes);
        self.at.temporary.rows.lock().create(topic, table.replaces_by_key(), directory, record_bytes);
    }

    /// Call it before a statement writes to the temporary `table`.
    pub(crate) async fn prepare_temporary_write(&mut self, table: &TableDefinition) -> Result<(), SqlError> {
        self.at.read_writes(&self.shared.shard, table, |_| Ok(()))?;

        let at = Arc::clone(&self.at);
        let is_full = self.exceeds_temporary_bytes();
        let has_garbage = at.temporary.rows.lock().has_garbage(is_full);
        if has_garbage {
            in_background(move || at.temporary.rows.lock().remove_garbage(is_full)).await?;
        }
        Ok(())
    }

    fn check_temporary_rows(&self) -> Result<(), SqlError> {
        if self.exceeds_temporary_bytes() {
            let user = self.privileges.identity.name();
            let max = self.shared.options.temporary_bytes_per_user_max;
            let message = format!("the temporary tables of user \"{user}\" would have more than {max} bytes");
            return Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message).with_hint(
                "drop temporary tables, or ask an administrator to raise sql.temporary_bytes_per_user_max",
            ));
        }

        let bytes = self.at.temporary.rows.lock().memory_bytes();
        self.temporary_usage().row_memory.try_resize(bytes).map_err(to_sql_error)
    }

    /// Call it before `definitions` become those of the transaction.
    pub(crate) fn check_temporary_definitions(&self, definitions: &SqlCatalog) -> Result<(), SqlError> {
        let Some(usage) = self.at.temporary.usage.get() else { return Ok(()) };
        usage.definition_memory.try_resize(memory_of(definitions.temporary())).map_err(to_sql_error)
    }

    /// `DISCARD TEMP`. Inside a transaction, a rollback undoes it.
    pub(crate) async fn discard_temporary(&mut self) -> Result<Answer, SqlError> {
        if self.transaction.state == TransactionState::Idle {
            self.remove_temporary();
        } else if self.definitions().temporary().nth(1).is_some() {
            let drop =
                DropDefinition { kind: DefinitionKind::Schema, name: TEMPORARY_PREFIX.to_owned(), cascade: true };
            for change in [Change::Drop(drop), Change::Create(schema())] {
                self.change(change).await?.map_err(|error| refusal(&error))?;
            }
        }
        Ok(done("DISCARD TEMP"))
    }

    /// The session must not be in a transaction.
    pub(crate) fn remove_temporary(&self) {
        let mut own = self.at.temporary.committed.lock().own.clone();
        own.retain(|each| each.kind == DefinitionKind::Schema);
        self.at.temporary.commit(Some(own));
    }

    fn exceeds_temporary_bytes(&self) -> bool {
        self.temporary_usage().record_bytes.load(Ordering::Relaxed) > self.shared.options.temporary_bytes_per_user_max
            && !self.privileges.identity.is_administrator()
    }

    fn temporary_usage(&self) -> &Usage {
        self.at.temporary.usage.get_or_init(|| {
            let runtime = self.shared.runtime_of(&self.privileges.identity);
            let reservation = || MemoryConsumer::new("a temporary table").register(&runtime.memory_pool);
            let record_bytes = self.shared.temporary_tables.add_session(&self.at, self.privileges.identity.name());
            Usage { record_bytes, row_memory: reservation(), definition_memory: reservation() }
        })
    }
}

/// The temporary definitions that remain when a transaction with these `definitions` commits. `None` if it began its
/// changes before the schema existed, and has created no temporary object.
pub(crate) fn definitions_after_commit(definitions: &SqlCatalog) -> Option<Vec<Arc<CatalogItem>>> {
    definitions.get(TEMPORARY_PREFIX)?;
    let mut after = definitions.clone();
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

fn schema() -> CreateDefinition {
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

fn memory_of<'a>(definitions: impl Iterator<Item = &'a Arc<CatalogItem>>) -> usize {
    let of_one = |item: &Arc<CatalogItem>| {
        let properties: usize = item.properties.iter().map(|(key, value)| key.len() + value.len()).sum();
        DEFINITION_BYTES + item.text.len() * BYTES_PER_TEXT_BYTE + properties
    };
    definitions.map(of_one).sum()
}
