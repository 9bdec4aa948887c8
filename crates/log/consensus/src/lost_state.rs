//! Detects that this member's disk has lost entries that the member has acknowledged.
//!
//! A WAL whose newest file is missing looks intact, and a member with such a log could help to elect a leader that
//! lacks committed writes. So each member keeps a *witness* ([`daybook_wal::Witness`]): a small file outside the WAL
//! with the last acknowledged entry. If the WAL ends before that entry at a start, the log is marked as *incomplete*.
//! `election.rs` then restricts this member's vote until the leader has sent the entries again.
//!
//! A member has a witness exactly while its group has another voter, from which it can receive lost entries.
//!
//! These are methods of `Consensus` (`engine.rs`), which wraps openraft for one shard. In its `local` state,
//! `may_have_lost_writes` restricts the vote, `is_log_incomplete` says that the cause is damage, and `started_at` is
//! set until the member has caught up after its start. A *probe* asks a voter where its log ends, and which voters that
//! log names.

use std::io;
use std::sync::Arc;

use daybook_command::Member;
use daybook_types::{Lsn, Term};
use daybook_wal::Witnessed;
use tokio::time::{sleep, timeout};

use crate::engine::{Consensus, Stopped};
use crate::openraft_state_machine::ApplyTarget;
use crate::options::StartMode;
use crate::probe::Probes;
use crate::runtime;
use crate::witness::describe;

impl<M: ApplyTarget> Consensus<M> {
    /// Whether damage may have removed entries that this member has not received again.
    pub fn is_log_incomplete(&self) -> bool {
        self.local.lock().is_log_incomplete
    }

    /// Prepares the purge of a file that `Wal::damaged` reports. Stops the engine if its entry `lsn` cannot be applied.
    pub async fn leave_damaged_file(&self, lsn: Lsn) -> Result<(), Stopped> {
        let wal = Arc::clone(&self.wal);
        let left = runtime::blocking(move || wal.leave_damaged_file().map_err(io::Error::other)).await;
        left.map_err(|error| self.stopped(&error))?;

        match timeout(self.options().leader_wait, self.until(|now| now.applied >= lsn)).await {
            Ok(applied) => applied.map(drop),
            Err(_) => Err(self.stopped(&format!("entry {lsn} of the log is damaged and has not been applied"))),
        }
    }

    /// Whether this member is the only voter.
    ///
    /// An incomplete log can end at a time when this member had no others yet, so it does not count.
    pub(crate) fn is_only_voter(&self) -> bool {
        !self.is_log_incomplete() && self.metrics(|metrics| metrics.membership_config.voter_ids().eq([metrics.id]))
    }

    /// Compares the `last` stored entry with the witness, and stores the result. Must precede any message and any election.
    pub(crate) fn check_witness(&self, last: Option<(Term, Lsn)>) -> io::Result<()> {
        let witness = &self.log.witness;
        let witnessed = self.log.witness.get();
        let has_other_voter = self.voters().iter().any(|voter| voter.id != self.id());
        let is_log_incomplete = match &witnessed {
            Some(known) => {
                // After a power failure with `wal.sync=os`, the loss of unsynced entries is expected. Only a missing
                // synced entry is damage then.
                let required = if self.options().may_have_lost_writes { known.synced } else { known.acknowledged };
                known.is_log_incomplete || last < required
            }
            // A voter among others must have a witness, so a missing one shows that files were lost.
            None => has_other_voter && self.is_voter(self.id()),
        };

        if is_log_incomplete {
            tracing::warn!(
                last_lsn = last.map(|(_, lsn)| lsn.0),
                acknowledged_lsn = witnessed.and_then(|known| known.acknowledged).map(|(_, lsn)| lsn.0),
                "the log may lack entries that this member acknowledged; until it has caught up, it votes only if all \
                 voters answer; check the disk"
            );
            let mut local = self.local.lock();
            local.may_have_lost_writes = true;
            local.is_log_incomplete = true;
        }

        // A snapshot can make a new member a voter before it has appended anything. A joining member therefore gets its
        // witness in advance. Otherwise the next start would take the missing file for damage.
        let is_joining = self.options().mode == StartMode::Join && self.voters().is_empty();
        let stored = if has_other_voter || is_joining || is_log_incomplete {
            let applied = witness.get().unwrap_or_default().applied;
            witness.set(Witnessed { is_log_incomplete, applied, ..describe(&self.wal) })
        } else {
            witness.remove()
        };
        stored.map_err(io::Error::other)
    }

    /// Marks the log as incomplete if a longer one has an address for this member that this directory has never had. A
    /// copy of the directory has then run there, and this member does not know what the copy has acknowledged.
    pub(crate) fn check_other_address(&self, probes: &Probes) {
        let own = self.last_entry();
        let known = self.voters();
        let longer = probes.values().filter(|probed| probed.last > own);
        let mut listed = longer.flat_map(|probed| &probed.voters).filter(|voter| voter.id == self.id());
        let is_unknown = |voter: &&Member| !known.contains(voter) && voter.address != self.options().address;
        let Some(other) = listed.find(is_unknown).filter(|_| self.is_voter(self.id())) else { return };

        let mut local = self.local.lock();
        if local.started_at.is_some() && !local.is_log_incomplete {
            tracing::warn!(
                address = %other.address,
                "a copy of this member has run at another address; until this member has caught up, it votes only if all \
                 voters answer"
            );
            local.may_have_lost_writes = true;
            local.is_log_incomplete = true;
        }
    }

    /// Limits how old the witness can be after a power failure.
    pub(crate) async fn watch_witness(self: Arc<Self>) {
        while self.status().is_ok() {
            // When the log becomes complete, a restart soon afterwards should know it.
            if self.is_log_incomplete() {
                let _ = timeout(self.options().election_timeout, self.until(|_| !self.is_log_incomplete())).await;
            } else {
                sleep(self.options().election_timeout).await;
            }

            let Some(known) = self.log.witness.get() else { continue };
            let is_repaired = known.is_log_incomplete && !self.is_log_incomplete();
            let wal = Arc::clone(&self.wal);
            let witness = Arc::clone(&self.log.witness);
            let synced = runtime::blocking(move || {
                if is_repaired {
                    // A follower can apply entries before they are durable.
                    wal.sync().map_err(io::Error::other)?;
                    witness.update(|known| known.is_log_incomplete = false).map_err(io::Error::other)?;
                    tracing::info!("the log is complete again");
                }
                witness.sync().map_err(io::Error::other)
            });
            if let Err(error) = synced.await {
                tracing::warn!(%error, "cannot store the end of the log; trying again");
            }
        }
    }
}
