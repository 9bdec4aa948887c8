//! The indexes of versions on this member: one for each table with the option `history`.
//!
//! An index is a cache of its topic (`daybook_table::VersionIndex`). The name of its directory has all that would make
//! it invalid: the table, its topic, the decoding of its keys, and the last erasure of the topic. So an index is never
//! changed in place. After an erasure, the table has an index with another name, and [`VersionIndexes::sweep`] removes
//! the old one.
//!
//! A background task keeps the indexes current. A query that needs more does the missing work itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::DefinitionId;
use daybook_handle::{DefinitionKind, ShardClient, is_new_error};
use daybook_kv::TablesOptions;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_table::{IndexedVersions, VersionIndex, VersionReader};
use daybook_text::sqlstate;
use daybook_types::{Lsn, TimestampMs, TopicId};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use crate::types::options::ViewOptions;

/// How far an index is behind while no query needs it.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

/// Clones share the indexes.
#[derive(Clone)]
pub(crate) struct VersionIndexes {
    dir: PathBuf,
    options: TablesOptions,
    shard: ShardClient,
    open: Arc<Mutex<BTreeMap<IndexName, Arc<OpenIndex>>>>,
    /// Each plan of a table gets the same handle, whose reader keeps a decoder.
    handles: Arc<Mutex<BTreeMap<DefinitionId, TableHistory>>>,
}

/// All versions of the rows of one table, as one version of its definition reads them. Clones are cheap.
#[derive(Clone)]
pub struct TableHistory {
    pub reader: Arc<VersionReader>,
    table: DefinitionId,
    key_decoding: u64,
    indexes: Arc<VersionIndexes>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct IndexName {
    table: DefinitionId,
    topic: TopicId,
    key_decoding: u64,
    erased: Lsn,
}

struct OpenIndex {
    index: VersionIndex,
    /// Waiting queries occupy no threads.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl VersionIndexes {
    pub fn new(dir: PathBuf, options: &ViewOptions, shard: ShardClient) -> Self {
        let options = TablesOptions { cache: options.block_cache.clone(), ..TablesOptions::default() };
        Self { dir, options, shard, open: Arc::default(), handles: Arc::default() }
    }

    /// `None` unless `table` has the option `history`.
    pub fn of(&self, table: &CatalogItem) -> Option<TableHistory> {
        let relation = table.keeps_history().then(|| table.relation())?.ok()?;
        let mut handles = self.handles.lock();
        if let Some(known) = handles.get(&table.id).filter(|known| Arc::ptr_eq(known.reader.relation(), relation)) {
            return Some(known.clone());
        }

        let reader = Arc::new(VersionReader::new(relation, &self.shard)?);
        let key_decoding = VersionIndex::key_decoding(reader.table());
        // Without the handles, which would otherwise keep each other alive.
        let indexes = Arc::new(Self { handles: Arc::default(), ..self.clone() });
        let history = TableHistory { reader, table: table.id, key_decoding, indexes };
        handles.insert(table.id, history.clone());
        Some(history)
    }

    /// Removes the indexes that no table has now, for example because they can have erased data. Blocks.
    pub fn sweep(&self, definitions: &SqlCatalog) -> io::Result<()> {
        // No index is added meanwhile, so that its files are not taken for unused ones.
        let mut open = self.open.lock();
        let tables = definitions.of_kind(DefinitionKind::Table);
        let wanted = BTreeSet::from_iter(tables.filter_map(|table| self.of(table)?.name()));
        open.extract_if(.., |name, _| !wanted.contains(name)).for_each(|(_, unused)| unused.index.close());
        self.handles.lock().retain(|table, _| wanted.iter().any(|name| name.table == *table));

        let directories = Vec::from_iter(wanted.iter().map(|name| self.dir_of(name)));
        let entries = match std::fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let path = entry?.path();
            if !directories.contains(&path) {
                std::fs::remove_dir_all(path)?;
            }
        }
        Ok(())
    }

