//! A running shard and its thread.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use daybook_command::{Inbox, ProposalSender, ProposeError, ShardStatus, StatusWatch};
use daybook_consensus::{Consensus, StartError};
use daybook_state_machine::StateMachine;
use daybook_types::{NodeId, ShardId};
use daybook_world::Clock;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};

use crate::apply::Applier;
use crate::proposer::{Proposer, RoleChange, Stop};
use crate::storage::Storage;

#[derive(Clone, Debug)]
pub struct ShardOptions {
    pub node: NodeId,
    pub shard: ShardId,
    /// Bytes of commands between acceptance and answer.
    pub in_flight_bytes_max: usize,
    /// Bytes of WAL that trigger a checkpoint. Recovery replays about this much.
    pub checkpoint_wal_bytes: u64,
    /// Age at which a checkpoint is due even if the WAL is short.
    pub checkpoint_interval: Duration,
}

/// A running shard. If it is dropped without `stop`, recovery replays the last writes and nothing is lost.
#[derive(Debug)]
pub struct Shard {
    role_changes: mpsc::Sender<RoleChange>,
    sender: ProposalSender,
    status: StatusWatch,
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Error)]
pub enum StartShardError {
    #[error("can't start the shard's thread: {0}")]
    Thread(#[source] io::Error),
    #[error(transparent)]
    Consensus(#[from] StartError),
    #[error("the shard's thread ended while starting")]
    Gone,
}

impl Shard {
    /// Starts the shard over its files and waits until its whole log is applied.
    pub async fn start(
        storage: Storage,
        machine: impl StateMachine,
        clock: Arc<dyn Clock>,
        options: ShardOptions,
    ) -> Result<Self, StartShardError> {
        let (sender, inbox) = ProposalSender::new(options.in_flight_bytes_max);
        let (status_sender, status) = watch::channel(ShardStatus::default());
        let (stop_sender, stop) = watch::channel(false);
        let (role_sender, role_changes) = mpsc::channel(1);
        let channels = Channels { inbox, status: status_sender, stop, role_changes };
        let (ready_sender, ready) = oneshot::channel();
        let thread = spawn(storage, Box::new(machine), clock, options, channels, ready_sender)
            .map_err(StartShardError::Thread)?;
        ready.await.map_err(|_| StartShardError::Gone)??;
        Ok(Self { role_changes: role_sender, sender, status, stop: stop_sender, thread: Some(thread) })
    }

    pub fn sender(&self) -> ProposalSender {
        self.sender.clone()
    }

    /// Gives up leadership until [`Self::campaign`]. Entries that are in the log are applied first. All other proposals
    /// fail with `NotLeader`. Returns `Closed` if the shard has failed or stopped.
    pub async fn step_down(&self) -> Result<(), ProposeError> {
        self.change_role(false).await
    }

    /// Wins an election for a new term, unless this node already leads. Returns `Closed` if the shard has failed or stopped.
    pub async fn campaign(&self) -> Result<(), ProposeError> {
        self.change_role(true).await
    }

    async fn change_role(&self, leads: bool) -> Result<(), ProposeError> {
        let (done, changed) = oneshot::channel();
        self.role_changes.send(RoleChange { leads, done }).await.map_err(|_| ProposeError::Closed)?;
        changed.await.map_err(|_| ProposeError::Closed)
    }

    pub fn status(&self) -> StatusWatch {
        self.status.clone()
    }

    /// Completes accepted proposals, writes a final checkpoint and stops the thread.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        let Some(thread) = self.thread.take() else { return };
        // A thread can't be awaited; joining it blocks.
        let joined = tokio::task::spawn_blocking(move || thread.join()).await;
        if !matches!(joined, Ok(Ok(()))) {
            tracing::error!("the shard's thread panicked; recovery will replay its log");
        }
    }
}

/// The ends of the channels that the shard's thread holds.
struct Channels {
    inbox: Inbox,
    status: watch::Sender<ShardStatus>,
    stop: watch::Receiver<bool>,
    role_changes: mpsc::Receiver<RoleChange>,
}

/// Starts the shard's thread. Neither generic nor async, so that openraft is compiled once, in this crate.
fn spawn(
    storage: Storage,
    machine: Box<dyn StateMachine>,
    clock: Arc<dyn Clock>,
    options: ShardOptions,
    channels: Channels,
    ready_sender: oneshot::Sender<Result<(), StartShardError>>,
) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(format!("shard-{}", options.shard)).spawn(move || {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                let _ = ready_sender.send(Err(StartShardError::Thread(error)));
                return;
            }
        };
        runtime.block_on(async move {
            match begin(storage, machine, clock, options, channels).await {
                Ok(proposer) => {
                    let _ = ready_sender.send(Ok(()));
                    proposer.run().await;
                }
                Err(error) => {
                    let _ = ready_sender.send(Err(error));
                }
            }
        });
    })
}

async fn begin(
    storage: Storage,
    machine: Box<dyn StateMachine>,
    clock: Arc<dyn Clock>,
    options: ShardOptions,
    channels: Channels,
) -> Result<Proposer, StartShardError> {
    let Channels { inbox, status, stop, role_changes } = channels;
    let Storage { kv, files, wal, raft_meta, log_time } = storage;
    let wal = Arc::new(wal);
    let applier = Applier { machine, kv, files: Arc::clone(&files), log_time: log_time.clone() };
    let consensus = Consensus::start(options.node, Arc::clone(&wal), applier, raft_meta).await?;
    let now = consensus.status();
    status.send_modify(|shown| {
        shown.serving = true;
        shown.checkpoint = now.checkpoint;
    });
    let proposer =
        Proposer { consensus, wal, files, inbox, clock, log_time, options, status, stop: Stop(stop), role_changes };
    proposer.publish_role();
    Ok(proposer)
}
