//! The machine of one member: what outlasts a process, and what a node does around its shard (starting it, stopping
//! it and installing snapshots).

use std::error::Error;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use daybook_command::{Member, MemberId, SnapshotNeeded};
use daybook_handle::{ConsistentPrefix, ShardHandle};
use daybook_kv::Store;
use daybook_shard::{ClusterOptions, ElectionFloor, Execution, Shard, ShardControl, ShardOptions, StartMode, Storage};
use daybook_state::apply::ShardState;
use daybook_test_harness::disk::FaultDisk;
use daybook_types::{NodeId, ShardId};
use daybook_wal::{Background, Salvage, SyncPolicy, Wal, Witness};
use daybook_world::{Clock, Disk};
use parking_lot::Mutex;

use super::network::{Link, Socket};
use super::process::{Crash, Process, ProcessDisk, copy_index};
use crate::cluster::journal::Compared;
use crate::cluster::operator::Cluster;
use crate::cluster::run::{now_ms, random, sleep_ms, trace_member, within};

pub const SHARD_DIR: &str = "shard-0";
pub const WITNESS: &str = "shard-0.witness";
pub const WAL_DIR: &str = "shard-0/wal";
const PARTITIONS_DIR: &str = "shard-0/partitions";

/// The settings of all members. Sizes are small, so that a short run has checkpoints, purges and new segments.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub shard: ShardId,
    pub voters: usize,
    pub sync: SyncPolicy,
    pub segment_bytes: u64,
    pub checkpoint_wal_bytes: u64,
    pub log_keep_bytes: u64,
    /// The members of the second region.
    pub far_nodes: &'static [NodeId],
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            shard: ShardId(0),
            voters: 3,
            sync: SyncPolicy::Always,
            segment_bytes: 8192,
            checkpoint_wal_bytes: 8192,
            log_keep_bytes: 1 << 20,
            far_nodes: &[],
        }
    }
}

pub struct Machine {
    pub id: MemberId,
    shard: ShardId,
    mode: StartMode,
    clock: Arc<WallClock>,
    /// Set if the machine has replaced another. Messages are still delivered by node id.
    inherited_address: OnceLock<String>,
    pub state: Mutex<MachineState>,
}

#[derive(Default)]
pub struct MachineState {
    pub disk: FaultDisk,
    index: Option<Arc<Store>>,
    pub process: Option<Arc<Process>>,
    running: Option<Running>,
    /// Added to the 1 to 3 ms of an fsync of the WAL, also of one that has begun.
    pub sync_delay_ms: u64,
    /// A fault was injected that may stop the shard. Any other failure is a violation.
    pub may_fail: bool,
    pub failure: Option<String>,
    pub may_have_lost_writes: bool,
    /// For a replica of a data shard.
    pub floor: Option<ElectionFloor>,
    /// All shards of a node share it.
    pub prefix: ConsistentPrefix,
    /// Files were damaged, and the member has not caught up since.
    pub is_damaged: bool,
    /// Without this, a member that considers its log incomplete is a violation.
    pub was_ever_damaged: bool,
    /// The process is about to restart with a snapshot.
    pub is_pulling: bool,
    pub snapshots: usize,
    must_restart: bool,
}

/// A shard that has started.
#[derive(Clone)]
pub struct Running {
    pub shard: ShardHandle,
    pub control: ShardControl,
    pub state: Compared,
    pub wal: Weak<Wal>,
    pub process: Arc<Process>,
}

/// The last checkpoint of another member.
pub struct Snapshot {
    pub disk: FaultDisk,
    pub index: Arc<Store>,
}

#[derive(Debug, Default)]
struct WallClock {
    error_ms: AtomicI64,
}

impl Clock for WallClock {
    fn now_ms(&self) -> i64 {
        true_time_ms() + self.error_ms.load(Ordering::Relaxed)
    }

    fn elapsed_ms(&self) -> i64 {
        now_ms() as i64
    }
}

pub fn true_time_ms() -> i64 {
    1_800_000_000_000 + now_ms() as i64
}