    /// Whether it has an open index, which a later [`Self::sweep`] may have to remove.
    pub fn is_in_use(&self) -> bool {
        !self.handles.lock().is_empty()
    }

    fn dir_of(&self, IndexName { table, topic, key_decoding, erased }: &IndexName) -> PathBuf {
        self.dir.join(format!("{table}-{}-{key_decoding:016x}-{erased}", topic.0.simple()))
    }
}

impl TableHistory {
    /// Waits until the index has all versions up to `lsn`, which must be applied.
    pub async fn reach(&self, lsn: Lsn) -> Result<Arc<IndexedVersions>, SqlError> {
        self.work_until(|index| index.reached(lsn)).await
    }

    /// The versions up to `lsn`, if that needs no wait.
    pub fn reached(&self, lsn: Lsn) -> Option<Arc<IndexedVersions>> {
        self.index()?.index.reached(lsn)
    }

    /// The LSN of the table's last change up to `time`. `None` if its history begins later.
    pub async fn last_change_until(&self, time: TimestampMs) -> Result<Option<Lsn>, SqlError> {
        let applied = self.indexes.shard.applied();
        let passed = |index: &VersionIndex| index.published().filter(|versions| versions.has_passed(time));
        self.work_until(|index| passed(index).or_else(|| index.reached(applied))).await?.last_change_until(time)
    }

    /// Does one slice of the work in the background. Returns whether more is waiting.
    pub(crate) async fn maintain(&self) -> bool {
        let applied = self.indexes.shard.applied();
        let is_current = |open: &Arc<OpenIndex>| open.index.reached(applied).is_some() && !open.index.is_damaged();
        let Some(open) = self.index().filter(|open| !is_current(open)) else { return false };

        let worked = self.work(open).await;
        let table = &self.reader.table().name;
        if let Some(error) = worked.as_ref().err().filter(|error| is_new_error(&format!("{table}: {error}"))) {
            tracing::warn!(table, %error, "cannot index the versions of a table");
        }
        worked.is_ok_and(|is_at_end| !is_at_end)
    }

    async fn work_until(
        &self,
        found: impl Fn(&VersionIndex) -> Option<Arc<IndexedVersions>>,
    ) -> Result<Arc<IndexedVersions>, SqlError> {
        loop {
            let open = self.index().ok_or_else(|| {
                let message = format!("table \"{}\" has no history yet", self.reader.table().name);
                SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_hint("COMMIT the option history first, and check that the table's topic exists")
            })?;
            if let Some(versions) = found(&open.index) {
                return Ok(versions);
            }
            self.work(open).await?;
        }
    }

    async fn work(&self, open: Arc<OpenIndex>) -> Result<bool, SqlError> {
        let turn = Arc::clone(&open.turn).lock_owned().await;
        let reader = Arc::clone(&self.reader);
        let work = move || {
            let _turn = turn;
            open.index.work(reader.table())
        };
        spawn_blocking(work).await.map_err(|error| SqlError::internal(error.to_string()))?
    }

    fn index(&self) -> Option<Arc<OpenIndex>> {
        let VersionIndexes { options, shard, open, .. } = &*self.indexes;
        let mut open = open.lock();
        let name = self.name()?;
        let new = || {
            let index = VersionIndex::new(self.indexes.dir_of(&name), options.clone(), shard.clone(), name.topic);
            Arc::new(OpenIndex { index, turn: Arc::default() })
        };
        Some(Arc::clone(open.entry(name).or_insert_with(new)))
    }

    /// `None` while the log does not keep the history of the topic.
    fn name(&self) -> Option<IndexName> {
        let shard = &self.indexes.shard;
        let topic = shard.catalog().topic(&self.reader.table().topic).filter(|topic| topic.settings.keeps_history)?.id;
        let erased = shard.erasures().last_of(topic);
        Some(IndexName { table: self.table, topic, key_decoding: self.key_decoding, erased })
    }
}

impl std::fmt::Debug for TableHistory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TableHistory").field("table", &self.table).finish_non_exhaustive()
    }
}
