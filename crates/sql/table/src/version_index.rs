//! The index of all versions of a table's rows, for a table with the option `history`.
//!
//! # The problem
//!
//! The topic of such a table keeps every record, so it has every version. But the versions of one key are spread over
//! the whole topic, and a record does not say when it was committed.
//!
//! # How it works
//!
//! The index has a copy of each record, under the identity of its key and the LSN of its commit. That LSN and its time
//! come from the *steps* that the log keeps for the topic. The row of a key at an LSN is then the last entry before one
//! place in the index, and its versions are adjacent entries.
//!
//! The index stores records and not rows, and each read decodes them with the reader's columns. So a migration leaves it
//! valid, unless it changes the primary key. It is only a cache of the log: each member builds its own, no backup has
//! it, and an erasure deletes it.
//!
//! - `entry`: what is stored. `origins`: what a record says about its commit.
//! - `writer`: following the steps of the topic.
//! - `fold`: turning the entries of each key into versions.
//!
//! Invariant: entries are only added, and a reader sees none after its LSN. So readers need no snapshot.

mod entry;
mod fold;
mod origins;
mod writer;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use daybook_handle::ShardClient;
use daybook_kv::{KvTable, TablesOptions};
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Lsn, TimestampMs, TopicId};
use parking_lot::{Mutex, RwLock};

use self::entry::{Entry, Truncations, key_before, time_key};
use self::fold::Fold;
pub use self::fold::versions_schema;
use self::writer::{Progress, Writer};
use crate::decode::Decoder;
use crate::{PrimaryKeyFormat, Relation, TableDefinition};

/// How long one call of [`VersionIndex::work`] takes, apart from its last chunk of records.
const WORK_SLICE: Duration = Duration::from_millis(200);

/// Batches that block while they are read.
pub type VersionBatches = Box<dyn Iterator<Item = Result<RecordBatch, SqlError>> + Send>;

/// The index of one table on this member.
pub struct VersionIndex {
    dir: PathBuf,
    options: TablesOptions,
    shard: ShardClient,
    topic: TopicId,
    writer: Mutex<WriterState>,
    published: RwLock<Option<Arc<IndexedVersions>>>,
}

enum WriterState {
    NotOpen,
    Open(Box<Writer>),
    Closed,
}

/// The versions that an index has up to one LSN.
pub struct IndexedVersions {
    progress: Progress,
    /// No step up to this LSN is missing.
    lsn: Lsn,
    entries: KvTable,
    times: KvTable,
    truncations: Arc<Truncations>,
    topic: TopicId,
}

/// Decodes the entries of an index with one version of the table's definition.
#[derive(Debug)]
pub struct VersionReader {
    relation: Arc<Relation>,
    primary_key: PrimaryKeyFormat,
    shard: ShardClient,
    /// Creating a decoder takes longer than a lookup.
    idle_decoder: Mutex<Option<Decoder>>,
}

/// What a query asks of an index.
pub struct VersionRequest<'a> {
    pub reader: &'a Arc<VersionReader>,
    pub at: Lsn,
    /// One array for each column of the primary key. Other rows can be returned too, see
    /// [`IndexedVersions::finds_keys`].
    pub keys: Option<&'a [ArrayRef]>,
    /// The read fails if one of these columns has a value that does not fit. `None` stands for all.
    pub columns: Option<&'a [usize]>,
}

impl VersionIndex {
    /// Nothing is opened until [`Self::work`]. `dir` must belong to one topic, and to one [`Self::key_decoding`].
    pub fn new(dir: PathBuf, options: TablesOptions, shard: ShardClient, topic: TopicId) -> Self {
        Self { dir, options, shard, topic, writer: Mutex::new(WriterState::NotOpen), published: RwLock::default() }
    }

    /// A hash of all that decides which records of `table` are in its index, and under which keys.
    pub fn key_decoding(table: &TableDefinition) -> u64 {
        let columns = table.primary_key.iter().map(|at| &table.columns[*at]);
        let key =
            Vec::from_iter(columns.map(|column| (&column.data_type, column.pg_type, &column.origin, column.unit)));
        let watermark = table.watermark.map(|watermark| (table.columns[watermark.column].id, watermark.delay_us));
        let parts = (key, &table.key_format, table.envelope, watermark);
        xxhash_rust::xxh3::xxh3_64(format!("{parts:?}").as_bytes())
    }

    /// The versions, if the index has all up to `lsn`, which must be applied.
    pub fn reached(&self, lsn: Lsn) -> Option<Arc<IndexedVersions>> {
        let published = self.published()?;
        (published.lsn >= lsn || !self.shard.may_have_changed(self.topic, published.lsn)).then_some(published)
    }

    /// The versions that the index has now.
    pub fn published(&self) -> Option<Arc<IndexedVersions>> {
        self.published.read().clone()
    }

    /// Adds some of the missing records. Returns whether the index has reached the end of the log. Blocks.
    pub fn work(&self, table: &TableDefinition) -> Result<bool, SqlError> {
        let mut state = self.writer.lock();
        let writer = match std::mem::replace(&mut *state, WriterState::NotOpen) {
            WriterState::Open(writer) if !writer.is_damaged() => Ok(writer),
            WriterState::Closed => {
                *state = WriterState::Closed;
                return Ok(false);
            }
            _ => {
                *self.published.write() = None;
                Writer::open(&self.dir, &self.options, table, &self.shard, self.topic).map(Box::new)
            }
        };

        // After an error, the next call continues from what is stored.
        let worked = writer.and_then(|mut writer| Ok((writer.work(Instant::now() + WORK_SLICE)?, writer)));
        let (is_at_end, writer) = worked.inspect_err(|_| *self.published.write() = None)?;
        *self.published.write() = writer.published().map(Arc::new);
        if !writer.is_outdated() {
            *state = WriterState::Open(writer);
        }
        Ok(is_at_end)
    }

