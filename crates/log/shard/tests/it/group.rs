//! Members with simulated disks, a network with a fixed delay, and a state machine that lists the values written.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_command::state_machine::{ApplyError, CheckpointContent, EntryId, StateMachine};
use daybook_command::{
    Command, DeleteGroup, Entry, Outcome, Pending, ProducerIdAllocated, ProposeError, ShardStatus, Terms,
};
use daybook_kv::{Op, Space, Store};
use daybook_shard::{
    ClusterOptions, Execution, Inbound, Lane, Member, MemberId, Shard, ShardControl, ShardOptions, StartMode, Storage,
    Transport,
};
use daybook_test_harness::disk::FaultDisk;
use daybook_types::{GroupId, NodeId, ProducerEpoch, ProducerId, ShardId, TimestampMs};
use daybook_wal::{SyncPolicy, Wal};
use daybook_world::{Clock, Disk};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

pub const MS: Duration = Duration::from_millis(1);
pub const SECOND: Duration = Duration::from_secs(1);

pub struct Group {
    pub nodes: Vec<Node>,
    pub network: Arc<Mutex<Network>>,
    pub options: ClusterOptions,
    pub sync: SyncPolicy,
    pub checkpoint_wal_bytes: u64,
    pub has_threads: bool,
    /// Replaces the simulated disk of member 0, which is slow for large amounts.
    pub real_disk: Option<Arc<dyn Disk>>,
    starts: u64,
}

pub struct Node {
    pub shard: Option<Shard>,
    pub disk: FaultDisk,
    pub kv: Arc<Store>,
    pub sync_time: Arc<Mutex<Duration>>,
    pub state: Arc<Mutex<MemberState>>,
    lost_power: bool,
}

#[derive(Default)]
pub struct MemberState {
    pub values: Vec<u8>,
    pub times: Vec<TimestampMs>,
    /// The next checkpoint completes only when the sender is dropped.
    pub checkpoint_gate: Option<oneshot::Receiver<()>>,
    /// Apply and checkpoints panic.
    pub has_bug: bool,
}

#[derive(Debug, Default)]
pub struct Network {
    inbound: BTreeMap<usize, Inbound>,
    /// Sender and receiver.
    pub cut: BTreeSet<(usize, usize)>,
    /// Sender and receiver. Their messages wait for [`Group::deliver_held`].
    pub holds: BTreeSet<(usize, usize)>,
    held: Vec<(usize, Bytes)>,
    pub delay: Duration,
    pub duplicates: bool,
    /// The number of messages on the lane of the log.
    pub appends: usize,
    /// The last large message.
    pub captured: Bytes,
}

#[derive(Debug)]
struct Wire {
    from: usize,
    network: Arc<Mutex<Network>>,
    queue: mpsc::UnboundedSender<(Instant, usize, Bytes)>,
}

struct Values(Arc<Mutex<MemberState>>);

#[derive(Debug)]
struct FixedClock(i64);

pub fn id(node: usize) -> MemberId {
    MemberId { node: NodeId(node as u32), incarnation: node as u32 * 7 }
}

pub fn member(node: usize) -> Member {
    Member { id: id(node), address: node.to_string().into() }
}

impl Group {
    /// Member 0 leads.
    pub async fn of(voters: usize) -> Self {
        Self::with(voters, |_| {}).await
    }

    pub async fn with(voters: usize, configure: impl FnOnce(&mut Self)) -> Self {
        let network = Arc::new(Mutex::new(Network { delay: MS, ..Network::default() }));
        let options = ClusterOptions::default();
        let sync = SyncPolicy::Always;
        let mut group = Self {
            nodes: Vec::new(),
            network,
            options,
            sync,
            checkpoint_wal_bytes: 1 << 30,
            has_threads: false,
            real_disk: None,
            starts: 0,
        };
        configure(&mut group);
        for _ in 0..voters {
            group.add_learner().await;
        }
        group.control(0).set_voters((0..voters).map(id).collect()).await.unwrap();
        group.until("all catch up", || group.running().all(|node| group.status(node).caught_up)).await;
        sleep(SECOND).await;
        group
    }

    pub async fn add_learner(&mut self) {
        let node = self.nodes.len();
        let disk = FaultDisk::new();
        let kv = Arc::new(Store::in_memory());
        let sync_time = Arc::new(Mutex::new(MS));
        self.nodes.push(Node { shard: None, disk, kv, sync_time, state: Arc::default(), lost_power: false });
        self.start(node).await;
        self.control(self.leader().await).add_learner(member(node)).await.unwrap();
    }

