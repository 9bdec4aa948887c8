//! Copies the vote and the end of the log between the WAL and its witness.
//!
//! The *witness* is a small file outside the WAL that records what the WAL must contain. A member that forgot its vote
//! could vote twice in one term, so a missing or older vote is restored from this second copy. `lost_state.rs` uses the
//! witness to detect lost entries.

use std::io;

use daybook_wal::{Wal, Witness, Witnessed};

use crate::membership::decode_vote;

/// Replaces a vote that is missing or older than its second copy.
pub(crate) fn restore_vote(wal: &Wal, witness: &Witness) -> io::Result<()> {
    let copy = witness.get().unwrap_or_default().hard_state;
    let rank = |bytes| decode_vote(bytes).map(|vote| (vote.leader_id.term, vote.committed));
    if copy.is_empty() || wal.hard_state().map(rank).transpose()? >= Some(rank(copy.clone())?) {
        return Ok(());
    }

    tracing::warn!("the stored vote was missing, damaged or old, and is restored from its copy; check the disk");
    wal.save_hard_state(&copy).map_err(io::Error::other)
}

/// The witness of a log that is synced.
pub(crate) fn describe(wal: &Wal) -> Witnessed {
    let hard_state = wal.hard_state().unwrap_or_default();
    let last = wal.last();
    Witnessed { hard_state, acknowledged: last, synced: last, ..Witnessed::default() }
}
