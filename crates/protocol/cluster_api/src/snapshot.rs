//! Copies the state of a replicated log (a *shard*) to a member that cannot catch up from the log, or whose state is
//! damaged. What is copied is a *checkpoint*, the state on disk as of one entry, and the copy is a *snapshot*.
//!
//! Suppose that node 3 was down and needs entry 500, but the leader's log now begins at 9,000:
//!
//! 1. On node 3, `pull_when_needed` sees `snapshot_needed` in the shard's status, and connects to the leader. A damaged
//!    member asks any other member instead.
//! 2. There, `send_snapshot` writes a checkpoint, say at 9,400, and *pins* it, which keeps it readable. It answers the
//!    requests for its files and for its *index store*, which has all state other than records.
//! 3. Node 3 writes these to an incoming directory, except for segments that are in the bucket (`tier`). The running
//!    shard is never switched to that directory: its next start installs it, and continues with entry 9,401.
//!
//! If the snapshot fits on the disk only in place of the old files, step 3 leaves a note in the incoming directory. The
//! shard is then closed, and `pull_in_place` repeats the pull. If it does not fit at all, that is a *shortage*, and the
//! attempts are repeated with growing pauses.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use daybook_command::{ProposeError, ShardStatus};
use daybook_shard::snapshot::{HoldChunks, Meta, OldState, PinId, SnapshotError};
use daybook_shard::{ControlError, Storage};
use daybook_tier::Tier;
use daybook_types::{Lsn, ShardId};
use daybook_world::{Disk, RealDisk};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::local_shard::LocalShard;
use crate::peer::wire::snapshot_part::Kind;
use crate::peer::wire::{Empty, SnapshotPart};
use crate::peer::{Credentials, MemberStream, PeerError};
use crate::requests::ToMember;

const HOLD_AFTER_PULL_MAX: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The sender may first have to write a checkpoint or hash a large file.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
/// A full disk often has room again after the next checkpoint, so its member waits this long before it asks for a snapshot.
const FULL_DISK_PATIENCE: Duration = Duration::from_secs(3);
/// The pause after a snapshot did not fit doubles up to this.
const SHORTAGE_PAUSE_MAX: Duration = Duration::from_secs(16);
/// Each attempt reads the sender's index store, so the pause is also at least this many times as long as the attempt.
const SHORTAGE_PAUSE_FACTOR: u32 = 4;
/// In the incoming directory. It contains the lowest acceptable LSN and the member port of the sender.
const IN_PLACE_FILE: &str = "in-place";
/// The first attempt may only make room for the index store.
const IN_PLACE_ATTEMPTS: usize = 3;

/// Either end of the connection that reads a pinned checkpoint.
pub(crate) type SnapshotStream = MemberStream<SnapshotPart, SnapshotPart>;

/// Where a pulled snapshot is stored.
pub struct SnapshotTarget {
    pub shard: ShardId,
    pub data_dir: PathBuf,
    pub incoming_dir: PathBuf,
    pub tier: Option<Arc<Tier>>,
    /// The progress of the pulls so far.
    pub received_bytes: AtomicU64,
    /// Set while the snapshot does not fit.
    pub shortage: Arc<Mutex<Option<Shortage>>>,
}

/// The bytes that a snapshot needed and found, and the pause before the next attempt.
#[derive(Clone, Copy)]
pub struct Shortage {
    needed: u64,
    free: u64,
    pause: Duration,
}

/// What a pull may do with the old state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// The shard is running.
    Beside,
    /// The shard is running, and wants the snapshot only if that frees space.
    Shrink,
    /// The shard is closed.
    InPlace,
}

/// The result of an attempt.
enum Pulled {
    Complete(Lsn),
    /// The shard must be closed first.
    NeedsOldSpace,
    Nothing,
}

