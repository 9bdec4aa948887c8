//! Keeps the current row of each key of a table, given the changes that the records of its topic make.
//!
//! A record only says "this key now has this row". To retract the previous row, that row must be stored. Changes also
//! do not arrive in the order in which they count: a transaction can commit after later records, and one key can be in
//! several partitions, which are read one after another.
//!
//! So each key has its last change in each partition. Within a partition, the higher offset wins. Between partitions,
//! the higher LSN wins, and then the later timestamp. A deletion is remembered until no earlier change of its key can
//! arrive. Stored tables and views both use this one implementation, so they always agree on the row.
//!
//! A row is any sequence of bytes here. A table stores the records of the row there, and a view its encoded columns.
//!
//! Besides setting or deleting one key, a `KeyedChange` has two special forms. With `clears`, it is a *truncation*,
//! which deletes the rows of its partition whose keys begin with its `key`. With `is_copy`, the table has no key: `key`
//! identifies all equal rows, and the change adds or removes one of them.
//!
//! The *LSN* of a change is the number of the log entry that has its record. A `LastRow` (in `state/keyed.rs`) has the
//! *versions* of one key, one for each partition, and a version that loses is *outranked* or *superseded*. A `Cache`
//! keeps entries in memory over a table on disk. `Deletions` lists the remembered deletions of each partition by their
//! offsets.

use daybook_kv::{Tables, TablesBatch};

use crate::state::{Cache, Deletions, LastRow, OperatorState, RowVersion, Size, Sorted};
use crate::{DataflowError, KeyedChange};

/// The names of its tables, unless it belongs to a dataflow.
const ROWS: &str = "last records";
const DELETIONS: &str = "last deletions";

/// Keeps the last row of each key, either as a cache over stored state or only in memory.
pub struct LastRows {
    last: Cache<LastRow>,
    deletions: Deletions,
    /// How the number of rows that lose against another partition has changed since it was last taken.
    superseded: i64,
}

/// Makes the rows of changes, and receives their effects.
pub trait RowChanges {
    /// The row that `change` sets. `index` is its field `row`, and `previous` is the row of its key in its partition.
    fn row(&mut self, change: &KeyedChange, index: usize, previous: Option<&[u8]>) -> Result<Box<[u8]>, DataflowError>;

    /// `change` has replaced the row of `key`. The two rows differ.
    fn replaced(&mut self, change: &KeyedChange, key: &[u8], before: Option<Box<[u8]>>, after: Option<&[u8]>);
}

/// The keys at one moment, including those whose deletion is remembered.
pub type Keys = Box<dyn Iterator<Item = Result<Box<[u8]>, DataflowError>> + Send>;

impl LastRows {
    /// Opens the state in `tables`, or in memory if there are none. `is_empty` says that nothing was committed to them
    /// yet.
    pub fn open(tables: Option<&Tables>, is_empty: bool) -> Result<Self, DataflowError> {
        let table = |name| tables.map(|tables| tables.table(name)).transpose().map_err(DataflowError::State);
        let deletions = Deletions(Sorted::new(Cache::new(table(DELETIONS)?, is_empty)));
        Ok(Self::new(Cache::new(table(ROWS)?, is_empty), deletions))
    }

    pub(crate) fn new(last: Cache<LastRow>, deletions: Deletions) -> Self {
        Self { last, deletions, superseded: 0 }
    }