impl Machine {
    pub fn new(id: MemberId, shard: ShardId, mode: StartMode) -> Arc<Self> {
        Arc::new(Self {
            id,
            shard,
            mode,
            clock: Arc::default(),
            inherited_address: OnceLock::new(),
            state: Mutex::default(),
        })
    }

    pub fn member(&self) -> Member {
        let address = self.inherited_address.get().cloned().unwrap_or_else(|| self.id.node.to_string());
        Member { id: self.id, address: address.into() }
    }

    /// Call this before the first process of the machine has run.
    pub fn take_address_of(&self, old: &Self) {
        self.inherited_address.set(old.member().address.to_string()).unwrap();
    }

    /// Gives a machine that has not run yet a copy of `snapshot`, and an empty log that begins after it.
    pub fn install(&self, snapshot: &Snapshot) {
        let mut state = self.state.lock();
        copy_files(&snapshot.disk, &state.disk, Path::new(PARTITIONS_DIR));
        state.index = Some(copy_index(&snapshot.index));

        let checkpoint = Storage::checkpoint_id(&snapshot.index).unwrap();
        state.disk.create_dir_all(Path::new(WAL_DIR)).unwrap();
        let log = Salvage::plan(&state.disk, Path::new(WAL_DIR), checkpoint).unwrap();
        log.without_entries().rewrite(&state.disk).unwrap();
    }

    /// `None` unless the machine is running.
    pub fn snapshot(&self) -> Option<Snapshot> {
        let snapshot = Snapshot { disk: FaultDisk::new(), index: copy_index(&self.running()?.process.index) };
        copy_files(&self.state.lock().disk, &snapshot.disk, Path::new(PARTITIONS_DIR));
        Some(snapshot)
    }

    pub fn prefix(&self) -> ConsistentPrefix {
        self.state.lock().prefix.clone()
    }

    pub fn running(&self) -> Option<Running> {
        self.state.lock().running.clone().filter(|running| running.process.is_alive())
    }

    /// The shard, which must be running.
    pub fn up(&self) -> Running {
        self.running().unwrap_or_else(|| panic!("member {} is not running", self.id))
    }

    /// Starts a process, unless there is one.
    pub fn start(self: &Arc<Self>, cluster: &Arc<Cluster>) {
        let mut state = self.state.lock();
        if state.process.is_none() {
            self.trace("starts");
            let process = Process::new(state.index.take().unwrap_or_else(|| Arc::new(Store::in_memory())));
            state.process = Some(process.clone());
            state.failure = None;
            tokio::spawn(self.clone().run(cluster.clone(), process));
        }
    }

    pub async fn crash(&self, crash: Crash) {
        while let Some(process) = self.process() {
            process.crash(crash);
            sleep_ms(1).await;
        }
    }

    /// Crashes after `steps` more disk operations and messages, or after half a second.
    pub async fn crash_after(&self, steps: u64, crash: Crash) {
        if let Some(process) = self.process() {
            process.faults.lock().crash_after = Some((steps, crash));
            within(500, process.crashed()).await;
        }
        self.crash(crash).await;
    }

    /// An orderly stop.
    pub async fn stop(&self) {
        self.trace("begins to stop");
        while let Some(process) = self.process() {
            process.stop.notify_one();
            sleep_ms(20).await;
        }
    }

    pub fn delay_syncs(&self, delay_ms: u64) {
        self.trace(format_args!("has fsyncs delayed by {delay_ms} ms"));
        self.state.lock().sync_delay_ms = delay_ms;
    }

    pub fn set_clock_error(&self, error_ms: i64) {
        self.trace(format_args!("has a clock error of {error_ms} ms"));
        self.clock.error_ms.store(error_ms, Ordering::Relaxed);
    }

    pub fn has_wrong_clock(&self) -> bool {
        self.clock.error_ms.load(Ordering::Relaxed) != 0
    }

    /// Whether the member may lack something that it has acknowledged.
    pub fn may_have_forgotten(&self) -> bool {
        let is_log_incomplete = self.is_log_incomplete();
        let state = self.state.lock();
        is_log_incomplete || state.is_damaged || state.may_have_lost_writes
    }