/// Why a snapshot or a view was not transferred. The receiver asks again.
#[derive(Debug, Error)]
pub(crate) enum TransferError {
    #[error("the sender failed: {cause}")]
    Sender { cause: String },
    #[error("the snapshot contains no checkpoint")]
    NoCheckpoint,
    #[error("its views have not started")]
    ViewsNotStarted,
    #[error("it has no open replica of the shard")]
    NotOpen,
    #[error("it was removed")]
    Removed,
    #[error("the copy was cancelled")]
    Cancelled,
    #[error("{0}")]
    View(String),
    #[error("cannot write to the directory of the snapshot: {0}")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Index(#[from] daybook_kv::KvError),
    #[error(transparent)]
    Read(#[from] daybook_handle::ReadError),
    #[error(transparent)]
    Log(#[from] daybook_wal::ReadError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl LocalShard {
    /// Keeps the log after the snapshot until the receiver has restarted and caught up. Otherwise it could need another.
    pub(crate) async fn send_snapshot(&self, stream: SnapshotStream) -> Result<(), PeerError> {
        let hold = self.control.hold_log();
        let mut status = self.shard.status();
        self.forget_compaction_reports();
        let sent = self.answer_pull(stream).await;
        tokio::spawn(async move {
            let all_in_sync = status.wait_for(|status| status.members.iter().all(|member| member.in_sync));
            let _ = timeout(HOLD_AFTER_PULL_MAX, all_in_sync).await;
            drop(hold);
        });
        sent
    }

    async fn answer_pull(&self, mut stream: SnapshotStream) -> Result<(), PeerError> {
        let pin = match self.pin().await {
            Ok(pin) => pin,
            Err(error) => return stream.send(&to_part(Err(error))).await,
        };

        let mut answer = Ok(Kind::Pin(pin.0));
        loop {
            stream.send(&self.paced(answer).await).await?;
            let request = stream.receive().await?.kind.ok_or(PeerError::Protocol)?;
            answer = self.answer_pinned(pin, request).await;
        }
    }

    /// Returns the message for `part` when the rate limit of transfers allows it to be sent.
    pub(crate) async fn paced(&self, part: Result<Kind, TransferError>) -> SnapshotPart {
        let part = to_part(part);
        match &part.kind {
            Some(Kind::Data(data)) => self.send_rate.wait(data.len()).await,
            Some(Kind::Entries(log)) => {
                self.send_rate.wait(log.entries.iter().map(|entry| entry.payload.len()).sum()).await
            }
            _ => {}
        }
        part
    }

    pub(crate) async fn pin(&self) -> Result<PinId, TransferError> {
        let pins = self.pins.clone();
        self.control.checkpoint().await?;
        Ok(spawn_blocking(move || pins.pin(())).await??)
    }

    /// Waits until the shard needs a snapshot, and pulls it. Returns the snapshot's LSN once it is complete and durable, or
    /// `None` if the shard must be closed for [`SnapshotTarget::pull_in_place`].
    pub async fn pull_when_needed(&self) -> Option<Lsn> {
        let mut status = self.shard.status();
        // Whether the incoming directory may have the files of an unfinished pull, also from before a restart. They are
        // removed if the member catches up without them.
        let mut may_have_files = true;
        let mut is_unusable = self.repairs.needs_snapshot.subscribe();
        let is_behind = |status: &ShardStatus| status.snapshot_needed.is_some() || status.is_waiting_for_space;
        loop {
            let is_due = |status: &ShardStatus| is_behind(status) || (status.caught_up && may_have_files);
            let is_repair = tokio::select! {
                biased;
                true = async { is_unusable.wait_for(|is| *is).await.is_ok() } => true,
                true = async { status.wait_for(is_due).await.is_ok() } => false,
                else => break,
            };

            may_have_files = is_repair || is_behind(&status.borrow());
            if !may_have_files {
                // The log was enough after all. Usually the directory does not exist.
                self.snapshots.shortage.lock().take();
                self.snapshots.remove_incoming().await;
                continue;
            }

            let pulled = if is_repair { self.pull_for_repair().await } else { self.pull_from_leader().await };
            match pulled {
                Pulled::Complete(lsn) => return Some(lsn),
                Pulled::NeedsOldSpace => return None,
                Pulled::Nothing => {}
            }

            tokio::select! {
                () = self.snapshots.pause() => {}
                _ = async { status.wait_for(|status| !is_behind(status)).await.is_ok() }, if !is_repair => {}
            }
        }
        std::future::pending().await
    }

    /// Whether the pulled snapshot must be installed even if this member has applied later entries.
    pub fn has_pulled_for_repair(&self) -> bool {
        self.repairs.log_hold.lock().is_some()
    }

    /// Pulls once from the leader, if that no longer has this member's next entry.
    ///
    /// Otherwise this member is refusing entries because its disk is full (`is_waiting_for_space`), and so cannot reach
    /// those that would free space, such as the deletion of a topic. It then asks for a later snapshot, and takes it
    /// only if that frees space.
    async fn pull_from_leader(&self) -> Pulled {
        let needed = self.shard.status().borrow().snapshot_needed.clone();
        if let Some(needed) = needed {
            if self.snapshots.shortage().is_none() {
                tracing::info!(
                    from = needed.from.id.node.0,
                    applied_lsn = self.shard.applied().0,
                    "pulling a snapshot"
                );
            }
            let from = self.network.address_of(&needed.from);
            // If only this member is full, the others do not need it, and a larger state would only use up its last
            // space. Any snapshot of the leader is recent enough, so the lowest LSN is 0.
            let mode = if self.is_only_full_member() { Mode::Shrink } else { Mode::Beside };
            return self.snapshots.attempt(&from, Lsn(0), mode, self.network.credentials()).await;
        }

        sleep(FULL_DISK_PATIENCE).await;
        let is_waiting = self.shard.status().borrow().is_waiting_for_space;
        let Some(from) = self.leader_address().filter(|_| is_waiting) else { return Pulled::Nothing };
        self.snapshots.attempt(&from, self.shard.applied().next(), Mode::Shrink, self.network.credentials()).await
    }

    /// Asks each other member once for a snapshot to replace the damaged state. The leader is asked last, because it
    /// has the most work.
    async fn pull_for_repair(&self) -> Pulled {
        let mut addresses = self.peer_addresses();
        let leader = self.leader_address();
        addresses.sort_by_key(|address| Some(address) == leader.as_ref());
        // The snapshot can be older than what this member has applied. So it must reach this member's own checkpoint,
        // and the log from there on is kept, to be applied again.
        let hold = (!addresses.is_empty()).then(|| self.control.hold_log());
        let checkpoint = self.shard.status().borrow().checkpoint;

        let pulled = self.snapshots.ask_each(&addresses, checkpoint, Mode::Beside, self.network.credentials()).await;
        if let Pulled::Complete(_) = pulled {
            *self.repairs.log_hold.lock() = hold;
        }
        pulled
    }
}

impl SnapshotTarget {
    /// Asks each member port once for a snapshot at `lsn_min` or later, and returns its LSN. Pauses before it fails. The
    /// shard must be closed.
    pub async fn pull_from_any(&self, addresses: &[String], lsn_min: Lsn, credentials: &Credentials) -> Option<Lsn> {
        if let Pulled::Complete(lsn) = self.ask_each(addresses, lsn_min, Mode::InPlace, credentials).await {
            return Some(lsn);
        }

        self.pause().await;
        None
    }

    /// Whether the shard was closed for [`Self::pull_in_place`].
    pub fn awaits_pull_in_place(&self) -> bool {
        self.incoming_dir.join(IN_PLACE_FILE).exists()
    }

    /// Pulls the snapshot for which the shard was closed, and returns whether it must be installed. If not, the shard can
    /// open, and asks again. `purged` is the last entry that its WAL no longer has.
    pub async fn pull_in_place(&self, purged: Lsn, credentials: &Credentials) -> bool {
        let path = self.incoming_dir.join(IN_PLACE_FILE);
        let request = std::fs::read_to_string(&path).unwrap_or_default();
        let request = request.split_once(' ').and_then(|(lsn, from)| Some((Lsn(lsn.parse().ok()?), from)));

        let mut pulled = Pulled::Nothing;
        if let Some((lsn, from)) = request {
            let addresses = vec![from.to_owned(); IN_PLACE_ATTEMPTS];
            pulled = self.ask_each(&addresses, lsn.max(purged), Mode::InPlace, credentials).await;
        }
        let _ = std::fs::remove_file(path);
        matches!(pulled, Pulled::Complete(_))
    }

    /// Why the last snapshot did not fit, with the figures.
    pub(crate) fn shortage(&self) -> Option<String> {
        let Shortage { needed, free, .. } = *self.shortage.lock().as_ref()?;
        Some(format!("disk full: {}", SnapshotError::NoRoom { needed, free }))
    }

    async fn ask_each(&self, addresses: &[String], lsn_min: Lsn, mode: Mode, credentials: &Credentials) -> Pulled {
        for from in addresses {
            if self.shortage().is_none() {
                tracing::info!(from, "pulling a snapshot to replace the state");
            }
            match self.attempt(from, lsn_min, mode, credentials).await {
                Pulled::Nothing => {}
                pulled => return pulled,
            }
        }
        Pulled::Nothing
    }

    /// Pulls once, and reports a failure.
    async fn attempt(&self, from: &str, lsn_min: Lsn, mode: Mode, credentials: &Credentials) -> Pulled {
        let began = Instant::now();
        match pull(credentials, from, self, lsn_min, mode).await {
            Ok(pulled) => return pulled,
            Err(TransferError::Snapshot(error @ SnapshotError::NoRoom { needed, free })) => {
                self.remove_incoming().await;

                let mut shortage = self.shortage.lock();
                if shortage.is_none() {
                    tracing::error!(
                        %error,
                        "this member cannot catch up until you delete a topic, free other space or enlarge the disk"
                    );
                }
                let pause = shortage.as_ref().map_or(RETRY_PAUSE, |last| SHORTAGE_PAUSE_MAX.min(2 * last.pause));
                *shortage = Some(Shortage { needed, free, pause: pause.max(SHORTAGE_PAUSE_FACTOR * began.elapsed()) });
            }
            Err(error) if mode == Mode::InPlace => tracing::warn!(
                from,
                %error,
                "cannot pull the snapshot; retrying. If the other members have moved, set cluster.join to their addresses"
            ),
            Err(error) => tracing::warn!(from, %error, "cannot pull the snapshot; retrying"),
        }
        Pulled::Nothing
    }

    /// Waits for the next attempt. After a shortage, that is when the disk has room, or the snapshot may have become smaller.
    async fn pause(&self) {
        let shortage = *self.shortage.lock();
        let began = Instant::now();
        let is_short = |last: Shortage| began.elapsed() < last.pause && free_bytes(&self.data_dir) < last.needed;

        sleep(RETRY_PAUSE).await;
        while shortage.is_some_and(is_short) {
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn remove_incoming(&self) {
        let incoming = self.incoming_dir.clone();
        let _ = spawn_blocking(move || std::fs::remove_dir_all(incoming)).await;
    }
}

/// A disk that cannot be measured counts as large enough.
fn free_bytes(dir: &Path) -> u64 {
    RealDisk::open(dir).and_then(|disk| disk.bytes_free()).unwrap_or(u64::MAX)
}

/// Fills the incoming directory from the member at `address`. The files are written on a blocking thread, which passes
/// each of its requests through a channel to this task.
async fn pull(
    credentials: &Credentials,
    address: &str,
    target: &SnapshotTarget,
    lsn_min: Lsn,
    mode: Mode,
) -> Result<Pulled, TransferError> {
    let mut stream = credentials.open(address, target.shard, ToMember::snapshot(Empty {})).await?;
    let Kind::Pin(pin) = receive(&mut stream).await? else { return Err(PeerError::Protocol.into()) };

    let to = target.incoming_dir.clone();
    let own = target.data_dir.join(Storage::shard_dir(target.shard));
    // The connection stays in this task, so that cancelling the task also ends the blocking thread.
    let (sender, mut requests) = mpsc::channel(1);
    let hold = target.tier.clone().map(|tier| move || tier.hold_incoming().map_err(|error| error.to_string()));
    let data_dir = target.data_dir.clone();
    let shortage = Arc::clone(&target.shortage);
    let address = address.to_owned();
    let span = tracing::Span::current();
    let pulling = spawn_blocking(move || {
        let _entered = span.enter();
        let mut exchange = |request: Bytes| {
            let (answer_sender, answer) = oneshot::channel::<Result<Bytes, String>>();
            let _ = sender.blocking_send((request, answer_sender));
            answer.blocking_recv().map_err(|_| "the node is stopping".to_owned())?
        };
        let lsn = Cell::new(Lsn(0));
        let old = OldState {
            dir: &own,
            is_open: mode != Mode::InPlace,
            must_shrink: mode == Mode::Shrink,
            check: &|meta| usable_lsn(meta, lsn_min).map(|usable| lsn.set(usable)),
            free_bytes: &|| free_bytes(&data_dir),
            on_fit: &|| *shortage.lock() = None,
        };

        let hold = hold.as_ref().map(|hold| hold as HoldChunks<'_>);
        let options = daybook_kv::Options::default();
        let pulled = match daybook_shard::snapshot::pull(PinId(pin), &mut exchange, &to, Some(&old), options, hold) {
            Err(SnapshotError::OldStateInUse) => {
                // Without an fsync: if the file is lost, the shard opens and asks again.
                std::fs::write(to.join(IN_PLACE_FILE), format!("{} {address}", lsn.get().0))?;
                return Ok(Pulled::NeedsOldSpace);
            }
            pulled => pulled?,
        };
        tracing::info!(
            lsn = lsn.get().0,
            bytes_received = pulled.bytes_received,
            bytes_reused = pulled.bytes_reused,
            bytes_in_bucket = pulled.bytes_in_bucket,
            "pulled a snapshot"
        );
        Ok(Pulled::Complete(lsn.get()))
    });

    while let Some((request, answer)) = requests.recv().await {
        let _ = answer.send(exchange(&mut stream, request, target).await.map_err(|error| error.to_string()));
    }
    pulling.await?
}

/// Returns the LSN of a snapshot, unless it is before `lsn_min`. The WAL may no longer contain the entries after that one.
fn usable_lsn(meta: &Meta, lsn_min: Lsn) -> Result<Lsn, String> {
    match Storage::checkpoint_id_in(|key| meta.get(key).cloned()).map_err(|error| error.to_string())? {
        Some((_, lsn)) if lsn >= lsn_min => Ok(lsn),
        Some((_, lsn)) => Err(format!("the snapshot is too old: it is at LSN {lsn}, but {lsn_min} is needed")),
        None => Err(TransferError::NoCheckpoint.to_string()),
    }
}

async fn exchange(
    stream: &mut SnapshotStream,
    request: Bytes,
    target: &SnapshotTarget,
) -> Result<Bytes, TransferError> {
    stream.send(&SnapshotPart { kind: Some(Kind::Data(request)) }).await?;
    let Kind::Data(answer) = receive(stream).await? else { return Err(PeerError::Protocol.into()) };
    metrics::counter!("daybook_cluster_snapshot_received_bytes_total").increment(answer.len() as u64);
    target.received_bytes.fetch_add(answer.len() as u64, Ordering::Relaxed);
    Ok(answer)
}

pub(crate) fn to_part(part: Result<Kind, TransferError>) -> SnapshotPart {
    SnapshotPart { kind: Some(part.unwrap_or_else(|error| Kind::Error(error.to_string()))) }
}

/// The reverse of [`to_part`], with a time limit.
pub(crate) async fn receive<Sent>(stream: &mut MemberStream<Sent, SnapshotPart>) -> Result<Kind, TransferError> {
    let part = timeout(ANSWER_TIMEOUT, stream.receive()).await.map_err(PeerError::from)??;
    match part.kind.ok_or(PeerError::Protocol)? {
        Kind::Error(cause) => Err(TransferError::Sender { cause }),
        kind => Ok(kind),
    }
}