    pub async fn start(&mut self, node: usize) {
        self.starts += 1;
        let storage = self.open(node);
        let transport = self.connect(node);
        let own = &mut self.nodes[node];
        own.state.lock().values = own.kv.get(Space::Meta, b"values").unwrap().unwrap_or_default().into();
        let options = ShardOptions {
            node: id(node).node,
            shard: ShardId(0),
            in_flight_bytes_max: 1 << 20,
            checkpoint_wal_bytes: self.checkpoint_wal_bytes,
            checkpoint_interval: 3600 * SECOND,
        };
        let cluster = ClusterOptions {
            incarnation: id(node).incarnation,
            address: member(node).address,
            transport,
            mode: if node == 0 { StartMode::Found } else { StartMode::Join },
            may_have_lost_writes: own.lost_power && self.sync == SyncPolicy::Os,
            execution: if self.has_threads { Execution::Thread } else { Execution::Inline { seed: self.starts } },
            ..self.options.clone()
        };
        // Each member's clock is behind that of the one before it.
        let clock = Arc::new(FixedClock(1_000 - node as i64));
        let shard =
            Shard::start_member(storage, Values(Arc::clone(&own.state)), clock, options, cluster).await.unwrap();
        self.network.lock().inbound.insert(node, shard.inbound());
        own.shard = Some(shard);
    }

    fn open(&self, node: usize) -> Storage {
        let own = &self.nodes[node];
        let disk = self.real_disk.clone().filter(|_| node == 0).unwrap_or_else(|| Arc::new(own.disk.clone()));
        let dir = Path::new("shard");
        let options = daybook_wal::Options {
            segment_bytes: 1 << 18,
            first_segment_bytes: 1 << 18,
            spare_segments_max: 0,
            sync: self.sync,
        };
        let (wal, background) = Wal::open_without_threads(Arc::clone(&disk), &Storage::wal_dir(dir), options).unwrap();
        let sync_time = Arc::clone(&own.sync_time);
        tokio::spawn(async move {
            while background.due().await {
                let began = Instant::now();
                while began.elapsed() < *sync_time.lock() {
                    sleep(MS).await;
                }
                background.run();
            }
        });
        Storage::from_parts(&disk, dir, Arc::clone(&own.kv), wal).unwrap()
    }

    fn connect(&self, from: usize) -> Arc<dyn Transport> {
        let (queue, mut queued) = mpsc::unbounded_channel::<(Instant, usize, Bytes)>();
        let network = Arc::clone(&self.network);
        tokio::spawn(async move {
            while let Some((due, to, message)) = queued.recv().await {
                sleep_until(due).await;
                if let Some(inbound) = network.lock().inbound.get(&to) {
                    inbound.deliver(message).unwrap();
                }
            }
        });
        Arc::new(Wire { from, network: Arc::clone(&self.network), queue })
    }

    pub async fn stop(&mut self, node: usize) {
        self.nodes[node].shard.take().unwrap().stop().await;
    }

    /// Ends the process. The operating system keeps what was written, and closes the connections.
    pub async fn kill(&mut self, node: usize) {
        self.nodes[node].shard.take().unwrap().abort().await;
        sleep(2 * MS).await;
        self.running().for_each(|other| self.shard(other).inbound().disconnected(id(node)));
    }

    pub async fn cut_power(&mut self, node: usize) {
        let own = &mut self.nodes[node];
        own.disk = own.disk.power_cut(self.starts + node as u64);
        own.lost_power = true;
        own.shard.take().unwrap().abort().await;
    }

    /// Waits for the leader's notice, and restarts the member with the leader's checkpoint.
    pub async fn install_snapshot(&mut self, node: usize) {
        self.until("a snapshot is needed", || self.status(node).snapshot_needed.is_some()).await;
        let needed = self.status(node).snapshot_needed.unwrap();
        self.stop(node).await;
        let source = &self.nodes[needed.from.address.parse::<usize>().unwrap()].kv;
        assert!(Storage::checkpoint_lsn(source).unwrap() >= Some(needed.lsn));
        let all = source.scan(Space::Meta, &[]).map(Result::unwrap);
        self.nodes[node]
            .kv
            .commit(all.map(|(key, value)| Op::Put { space: Space::Meta, key, value }).collect())
            .unwrap();
        self.start(node).await;
    }

    pub fn isolate(&self, node: usize) {
        self.network.lock().cut.extend((0..self.nodes.len()).flat_map(|other| [(node, other), (other, node)]));
    }

    /// Delivers the messages that were held so far, even if their link has been cut since.
    pub fn deliver_held(&self) {
        let held = std::mem::take(&mut self.network.lock().held);
        assert!(!held.is_empty());
        for (to, message) in held {
            self.shard(to).inbound().deliver(message).unwrap();
        }
    }

