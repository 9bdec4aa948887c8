//! [`ReadAt`]: the state that a session shares with the scans and functions inside its plans.
//!
//! Plans are cached and run many times, so they cannot contain the position at which they read. Instead, each scan has
//! a reference to the session's `ReadAt`. Before a statement runs, `read.rs` stores the position there, and all scans
//! use it. They also find the uncommitted writes of the transaction there.
//!
//! Information flows back in the same way: scans report the records that they have omitted and the indexes that they
//! have used, and functions such as `set_config` record their calls.
//!
//! The position is a *cut*: an LSN, with the end offsets that the partitions had then.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use daybook_handle::{Cut, ShardClient};
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_table::column_cache::SearchIndex;
use daybook_table::write::Writes;
use daybook_table::{Relation, ScanReport, TableDefinition};
use daybook_text::is_temporary;
use daybook_types::{Lsn, TimestampMs};
use daybook_view::{IndexKey, ViewHandle};
use parking_lot::Mutex;

use crate::context::advisory_locks::LockCall;
use crate::context::engine_context::EngineContext;
use crate::context::notices::Notices;
use crate::context::settings::Settings;
use crate::context::temporary::Temporary;
use crate::context::written_rows::WrittenRows;

/// The position of the running statement, and other state that its scans share. A session runs one statement at a time,
/// and sets the position before it builds the physical plan.
#[derive(Debug, Default)]
pub(crate) struct ReadAt {
    position: Mutex<Option<(Cut, ReadRules)>>,
    reports: Mutex<Reports>,
    /// The relations whose scans were planned since the position was set.
    pub scanned: Mutex<Vec<Arc<Relation>>>,
    pub notices: Notices,
    /// Set during EXPLAIN: how those scans have read their relations.
    pub explanation: Mutex<Option<Vec<String>>>,
    /// The settings with which the last plan was made. The functions of a session outlive a change of some of them.
    pub settings: Mutex<Option<Arc<Settings>>>,
    /// If the statement has stopped waiting for its position: the relations that it waited for, and for how long.
    pub awaited: Mutex<Option<(Vec<ViewHandle>, Duration)>>,
    /// The rows that the open transaction has written.
    pub writes: Mutex<Option<Writes>>,
    pub temporary: Arc<Temporary>,
    pub sequences: Mutex<crate::context::sequences::SessionSequences>,
    /// The rows that the running write makes readable for its own queries. `None` outside a write.
    pub written: Mutex<Option<WrittenRows>>,
    /// Whether functions must have no effect outside the session. It is never reset.
    pub only_reads: AtomicBool,
    /// All definitions, if the open transaction has changed any.
    pub uncommitted: Mutex<Option<Arc<SqlCatalog>>>,
    /// Set during a query that may call `set_config`, which adds to it.
    pub setting_changes: Mutex<Option<Vec<SettingChange>>>,
    /// Set during a query that may call the functions for advisory locks, which add to it.
    pub lock_calls: Mutex<Option<Vec<LockCall>>>,
    pub cursors: Mutex<Vec<Arc<Declaration>>>,
    pub files: daybook_files::StatementFiles,
}

/// How the scans of a statement treat its cut. By default they read exactly there, and see the writes of the transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadRules {
    /// Whether the query has AS OF, and so does not see the writes of its transaction.
    pub is_as_of: bool,
    /// Whether the query or its transaction has AS OF.
    pub is_past: bool,
    /// The setting `daybook.partial_history`, which accepts a result although the log no longer has all of its input.
    pub allows_partial_history: bool,
    /// Whether the statement tries a later position if a table can no longer be read at this one.
    pub may_choose_again: bool,
    /// Whether the statement is planned again if a migration has replaced the stored rows of a table that it reads.
    pub may_plan_again: bool,
}

/// A row of `pg_cursors`.
#[derive(Debug)]
pub(crate) struct Declaration {
    pub name: String,
    pub text: String,
    pub hold: bool,
    pub created_ms: i64,
}

/// The arguments of one call of `set_config`.
#[derive(Debug)]
pub(crate) struct SettingChange {
    pub name: String,
    /// `None` restores the initial value.
    pub value: Option<String>,
    pub is_local: bool,
}

impl ReadAt {
    pub fn definitions(&self, shared: &EngineContext) -> Arc<SqlCatalog> {
        self.uncommitted.lock().clone().unwrap_or_else(|| self.temporary.add_to(shared.definitions()))
    }

    pub fn set(&self, cut: Cut, rules: ReadRules) {
        *self.position.lock() = Some((cut, rules));
        self.reports.lock().clear();
        self.scanned.lock().clear();
        self.clear_explanation();
    }

    /// Records for EXPLAIN which index a scan has used. Without `index`, the scan has used the whole key of the
    /// relation.
    pub fn note_index(&self, relation: &ViewHandle, index: Option<&IndexKey>) {
        self.note_read(|| {
            let schema = relation.schema();
            let key = relation.key().unwrap_or_default();
            match index.filter(|index| !index.has_columns(&key)) {
                Some(index) => format!("Index scan on {} ({})", relation.name(), index.list()),
                None => {
                    let names = Vec::from_iter(key.iter().map(|column| schema.field(*column).name().as_str()));
                    format!("Key scan on {} ({})", relation.name(), names.join(", "))
                }
            }
        });
    }

    pub fn note_search(&self, relation: &ViewHandle, index: &SearchIndex) {
        self.note_read(|| format!("Search index on {} ({})", relation.name(), index.column_names().join(", ")));
    }

    /// Adds a line to the output of EXPLAIN, if that is running.
    pub fn note_read(&self, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut *self.explanation.lock() {
            let line = line();
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
    }

    pub fn clear_explanation(&self) {
        self.explanation.lock().iter_mut().for_each(Vec::clear);
    }

    /// The report that the statement's scans of `relation` share.
    pub fn report(&self, relation: &Arc<Relation>) -> Arc<ScanReport> {
        self.scanned.lock().push(Arc::clone(relation));
        self.stored_report(relation)
    }

    /// Like [`Self::report`], for a scan of stored rows, which does not need the records of the log.
    pub fn stored_report(&self, relation: &Relation) -> Arc<ScanReport> {
        Arc::clone(self.reports.lock().entry(relation.to_string()).or_default())
    }

    /// The reports of the scans that were planned since the position was set.
    pub fn take_reports(&self) -> Reports {
        std::mem::take(&mut self.reports.lock())
    }

    /// The cut at which the statement reads tables.
    pub fn cut(&self) -> Cut {
        self.position.lock().as_ref().map_or_else(Cut::empty, |(cut, _)| cut.clone())
    }

    pub fn rules(&self) -> ReadRules {
        self.position.lock().as_ref().map(|(_, rules)| *rules).unwrap_or_default()
    }

    /// Whether a statement that writes is running, or the open transaction has written.
    pub fn is_writing(&self) -> bool {
        let has_written = self.writes.lock().is_some();
        has_written || self.written.lock().is_some()
    }

    pub fn lsn(&self) -> Lsn {
        self.position.lock().as_ref().map_or(Lsn(0), |(cut, _)| cut.lsn)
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

/// Whether `cut` has only an LSN, so that no records can be read at it.
pub(crate) fn lacks_offsets(cut: &Cut) -> bool {
    cut.lsn > Lsn(0) && cut.time == TimestampMs::NONE && cut.partitions().next().is_none()
}

/// The reports of a statement's scans, by the name of the relation in messages.
pub(crate) type Reports = BTreeMap<String, Arc<ScanReport>>;
