//! Starts and stops a shard: one replicated log, with the state that is derived from it.
//!
//! The node passes the open files and a state machine. The shard gets one thread with its own Tokio runtime, on which
//! the proposer, consensus and apply all run. The resulting `Shard` has the channels to that thread: for proposals, for
//! control, for the messages of other members, and for the status.
//!
//! The `Proposer` is the shard's main task, which combines the commands of writers into entries. `Consensus` replicates
//! those with Raft, and the `Applier` passes them to the state machine. A *checkpoint* stores the applied state on
//! disk, so that the log before it can be freed. Between checkpoints, the `Flusher` moves records from memory to their
//! files. `Execution::Inline` runs the shard on the caller's runtime instead of a thread, for simulations.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;

use daybook_command::state_machine::StateMachine;
use daybook_command::{ProposalSender, ProposeError, ShardStatus, StatusWatch};
use daybook_consensus::{
    ClusterOptions, Consensus, ControlError, Execution, Inbound, Parts, ShardClock, StartError, TaskGroup,
};
use daybook_types::Lsn;
use daybook_world::Clock;
use futures::future::BoxFuture;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::apply::{Applier, Crash};
use crate::checkpoint_trigger::{CheckpointTrigger, is_log_full, threshold};
use crate::control::{OPERATIONS_MAX, Operation, ShardControl};
use crate::flush::Flusher;
use crate::options::ShardOptions;
use crate::proposer::{Accepted, Proposer, Stop};
use crate::publish::Publisher;
use crate::repair_log::count_repair;
use crate::storage::Storage;

/// A running shard. If it is dropped without `stop`, recovery replays the last writes and nothing is lost.
#[derive(Debug)]
pub struct Shard {
    channels: Channels,
    tasks: Arc<TaskGroup>,
    ended: Ended,
}

/// The caller's ends of the channels to the shard's tasks.
#[derive(Debug)]
struct Channels {
    sender: ProposalSender,
    control: ShardControl,
    inbound: Inbound,
    status: StatusWatch,
    stop: watch::Sender<bool>,
    runtime: Handle,
    clock: Arc<ShardClock>,
}

/// Completes when all tasks of the shard have ended and released its files.
type Ended = oneshot::Receiver<io::Result<()>>;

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
    /// Starts a shard without peers over its files, and waits until its whole log is applied.
    pub async fn start(
        storage: Storage,
        machine: impl StateMachine,
        clock: Arc<dyn Clock>,
        options: ShardOptions,
    ) -> Result<Self, StartShardError> {
        Self::start_member(storage, machine, clock, options, ClusterOptions::default()).await
    }

    /// Starts one member of a shard. The only voter waits until it leads and its whole log is applied. Any other member
    /// returns at once with the state of its checkpoint; see [`ShardStatus::caught_up`].
    pub async fn start_member(
        storage: Storage,
        machine: impl StateMachine,
        clock: Arc<dyn Clock>,
        options: ShardOptions,
        cluster: ClusterOptions,
    ) -> Result<Self, StartShardError> {
        launch(storage, Box::new(machine), clock, options, cluster).await
    }

    pub fn sender(&self) -> ProposalSender {
        self.channels.sender.clone()
    }

    /// The runtime on which consensus and apply run.
    pub fn runtime(&self) -> Handle {
        self.channels.runtime.clone()
    }

    /// The time on which the members agree.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.channels.clock.clone()
    }

    pub fn control(&self) -> ShardControl {
        self.channels.control.clone()
    }

    /// Where the transport delivers the messages of other members.
    pub fn inbound(&self) -> Inbound {
        self.channels.inbound.clone()
    }

    pub fn status(&self) -> StatusWatch {
        self.channels.status.clone()
    }

    /// Gives up leadership until [`Self::campaign`]. Entries that are in the log are applied first. Without other members,
    /// all other proposals fail with `NotLeader`. Returns `Closed` if the shard has failed or stopped.
    pub async fn step_down(&self) -> Result<(), ProposeError> {
        self.change_role(Operation::StepDown).await
    }

    /// Wins an election for a new term, unless this node already leads. Returns `NotLeader` if it does not win, and
    /// `Closed` if the shard has failed or stopped.
    pub async fn campaign(&self) -> Result<(), ProposeError> {
        self.change_role(Operation::Campaign).await
    }

    async fn change_role(&self, operation: Operation) -> Result<(), ProposeError> {
        match self.channels.control.request(operation).await {
            Ok(_) => Ok(()),
            Err(ControlError::Closed) => Err(ProposeError::Closed),
            Err(_) => Err(ProposeError::NotLeader),
        }
    }

    /// Completes accepted proposals, hands over leadership, writes a final checkpoint and closes the WAL. The transport
    /// must work until this returns.
    pub async fn stop(self) {
        self.channels.stop.send_replace(true);
        let _ = self.ended.await;
    }

    /// Stops as a crash would: every task is dropped where it waits.
    pub async fn abort(self) {
        self.tasks.cancel();
        let _ = self.ended.await;
    }
}