    pub fn heal(&self) {
        self.network.lock().cut.clear();
    }

    pub fn shard(&self, node: usize) -> &Shard {
        self.nodes[node].shard.as_ref().unwrap()
    }

    pub fn control(&self, node: usize) -> ShardControl {
        self.shard(node).control()
    }

    pub fn status(&self, node: usize) -> ShardStatus {
        self.shard(node).status().borrow().clone()
    }

    pub fn values(&self, node: usize) -> Vec<u8> {
        self.nodes[node].state.lock().values.clone()
    }

    pub fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].shard.is_some())
    }

    pub fn leading(&self) -> Option<usize> {
        self.running().find(|node| self.status(*node).leadership.is_some())
    }

    pub async fn leader(&self) -> usize {
        self.until("a member leads", || self.leading().is_some()).await;
        self.leading().unwrap()
    }

    /// Proposes a command of 1 KiB. The answer is the position of `value` in the list.
    pub async fn submit(&self, node: usize, value: u8, terms: Terms) -> Pending<i64> {
        let command = DeleteGroup { group: GroupId(format!("{value:1024}").into()) }.into();
        let unpack = |outcomes: Vec<Outcome>| match outcomes.as_slice() {
            [Outcome::AllocateProducerId(allocated)] => Some(allocated.id.0),
            _ => None,
        };
        self.shard(node).sender().send_with(vec![command], terms, unpack).await.unwrap()
    }

    pub async fn write(&self, node: usize, value: u8) -> Result<i64, ProposeError> {
        Ok(self.submit(node, value, Terms::default()).await.await?.answer)
    }

    /// Each value must end up at its own position.
    pub async fn write_all(&self, node: usize, values: std::ops::Range<u8>) {
        for value in values {
            assert_eq!(self.write(node, value).await, Ok(value.into()));
        }
    }

    /// Waits until all running members have exactly the values below `end`.
    pub async fn agree_on(&self, end: u8) {
        self.until("all members agree", || self.running().all(|node| self.values(node).into_iter().eq(0..end))).await;
    }

    pub async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let began = Instant::now();
        while !holds() {
            let all = || self.running().map(|node| (self.values(node).len(), self.status(node))).collect::<Vec<_>>();
            assert!(began.elapsed() < 60 * SECOND, "waiting until {what}: {:?}", all());
            sleep(5 * MS).await;
        }
    }
}

impl Transport for Wire {
    fn send(&self, to: &Member, lane: Lane, message: Vec<Bytes>) {
        let mut network = self.network.lock();
        let to = to.address.parse().unwrap();
        let message = Bytes::from(message.concat());
        network.appends += usize::from(lane == Lane::Log);
        if message.len() > 1024 {
            network.captured = message.clone();
        }
        if network.holds.contains(&(self.from, to)) {
            network.held.push((to, message));
        } else if !network.cut.contains(&(self.from, to)) {
            for _ in 0..=u8::from(network.duplicates) {
                let _ = self.queue.send((Instant::now() + network.delay, to, message.clone()));
            }
        }
    }
}

impl StateMachine for Values {
    fn apply(&mut self, _at: EntryId, entry: &Entry) -> Result<Vec<Outcome>, ApplyError> {
        let mut state = self.0.lock();
        assert!(!state.has_bug, "planted");

        state.times.push(entry.time);
        let apply = |command: &Command| {
            if matches!(command, Command::SyncLog(_)) {
                return Outcome::SyncLog(());
            }
            let Command::DeleteGroup(command) = command else { panic!("the tests propose only one kind of command") };
            let id = ProducerId(state.values.len() as i64);
            state.values.push(command.group.0[..1024].trim().parse().unwrap());
            Outcome::AllocateProducerId(ProducerIdAllocated { id, epoch: ProducerEpoch(0) })
        };
        Ok(entry.commands.iter().map(apply).collect())
    }

    fn apply_empty(&mut self, _at: EntryId) {}

    fn take_checkpoint(&mut self) -> CheckpointContent {
        assert!(!self.0.lock().has_bug, "planted");

        let put = Op::Put { space: Space::Meta, key: "values".into(), value: self.0.lock().values.clone().into() };
        let mut content = CheckpointContent { ops: vec![put], ..CheckpointContent::default() };
        if let Some(gate) = self.0.lock().checkpoint_gate.take() {
            content.on_published.push(Box::new(|| gate.blocking_recv().unwrap_or_default()));
        }
        content
    }
}

impl Clock for FixedClock {
    fn now_ms(&self) -> i64 {
        self.0
    }
}