    /// Loads the keys of the changes that are applied next. This is optional, and faster if the keys follow each other.
    pub fn load_keys<'c>(&mut self, changes: impl Iterator<Item = &'c KeyedChange>) -> Result<(), DataflowError> {
        Ok(self.last.load_keys(changes.filter(|change| !change.is_copy).map(|change| &change.key[..]))?)
    }

    /// Applies a change of one key. Returns whether another partition determines the row, and has other bytes.
    pub fn apply(&mut self, change: &KeyedChange, rows: &mut dyn RowChanges) -> Result<bool, DataflowError> {
        assert!(!change.clears, "a truncation is applied key by key");
        if !change.is_copy {
            return self.set(change, &change.key, rows);
        }

        // Equal rows are interchangeable, so only their number matters, and neither their offsets nor their partitions.
        let Some(key) = self.key_of_copy(change)? else { return Ok(false) };
        let KeyedChange { partition, offset, lsn, time_ms, .. } = *change;
        let row = change.row.map(|index| rows.row(change, index, None)).transpose()?;
        self.last.update(&key, |last| {
            let before = std::mem::take(last).row().map(Box::from);
            if row.is_some() {
                last.set(RowVersion { partition, offset, lsn, time_ms, row });
            }
            rows.replaced(change, &key, before, last.row());
        })?;
        Ok(false)
    }

    /// Applies a truncation to one of [`Self::keys`].
    pub fn clear(&mut self, change: &KeyedChange, key: &[u8], rows: &mut dyn RowChanges) -> Result<(), DataflowError> {
        let version = self.last.get(key)?.and_then(|last| last.in_partition(change.partition));
        if let Some(lsn) = version.map(|version| version.lsn).filter(|_| key.starts_with(&change.key)) {
            // A truncation concerns only its own partition, so it must not outrank a later row in another one.
            // The deletion therefore gets the LSN of the version that it replaces.
            self.set(&KeyedChange { lsn, ..change.clone() }, key, rows)?;
        }
        Ok(())
    }

    /// Gives `key` a version that [`Self::versions`] has returned, unless its partition has a later one.
    pub fn restore(&mut self, key: &[u8], version: RowVersion) -> Result<(), DataflowError> {
        let RowVersion { partition, offset, lsn, time_ms, row } = version;
        let change = KeyedChange {
            key: key.to_vec().into(),
            row: row.as_ref().map(|_| 0),
            partition,
            offset,
            lsn,
            time_ms,
            kept: Vec::new(),
            clears: false,
            is_copy: false,
        };
        self.set(&change, key, &mut GivenRow(row.unwrap_or_default())).map(drop)
    }

    /// Gives the row that `key` has in a partition other bytes with the same meaning. That row must exist.
    pub fn replace_row(&mut self, key: &[u8], partition: i32, row: Box<[u8]>) -> Result<(), DataflowError> {
        Ok(self.last.rewrite(key, |last| last.replace_row(partition, row))?)
    }

    /// The last change of `key` in each partition. The last of them determines the row.
    pub fn versions(&self, key: &[u8]) -> Result<Vec<RowVersion>, DataflowError> {
        Ok(self.last.peek(key, |last| last.versions().cloned().collect())?)
    }

    pub fn keys(&self) -> Keys {
        Box::new(self.last.keys().map(|key| key.map_err(DataflowError::from)))
    }

    /// Forgets the oldest deleted keys of a partition, while `is_final` accepts their offset and timestamp. Any later
    /// change of such a key is applied.
    pub fn forget_deletions(
        &mut self,
        partition: i32,
        is_final: &dyn Fn(i64, i64) -> bool,
    ) -> Result<(), DataflowError> {
        Ok(self.deletions.forget(&mut self.last, partition, is_final)?)
    }

    /// Removes all versions of `key`, without remembering a deletion. Returns them like [`Self::versions`].
    pub fn remove(&mut self, key: &[u8]) -> Result<Vec<RowVersion>, DataflowError> {
        let removed = self.last.update(key, std::mem::take)?;
        self.superseded -= removed.superseded_rows();
        Ok(removed.versions().cloned().collect())
    }

    /// Adds `deletion` to the list of remembered deletions again, so that [`Self::take_deleted_keys`] finds it. A
    /// deletion leaves that list when it is old enough, but stays with its key if it hides a row of another partition.
    pub fn list_deletion(&mut self, key: &[u8], deletion: &RowVersion) -> Result<(), DataflowError> {
        Ok(self.deletions.push_if_missing(key, deletion)?)
    }

    /// Lets a table find its remembered deletions after an erasure of personal data, because a deleted key can itself
    /// be such data. Examines some of the deletions of a partition before the offset `end`. Returns the keys that have
    /// no row and that `is_wanted` accepts, which the caller must pass to [`Self::remove`]. `cursor` is empty at the
    /// start and at the end.
    pub fn take_deleted_keys(
        &mut self,
        partition: i32,
        (cursor, end): (&mut Vec<u8>, i64),
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<Vec<u8>>, DataflowError> {
        let mut keys = Vec::new();
        let next = self.deletions.take_part(partition, (&cursor[..], end), |key| {
            let is_taken =
                is_wanted(key) && self.last.peek(key, |last| last.versions().all(|version| version.row.is_none()))?;
            keys.extend(is_taken.then(|| key.to_vec()));
            Ok(is_taken)
        })?;
        *cursor = next.unwrap_or_default();
        Ok(keys)
    }

    /// The change, since the last call, in the number of rows that a change in another partition has superseded.
    pub fn take_superseded(&mut self) -> i64 {
        std::mem::take(&mut self.superseded)
    }

    /// The approximate size in memory.
    pub fn bytes(&self) -> usize {
        self.size().bytes
    }

    /// The part of [`Self::bytes`] that is not committed.
    pub fn dirty_bytes(&self) -> usize {
        self.size().dirty_bytes
    }

    /// Frees about half of the memory, as far as it is committed.
    pub fn evict(&mut self) {
        self.states_mut().into_iter().for_each(OperatorState::shrink);
    }

    /// Puts the changes since the last commit into `batch`. The caller must commit `batch` before the next change, or
    /// drop this value.
    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), DataflowError> {
        Ok(self.states_mut().into_iter().try_for_each(|state| state.commit_into(batch))?)
    }

    pub(crate) fn is_outranked(&mut self, change: &KeyedChange) -> Result<bool, DataflowError> {
        Ok(self.last.get(&change.key)?.is_some_and(|last| last.is_outranked(change.partition)))
    }

    pub(crate) fn states(&self) -> Vec<&dyn OperatorState> {
        vec![&self.last, &self.deletions.0]
    }

    pub(crate) fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        vec![&mut self.last, &mut self.deletions.0]
    }

    fn size(&self) -> Size {
        let mut size = self.last.size();
        size.add(self.deletions.0.size());
        size
    }

    fn set(&mut self, change: &KeyedChange, key: &[u8], rows: &mut dyn RowChanges) -> Result<bool, DataflowError> {
        let KeyedChange { partition, offset, lsn, time_ms, .. } = *change;
        let Self { last, deletions, superseded } = self;

        last.update(key, |last| -> Result<bool, DataflowError> {
            let previous = last.in_partition(partition);
            if previous.is_some_and(|previous| offset < previous.offset) {
                return Ok(false);
            }

            let previous = previous.and_then(|previous| previous.row.as_deref());
            let row = change.row.map(|index| rows.row(change, index, previous)).transpose()?;
            if row.is_none() {
                deletions.push(change, key)?;
            }

            *superseded -= last.superseded_rows();
            let before = last.set(RowVersion { partition, offset, lsn, time_ms, row });
            *superseded += last.superseded_rows();

            if before.as_deref() != last.row() {
                rows.replaced(change, key, before, last.row());
            }
            Ok(last.is_outranked(partition))
        })?
    }

    /// Equal rows are stored under their key followed by the numbers 1 to n. Returns the key of the row to add or to
    /// remove, or `None` if there is none to remove. Finds n with O(log n) lookups.
    fn key_of_copy(&mut self, change: &KeyedChange) -> Result<Option<Vec<u8>>, DataflowError> {
        let key = |number: u64| [&change.key[..], &number.to_be_bytes()].concat();
        let mut exists = |number: u64| self.last.get(&key(number)).map(|last| last.and_then(LastRow::row).is_some());

        let mut present = 0_u64;
        let mut absent = 1_u64;
        while exists(absent)? {
            present = absent;
            absent *= 2;
        }
        while absent - present > 1 {
            let middle = present.midpoint(absent);
            if exists(middle)? { present = middle } else { absent = middle }
        }
        Ok(if change.row.is_some() { Some(key(absent)) } else { (present > 0).then(|| key(present)) })
    }
}

struct GivenRow(Box<[u8]>);

impl RowChanges for GivenRow {
    fn row(&mut self, _: &KeyedChange, _: usize, _: Option<&[u8]>) -> Result<Box<[u8]>, DataflowError> {
        Ok(std::mem::take(&mut self.0))
    }

    fn replaced(&mut self, _: &KeyedChange, _: &[u8], _: Option<Box<[u8]>>, _: Option<&[u8]>) {}
}