    fn is_log_incomplete(&self) -> bool {
        let witness = Witness::open(Arc::new(self.state.lock().disk.clone()), WITNESS.into()).unwrap();
        witness.get().is_some_and(|known| known.is_log_incomplete)
    }

    pub fn trace(&self, event: impl std::fmt::Display) {
        trace_member(self.shard, self.id, event);
    }

    pub fn process(&self) -> Option<Arc<Process>> {
        self.state.lock().process.clone()
    }

    async fn run(self: Arc<Self>, cluster: Arc<Cluster>, process: Arc<Process>) {
        let mut snapshot = None;
        match process.unless_crashed(self.open(&cluster, &process)).await {
            Some(Ok(shard)) => match process.unless_crashed(self.serve(&cluster, &process, &shard)).await {
                Some(pulled) => snapshot = process.unless_crashed(shard.stop()).await.and(pulled),
                None => shard.abort().await,
            },
            Some(Err(error)) => self.note_failure(&error.to_string()),
            None => {}
        }
        let was_orderly = process.is_alive();
        process.crash(Crash::Kill);
        let (crash, index) = process.crashed().await;
        self.trace(if was_orderly { "has stopped".to_owned() } else { format!("has crashed: {crash:?}") });

        let mut state = self.state.lock();
        state.process = None;
        state.running = None;
        state.index = Some(index.clone());
        state.is_pulling = false;
        match crash {
            Crash::Kill => cluster.network.close_connections(self.id),
            Crash::PowerCut => {
                state.disk = state.disk.power_cut(random(0..u64::MAX));
                state.may_have_lost_writes |= cluster.settings.sync == SyncPolicy::Os;
            }
        }
        if std::mem::take(&mut state.must_restart) && was_orderly {
            drop(state);
            return self.start(&cluster);
        }
        let Some(snapshot) = snapshot else { return };
        let lsn = Storage::checkpoint_lsn(&snapshot.index).unwrap();
        if lsn > Storage::checkpoint_lsn(&index).unwrap() {
            self.trace(format_args!("installs a snapshot at {lsn:?}"));
            copy_files(&state.disk, &snapshot.disk, Path::new(WAL_DIR));
            copy_files(&state.disk, &snapshot.disk, Path::new(WITNESS));
            state.disk = snapshot.disk;
            state.index = Some(snapshot.index);
            state.snapshots += 1;
        }
        drop(state);
        self.start(&cluster);
    }

    async fn open(
        self: &Arc<Self>,
        cluster: &Cluster,
        process: &Arc<Process>,
    ) -> Result<Shard, Box<dyn Error + Send + Sync>> {
        let Settings { sync, segment_bytes, checkpoint_wal_bytes, log_keep_bytes, .. } = cluster.settings;
        let disk: Arc<dyn Disk> =
            Arc::new(ProcessDisk { process: process.clone(), disk: self.state.lock().disk.clone() });
        let wal =
            daybook_wal::Options { segment_bytes, first_segment_bytes: segment_bytes / 2, spare_segments_max: 1, sync };
        let open_wal = || Wal::open_without_threads(disk.clone(), Path::new(WAL_DIR), wal.clone());
        let (wal, background) = Storage::recover_wal(&disk, Path::new(SHARD_DIR), &process.index, open_wal)?;
        let storage = Storage::from_parts(&disk, Path::new(SHARD_DIR), process.index.clone(), wal)?;
        tokio::spawn(self.clone().sync(background));
        let wal = Arc::downgrade(&storage.wal);

        let state = ShardState::restore(&storage.kv)?;
        let handle = ShardHandle::read_only(self.shard, state.derived(), storage.files.clone());
        let state = cluster.journal.over(self.id, state, Storage::checkpoint_lsn(&storage.kv)?);
        let options = ShardOptions {
            node: self.id.node,
            shard: self.shard,
            in_flight_bytes_max: 1 << 20,
            checkpoint_wal_bytes,
            checkpoint_interval: Duration::from_secs(3600),
        };
        let floor = self.state.lock().floor.clone();
        let membership = ClusterOptions {
            floor,
            gate: Some(self.prefix().gate(self.shard)),
            incarnation: self.id.incarnation,
            address: self.member().address,
            transport: Arc::new(Socket {
                network: cluster.network.clone(),
                node: self.id.node,
                process: process.clone(),
            }),
            mode: self.mode,
            heartbeat_interval: Duration::from_millis(if self.shard == ShardId(0) { 100 } else { 200 }),
            log_keep_bytes,
            may_have_lost_writes: self.state.lock().may_have_lost_writes,
            execution: Execution::Inline { seed: random(0..u64::MAX) },
            ..ClusterOptions::default()
        };
        let shard = Shard::start_member(storage, state.clone(), self.clock.clone(), options, membership).await?;
        if self.is_log_incomplete() {
            self.trace("has an incomplete log");
            assert!(self.state.lock().was_ever_damaged, "member {} reports damage that did not happen", self.id);
        }

        cluster.network.listen(self.id.node, shard.inbound());
        let handle = handle.connected(shard.sender(), shard.status()).with_clock(shard.clock());
        self.prefix().follow(&handle);
        self.state.lock().running =
            Some(Running { shard: handle, control: shard.control(), state, wal, process: process.clone() });
        Ok(shard)
    }

