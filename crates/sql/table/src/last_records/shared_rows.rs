//! Finds the row of a key among the rows that queries read, so that a stored table needs no second copy of it. These
//! rows are called the *result*, and a row that is stored only there is *shared*. The table needs the row of a key to
//! retract it after an update, and to restore its record.
//!
//! A *stored table* keeps on disk its current rows, and the last record of each key. The job that maintains it applies
//! the changes of the rows to its result, and commits that together with the last records. So the row of a key is
//! either in the committed result, or it has changed since, and is still in memory here.
//!
//! The result has a row under its primary key, which usually equals the decoded key of its record. But a producer can
//! write the row `id = 1` under the key `2`. The result can then have two rows under one key, and nothing says which
//! record has made which. Such a *stray* row is not shared, and neither is the row that it collides with.
//!
//! Invariant: if the row of a key is shared, the result has no other row under that key.

use bytes::Bytes;
use daybook_dataflow::{DataflowError, KeyReader};
use daybook_kv::TablesError;
use hashbrown::{HashMap, HashSet};

/// The approximate memory of an entry, without its key and its row.
const ENTRY_BYTES: usize = 64;

/// Returns the different rows that the last commit has stored under a primary key, with the values of dropped columns.
pub type CommittedRows = Box<dyn Fn(&[u8], &mut KeyReader) -> Result<Vec<Box<[u8]>>, TablesError> + Send>;

pub(super) struct SharedRows {
    committed: CommittedRows,
    /// The shared rows that have changed since the last commit.
    changed: HashMap<Bytes, Bytes>,
    /// The primary keys of the stray rows that were added since then.
    contested: HashSet<Box<[u8]>>,
    bytes: usize,
    /// Whether a commit of all these changes has begun. Lookups need them until it has finished. That is certain at the
    /// next change, which therefore frees them.
    is_committing: bool,
}

impl SharedRows {
    pub fn new(committed: CommittedRows) -> Self {
        Self { committed, changed: HashMap::new(), contested: HashSet::new(), bytes: 0, is_committing: false }
    }

    /// The row of a key that shares it.
    pub fn get(&self, key: &[u8], reader: &mut KeyReader) -> Result<Bytes, DataflowError> {
        if let Some(row) = self.changed.get(key) {
            return Ok(row.clone());
        }
        let [row] = <[Box<[u8]>; 1]>::try_from((self.committed)(key, reader)?).map_err(|_| DataflowError::Malformed)?;
        Ok(row.into())
    }

    pub fn insert(&mut self, key: Bytes, row: &[u8]) {
        self.free_committed();
        let overhead = ENTRY_BYTES + key.len();
        self.bytes += overhead + row.len();
        if let Some(replaced) = self.changed.insert(key, Bytes::copy_from_slice(row)) {
            self.bytes -= overhead + replaced.len();
        }
    }

    /// Notes that a stray row has this primary key.
    pub fn contest(&mut self, key: &[u8]) {
        self.free_committed();
        if self.contested.insert(key.into()) {
            self.bytes += ENTRY_BYTES + key.len();
        }
    }

    /// Whether it is certain that no stray row has this primary key. `was_shared` is about the previous row of the key.
    pub fn is_uncontested(&self, key: &[u8], was_shared: bool) -> Result<bool, TablesError> {
        Ok(!self.contested.contains(key)
            && (was_shared || (self.committed)(key, &mut KeyReader::default())?.is_empty()))
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn dirty_bytes(&self) -> usize {
        if self.is_committing { 0 } else { self.bytes }
    }

    pub fn begin_commit(&mut self) {
        self.is_committing = true;
    }

    /// The caller must have committed the batch of the last [`Self::begin_commit`].
    pub fn free_committed(&mut self) {
        if std::mem::take(&mut self.is_committing) {
            self.changed = HashMap::new();
            self.contested = HashSet::new();
            self.bytes = 0;
        }
    }
}