/// Neither generic nor async, so that openraft is compiled once, in this crate.
#[inline(never)]
fn launch(
    storage: Storage,
    machine: Box<dyn StateMachine>,
    clock: Arc<dyn Clock>,
    options: ShardOptions,
    cluster: ClusterOptions,
) -> BoxFuture<'static, Result<Shard, StartShardError>> {
    let (tasks, thread_name) = match cluster.execution {
        Execution::Thread => {
            (TaskGroup::new(RandomState::new().hash_one(options.node), false), Some(format!("shard-{}", options.shard)))
        }
        Execution::Inline { seed } => (TaskGroup::new(seed, true), None),
    };
    let (ready_sender, ready) = oneshot::channel();
    let main = Box::pin(async move {
        match begin(storage, machine, clock, options, cluster).await {
            Ok((proposer, channels)) => {
                let _ = ready_sender.send(Ok(channels));
                proposer.run().await;
            }
            Err(error) => drop(ready_sender.send(Err(error))),
        }
    });
    Box::pin(async move {
        let ended = spawn(Arc::clone(&tasks), main, thread_name).map_err(StartShardError::Thread)?;
        match ready.await.unwrap_or(Err(StartShardError::Gone)) {
            Ok(channels) => Ok(Shard { channels, tasks, ended }),
            Err(error) => Err(ended.await.ok().and_then(Result::err).map_or(error, StartShardError::Thread)),
        }
    })
}

/// Runs `main` on a new thread, or without a name on the caller's runtime. The other tasks end with it.
fn spawn(tasks: Arc<TaskGroup>, main: BoxFuture<'static, ()>, thread_name: Option<String>) -> io::Result<Ended> {
    let (ended_sender, ended) = oneshot::channel();
    let run = async move {
        if tasks.spawn(main).await.is_err_and(|error| error.is_panic()) {
            tracing::error!("the shard panicked; recovery will replay its log");
        }
        tasks.close().await;
    };
    if let Some(name) = thread_name {
        // The caller's span says which data shard a line of the log is about.
        let span = tracing::Span::current();
        daybook_world::spawn_detached(&name, move || {
            let _entered = span.enter();
            daybook_world::mark_log_thread();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let _ = ended_sender.send(runtime.map(|runtime| runtime.block_on(run)));
        })?;
    } else {
        tokio::spawn(async move {
            run.await;
            let _ = ended_sender.send(Ok(()));
        });
    }
    Ok(ended)
}

async fn begin(
    storage: Storage,
    machine: Box<dyn StateMachine>,
    clock: Arc<dyn Clock>,
    options: ShardOptions,
    cluster: ClusterOptions,
) -> Result<(Proposer, Channels), StartShardError> {
    let (sender, inbox) = ProposalSender::new(options.in_flight_bytes_max);
    let Storage { kv, files, wal, space, archived, witness, raft_meta, log_time } = storage;
    let clock = Arc::new(ShardClock::new(clock, log_time.get()));
    let checkpoint_bytes = options.checkpoint_wal_bytes;
    let flusher = Flusher::new(files, wal.sync_policy(), cluster.share.clone());
    // No records may be moved to partition files before the first checkpoint, because a repair of the log takes such
    // files as proof that there was one. `raft_meta` is `None` until there is a checkpoint.
    flusher.set_paused(raft_meta.is_none());

    let crash = Crash::default();
    let parts = Parts {
        node: options.node,
        wal: Arc::clone(&wal),
        witness,
        clock: Arc::clone(&clock),
        target: Applier {
            machine,
            kv,
            flusher: Arc::clone(&flusher),
            log_time: log_time.clone(),
            checkpoint_bytes: usize::try_from(checkpoint_bytes).unwrap_or(usize::MAX),
            share: cluster.share.clone(),
            new_bytes: 0,
            crash: crash.clone(),
        },
        meta: raft_meta,
        proposals: sender.clone(),
        has_space: {
            let admission = Arc::clone(&space.admission);
            Box::new(move |commands| admission.admits(commands))
        },
        is_log_full: {
            let wal = Arc::clone(&wal);
            let flusher = Arc::clone(&flusher);
            let share = cluster.share.clone();
            Box::new(move |checkpoint| is_log_full(&wal, &flusher, checkpoint, threshold(checkpoint_bytes, &share)))
        },
    };
    let consensus = Consensus::start(parts, cluster).await?;
    if consensus.is_log_incomplete() {
        count_repair();
    }

    let status = consensus.status().map_err(|stopped| StartError::Engine { cause: stopped.cause.to_string() })?;
    let (status_sender, status_watch) = watch::channel(ShardStatus::default());
    let mut publisher = Publisher::new(options.shard, status_sender, crash);
    publisher.publish(&consensus, &status);

    let (stop_sender, stop) = watch::channel(false);
    let (request_sender, requests) = mpsc::channel(OPERATIONS_MAX);
    let control = ShardControl {
        requests: request_sender,
        fitness: consensus.fitness().clone(),
        admission: Arc::clone(&space.admission),
        holds: Arc::default(),
    };
    let holds = Arc::clone(&control.holds);
    let last = (Lsn(0), Instant::now());
    let checkpoints = CheckpointTrigger {
        wal,
        flusher,
        space,
        archived,
        options,
        holds,
        last,
        is_requested: false,
        aging: (None, Instant::now()),
    };
    let channels = Channels {
        sender,
        control,
        inbound: consensus.inbound(),
        status: status_watch,
        stop: stop_sender,
        runtime: Handle::current(),
        clock: Arc::clone(&clock),
    };
    let stop = Stop(stop);
    let work = Accepted::default();
    Ok((Proposer { consensus, inbox, requests, stop, clock, log_time, checkpoints, publisher, status, work }, channels))
}