    async fn sync(self: Arc<Self>, background: Background) {
        while background.due().await {
            sleep_ms(random(1..4)).await;
            let mut waited_ms = 0;
            while waited_ms < self.state.lock().sync_delay_ms {
                sleep_ms(20).await;
                waited_ms += 20;
            }
            background.run();
        }
    }

    /// Follows the status until the shard must stop. Returns the snapshot to install, if that is the reason.
    async fn serve(&self, cluster: &Cluster, process: &Process, shard: &Shard) -> Option<Snapshot> {
        let mut status = shard.status();
        let follow = async {
            loop {
                let now = status.borrow_and_update().clone();
                if let Some(leadership) = now.leadership {
                    cluster.journal.note_leader(self.shard, leadership.term, self.id);
                }
                if now.is_log_damaged {
                    self.trace("restarts to repair its log");
                    self.state.lock().must_restart = true;
                    return None;
                }
                if let Some(failure) = &now.failure {
                    self.note_failure(failure);
                    break;
                }
                self.state.lock().may_have_lost_writes &= !now.caught_up;
                let has_damaged_file = self.running().and_then(|running| running.wal.upgrade()?.damaged()).is_some();
                self.state.lock().is_damaged &= !now.caught_up || has_damaged_file;
                if let Some(needed) = &now.snapshot_needed {
                    let snapshot = self.pull(cluster, needed);
                    self.state.lock().is_pulling = snapshot.is_some();
                    sleep_ms(random(10..400)).await;
                    if snapshot.is_some() {
                        return snapshot;
                    }
                } else if status.changed().await.is_err() {
                    self.note_failure("the shard ended without a cause");
                    break;
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = process.stop.notified() => None,
            snapshot = follow => snapshot,
        }
    }

    fn pull(&self, cluster: &Cluster, needed: &SnapshotNeeded) -> Option<Snapshot> {
        let faults = cluster.network.faults(self.id.node, needed.from.id.node);
        if faults.contains(&Link::Cut) || faults.contains(&Link::Stalled) {
            return None;
        }
        cluster.machines().into_iter().find(|machine| machine.id == needed.from.id)?.snapshot()
    }

    fn note_failure(&self, cause: &str) {
        self.trace(format_args!("has failed: {cause}"));
        let mut state = self.state.lock();
        assert!(state.may_fail, "member {} has failed: {cause}", self.id);
        state.failure = Some(cause.to_owned());
    }
}

fn copy_files(from: &FaultDisk, to: &FaultDisk, path: &Path) {
    match from.contents(path) {
        Some(bytes) => to.plant(path, bytes),
        None => from.list(path).unwrap().iter().for_each(|name| copy_files(from, to, &path.join(name))),
    }
}
