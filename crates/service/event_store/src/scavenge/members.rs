//! Makes all members of a cluster run a scavenge, the job that removes deleted events from the disk.
//!
//! Each member rewrites only its own files. So the member on which an operator starts the run writes a request to the
//! log. Every member runs until it has completed the last request, also if it was down at that time. Members report
//! their progress to each other, so that the first one can wait for them, and name those that are not done.
//!
//! `EventStore` (`store.rs`) has the `scavenger` with the `report` of the current or last run. `Run` (`scavenge.rs`) is
//! one run on its own thread, and its `request` is the LSN of the request that it completes. `shard.scavenge_requested`
//! is the LSN of the last request in the log.

use std::time::Duration;

use daybook_command::{ProposeError, RequestScavenge};
use daybook_handle::{Scavenged, ShardHandle};
use daybook_types::Lsn;
use daybook_upkeep::rewrite::TakeoverError;
use daybook_world::Backoff;
use tokio::time::{Instant, sleep};

use super::{Run, ScavengeError, ScavengeState};
use crate::store::EventStore;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after an incomplete run doubles between these limits.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(3600);

impl EventStore {
    /// The requests that this member has handled. `ended` is the LSN of the last one for which a run has ended in any
    /// way, and `finished` that of the last one whose run has left nothing to remove.
    pub fn scavenges_done(&self) -> Scavenged {
        *self.scavenger.done.borrow()
    }

    /// Runs a scavenge whenever the log has a request after `finished`, and passes each completed request to `remember`.
    /// A run that an operator has stopped is not repeated. Never returns.
    pub async fn scavenge_when_requested(&self, mut finished: Lsn, remember: impl Fn(Lsn)) {
        self.scavenger.done.send_replace(Scavenged { ended: finished, finished });
        let mut backoff = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        let mut pause = backoff.next_pause();
        let mut ran_at = Instant::now();
        loop {
            sleep(CHECK_INTERVAL).await;
            let state = self.scavenger.report.borrow().as_ref().map(|report| report.state.clone());
            let done = self.scavenges_done();
            let requested = self.shard.scavenge_requested();
            if done.finished > finished {
                backoff.reset();
                finished = done.finished;
                pause = backoff.next_pause();
                remember(finished);
            }

            let is_retry_due =
                requested > finished && state != Some(ScavengeState::Stopped) && ran_at.elapsed() >= pause;
            // A run must keep the events that sinks and views have not read. The guard knows those readers only once it
            // is connected, late in the start of the node.
            let is_ready = self.shard.status().borrow().waiting_for().is_none() && self.scavenger.guard.is_connected();
            // The pause counts from the end of a run. `start_run(false)` starts a run that only follows the request: it
            // writes no new one, and does not wait for other members.
            if state == Some(ScavengeState::Running) {
                ran_at = Instant::now();
            } else if (requested > done.ended || is_retry_due) && is_ready && self.start_run(false).is_ok() {
                pause = backoff.next_pause();
                ran_at = Instant::now();
            }
        }
    }
}

impl Run {
    /// Asks the other members to run too. A single node also writes the request, so that a query of an earlier state
    /// can learn from the log that events may have been removed since.
    pub(super) fn request_of_members(&mut self) -> Result<(), ScavengeError> {
        let shard = &self.store.shard;
        let proposed: Result<_, ProposeError> =
            self.runtime.block_on(async { shard.submit(RequestScavenge).await?.await });
        // `ScavengeError` carries a failed proposal inside `TakeoverError`, the error of installing rewritten segments.
        self.request = proposed.map_err(TakeoverError::from)?.lsn;
        Ok(())
    }

    /// Waits until the runs of the members that are in sync have ended. A later request needs this thread, so it ends the wait.
    pub(super) fn wait_for_members(&self) -> Result<(), ScavengeError> {
        let shard = &self.store.shard;
        // A single node exchanges no reports, so it would wait for its own.
        if !shard.is_replicated() {
            return Ok(());
        }

        let is_running = || {
            let reports = shard.member_reports();
            let ended = |node| reports.get(&node).map_or(Lsn(0), |report| report.scavenged.ended);
            shard.members_with_health().iter().any(|member| member.in_sync && ended(member.id.node) < self.request)
        };
        while shard.scavenge_requested() == self.request && shard.leader().is_some() && is_running() {
            self.store.scavenger.stop.sleep(CHECK_INTERVAL)?;
        }
        Ok(())
    }
}

/// One sentence for each other member that has not confirmed the last request.
pub(super) fn still_stored(shard: &ShardHandle) -> Vec<String> {
    let infos = shard.member_infos();
    let reports = shard.member_reports();
    let describe = |node| {
        let done = reports.get(&node).map(|report| report.scavenged).unwrap_or_default();
        let until = match infos.scavenge_requested {
            Lsn(0) => "you run another scavenge",
            requested if done.finished >= requested => return None,
            requested if done.ended >= requested => {
                "a scavenge succeeds there; see `daybook stream scavenge --describe` on that node"
            }
            _ => "it has caught up and completed this scavenge, which it does by itself",
        };
        Some(format!("on node {node}: all events, until {until}"))
    };
    infos.iter().map(|member| member.node).filter(|node| *node != shard.node()).filter_map(describe).collect()
}
