//! Appends entries that another cluster has committed. `daybook restore --follow` downloads them from the bucket of
//! that cluster, and runs a read-only server that never has a leader of its own.
//!
//! They are passed to openraft as if a leader had sent them, so the WAL, checkpoints and purges work as on any follower.
//!
//! `Consensus` (`engine.rs`) wraps openraft for one shard. `append_turn` keeps appends in order. `has_room` is false
//! while a checkpoint or an fsync must complete first, and `wait_for_space` checks the free disk space.

use daybook_wal::Record;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use crate::change_members::ControlError;
use crate::config::{NO_MEMBER, RaftEntry, Vote, lsn_of, term_of};
use crate::engine::Consensus;
use crate::log_store::decode_record;
use crate::openraft_state_machine::ApplyTarget;
use crate::options::StartMode;
use crate::receive::ROOM_CHECK_INTERVAL;

impl<M: ApplyTarget> Consensus<M> {
    /// Stores `records`, which must continue the log, and waits until the whole log is applied.
    pub async fn append_committed(&self, records: Vec<Record>) -> Result<(), ControlError> {
        assert_eq!(self.options().mode, StartMode::Follow, "only a leader may bring entries to other members");
        let _turn = self.append_turn.lock().await;
        let prev_log_id = self.last_entry();

        let mut last = prev_log_id.ok_or_else(|| refused("the shard has no checkpoint"))?;
        let mut entries = Vec::new();
        for record in records {
            if record.lsn != lsn_of(&last).next() || record.term < term_of(&last) {
                return Err(refused(format!("entry {} does not continue the log", record.lsn)));
            }
            let entry = without_members(decode_record(record).map_err(refused)?);
            last = entry.log_id;
            entries.push(entry);
        }

        while !self.has_room(&self.status()?) {
            tokio::time::sleep(ROOM_CHECK_INTERVAL).await;
        }
        // The pretended leader has an id that no member has. Its term must not be below the stored one, or openraft
        // would refuse the append.
        let vote = Vote::new_committed(term_of(&last).max(self.log.term()).0, NO_MEMBER);
        let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit: Some(last) };
        // The deadline is now, so a full disk fails at once.
        if !self.wait_for_space(&request, tokio::time::Instant::now()).await {
            return Err(refused("the disk is full; free some space"));
        }

        let appended = self.raft.append_entries(request).await.map_err(|error| self.stopped(&error))?;
        appended.map_err(|error| refused(format!("the log has refused the entries: {error:?}")))?;
        self.until(|status| status.applied >= lsn_of(&last)).await?;
        Ok(())
    }
}

/// Empties a change of members, so that this member never contacts those of the other group.
fn without_members(mut entry: RaftEntry) -> RaftEntry {
    if !matches!(entry.payload, EntryPayload::Normal(_)) {
        entry.payload = EntryPayload::Blank;
    }
    entry
}

fn refused(cause: impl ToString) -> ControlError {
    ControlError::Refused { cause: cause.to_string() }
}
