//! Fills the new indexes of a table or view, and removes the entries of dropped ones.
//!
//! Both can take long, so the job that maintains the relation does one batch between two updates, and the relation
//! stays current. A new index gets all later changes at once, and the existing rows from a snapshot. It is used only
//! when it is complete.
//!
//! All entries of one index begin with its number, which is called its *prefix*. `IndexKey::signature` identifies an
//! index by its columns and expressions.

use std::sync::Arc;

use daybook_types::Lsn;

use crate::read::snapshot::{Snapshot, SnapshotRows};
use crate::relation::StoredRelation;
use crate::state::State;
use crate::state::index::IndexKey;
use crate::types::run_error::{RunError, cannot_encode, state_failed};

/// Creates and drops the indexes of one relation, a part at a time.
#[derive(Default)]
pub(crate) struct IndexBuilder {
    /// The prefix and the key of the index that is being filled, and the rows that it may still lack.
    index_build: Option<(Vec<u8>, Arc<IndexKey>, SnapshotRows)>,
    has_completed: bool,
}

impl IndexBuilder {
    pub fn is_filling(&self) -> bool {
        self.index_build.is_some()
    }

    /// Whether an index was completed since the last call.
    pub fn take_completed(&mut self) -> bool {
        std::mem::take(&mut self.has_completed)
    }

    /// Does a part of the work to create and drop indexes. Returns false if there is none.
    pub fn maintain(&mut self, shared: &Arc<StoredRelation>, wanted: &[Arc<IndexKey>]) -> Result<bool, RunError> {
        let is_wanted = |key: &IndexKey| wanted.iter().any(|other| other.signature == key.signature);
        self.index_build.take_if(|(_, key, _)| !is_wanted(key));
        let next = self.index_build.as_mut().map(|(prefix, _, rows)| (prefix.clone(), rows.next()));

        let mut guard = shared.states.write();
        let State { indexes, result, codec, tables, .. } =
            guard.as_deref_mut().expect("the view is open while it is followed");
        match next {
            Some((prefix, Some(batch))) => {
                let batch = batch.map_err(|error| RunError::Blocked(error.to_string()))?;
                indexes.update(
                    (&*result, &**codec),
                    &batch,
                    &codec.encode(&batch).map_err(cannot_encode)?,
                    Some(&prefix),
                )?;
                return Ok(true);
            }
            Some((prefix, None)) => {
                indexes.by_prefix.entry(prefix).and_modify(|index| index.is_complete = true);
                self.index_build = None;
                self.has_completed = true;
            }
            None => {}
        }

        let dropped = indexes.by_prefix.iter().find(|(_, index)| !index.key.as_deref().is_some_and(is_wanted));
        if let Some(dropped) = dropped.map(|(prefix, _)| prefix.clone()) {
            return indexes.remove_part(&dropped, tables).map(|()| true).map_err(state_failed);
        }

        let Some(key) = wanted.iter().find(|key| !indexes.has(key)) else { return Ok(false) };
        let prefix = indexes.add(key);
        drop(guard);

        self.index_build = Snapshot::latest(shared, Lsn(0))
            .and_then(|latest| latest.rows())
            .ok()
            .map(|rows| (prefix, Arc::clone(key), rows));
        Ok(self.index_build.is_some())
    }
}