    /// Whether a read has found damaged files. [`Self::work`] then builds the index again.
    pub fn is_damaged(&self) -> bool {
        self.writer.try_lock().is_some_and(|state| matches!(&*state, WriterState::Open(writer) if writer.is_damaged()))
    }

    /// Waits for the running [`Self::work`], and ends all later writes, so that the directory can be removed.
    pub fn close(&self) {
        *self.writer.lock() = WriterState::Closed;
        *self.published.write() = None;
    }
}

impl IndexedVersions {
    /// The LSN at which the history begins.
    pub fn start(&self) -> Lsn {
        self.progress.start
    }

    /// Whether no later step can have this time, or an earlier one.
    pub fn has_passed(&self, time: TimestampMs) -> bool {
        self.progress.last.as_ref().is_some_and(|last| last.clock > time)
    }

    /// False if the key of some record is not the primary key of its row. A read then ignores the keys of its request.
    pub fn finds_keys(&self) -> bool {
        !self.progress.has_stray_keys
    }

    /// The LSN of the last step up to `time`. `None` if the history begins later.
    pub fn last_change_until(&self, time: TimestampMs) -> Result<Option<Lsn>, SqlError> {
        let last = self.times.range(&[], &time_key(time, Lsn(u64::MAX))).next_back().transpose().map_err(unreadable)?;
        Ok(last.and_then(|(key, _)| Some(Lsn(u64::from_be_bytes(*key.last_chunk()?)))))
    }

    /// The rows at the LSN of `request`, which must not be before [`Self::start`]. Blocks.
    pub fn rows(&self, request: &VersionRequest<'_>) -> Result<VersionBatches, SqlError> {
        if let Some(identities) = self.identities(request)? {
            let mut entries = Vec::new();
            for identity in &identities {
                self.add_last_entries(identity, request.at, &mut entries)?;
            }
            // This fails if a record omits a value, which an earlier one then has.
            let found = Fold::rows(self, request, Box::new(entries.into_iter().map(Ok))).collect::<Result<Vec<_>, _>>();
            if let Ok(found) = found {
                return Ok(Box::new(found.into_iter().map(Ok)));
            }
        }
        Ok(Box::new(Fold::rows(self, request, self.all_entries(request)?)))
    }

    /// The versions that have begun up to the LSN of `request`, with the columns of [`versions_schema`].
    pub fn versions(&self, request: &VersionRequest<'_>) -> Result<VersionBatches, SqlError> {
        Ok(Box::new(Fold::versions(self, request, self.all_entries(request)?)))
    }

    fn identities(&self, request: &VersionRequest<'_>) -> Result<Option<Vec<Vec<u8>>>, SqlError> {
        let Some(keys) = request.keys.filter(|_| self.finds_keys()) else { return Ok(None) };
        let encoded = request.reader.primary_key.encode(keys).map_err(unreadable)?;
        let mut identities = Vec::from_iter(encoded.iter().map(|key| key.data().to_vec()));
        identities.sort_unstable();
        identities.dedup();
        Ok(Some(identities))
    }

    /// Adds the last entry of a key, and those that can outrank it: a record counts from when it was sent, and a
    /// transaction can commit it after later ones.
    fn add_last_entries(&self, identity: &[u8], at: Lsn, entries: &mut Vec<Entry>) -> Result<(), SqlError> {
        let first = entries.len();
        let mut earliest_sent = None;
        for stored in self.entries.range(&key_before(identity, Lsn(0)), &key_before(identity, at.next())).rev() {
            let entry = Entry::decode(stored.map_err(unreadable)?)?;
            if earliest_sent.is_some_and(|sent| entry.lsn < sent) {
                break;
            }
            earliest_sent = Some(entry.sent.min(earliest_sent.unwrap_or(entry.sent)));
            entries.push(entry);
        }
        entries[first..].reverse();
        Ok(())
    }

    fn all_entries(&self, request: &VersionRequest<'_>) -> Result<fold::Entries, SqlError> {
        let at = request.at;
        let table = self.entries.clone();
        let stored: Box<dyn Iterator<Item = _> + Send> = match self.identities(request)? {
            None => Box::new(table.scan(&[])),
            Some(identities) => Box::new(identities.into_iter().flat_map(move |identity| {
                table.range(&key_before(&identity, Lsn(0)), &key_before(&identity, at.next()))
            })),
        };
        let entries = stored.map(|stored| Entry::decode(stored.map_err(unreadable)?));
        Ok(Box::new(entries.filter(move |entry| !entry.as_ref().is_ok_and(|entry| entry.lsn > at))))
    }
}

impl VersionReader {
    /// `None` unless `relation` is a table with a primary key.
    pub fn new(relation: &Arc<Relation>, shard: &ShardClient) -> Option<Self> {
        let table = relation.definition().filter(|table| table.key_columns().is_some())?;
        let primary_key = PrimaryKeyFormat::of_table(table).ok()?;
        Some(Self { relation: Arc::clone(relation), primary_key, shard: shard.clone(), idle_decoder: Mutex::default() })
    }

    pub fn relation(&self) -> &Arc<Relation> {
        &self.relation
    }

    pub fn table(&self) -> &TableDefinition {
        self.relation.definition().expect("a reader belongs to a table")
    }
}

fn unreadable(cause: impl std::fmt::Display) -> SqlError {
    SqlError::new(sqlstate::IO_ERROR, format!("cannot use the index of versions: {cause}"))
}
