//! Clients that write and read through all members, and the final check of what they were answered.

mod events;
mod producers;
mod staging;
mod transactions;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use daybook_command::{CreateTopic, Proposable, ProposeError};
use daybook_handle::{Isolation, ShardHandle};
use daybook_record::Record;
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, ProducerId, TopicId, TopicName};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::cluster::operator::Cluster;
use crate::cluster::run::{chance, pick, random, sleep_ms, trace, within};
use crate::cluster::world::Running;

/// After this time a client treats the outcome of a request as unknown.
const REQUEST_MS_MAX: u64 = 2500;

#[derive(Clone, Copy)]
pub enum Topic {
    Events = 1,
    Records,
    Transactions,
}

impl Topic {
    pub fn partition(self, index: usize) -> PartitionId {
        PartitionId { topic: TopicId::from_bytes([self as u8; 16]), index: PartitionIndex(index as i32) }
    }
}

pub struct Workload {
    cluster: Arc<Cluster>,
    clients: Mutex<Vec<JoinHandle<()>>>,
    stopping: AtomicBool,
    /// A deliberate bug, which the checkers must find.
    pub skips_barriers: AtomicBool,
    /// Ends the pauses of the clients.
    burst: tokio::sync::Notify,
    pause_ms_max: u64,
    /// Whether the topics without events are in data shards.
    is_spread: bool,
    /// The checkers of events and transactions cannot judge a history in which a promotion has lost writes.
    follows_promotion: AtomicBool,
    acknowledged: Mutex<Lsn>,
    producer_ids: Mutex<BTreeSet<ProducerId>>,
    events: Mutex<daybook_test_history::linear::History>,
    records: Mutex<Vec<producers::Sent>>,
    transactions: Mutex<daybook_test_history::transactions::History>,
}

/// Why a request has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unanswered {
    NotApplied,
    Unknown,
}

impl Workload {
    /// Creates the topics and starts the clients. Each pauses for up to `pause_ms_max` between its operations.
    pub async fn start(cluster: &Arc<Cluster>, pause_ms_max: u64) -> Arc<Self> {
        let [leader] = cluster.roles().await;
        let is_spread = !leader.up().shard.shard_map().borrow().shards.is_empty();
        let config = |topic| match topic {
            Topic::Events => ("daybook.streams".to_owned(), "true".to_owned()),
            _ if is_spread => ("daybook.spread".to_owned(), "true".to_owned()),
            _ => ("daybook.streams".to_owned(), "false".to_owned()),
        };

        let topics = [(Topic::Events, "account"), (Topic::Records, "records"), (Topic::Transactions, "transactions")];
        let topics = topics.map(|(topic, name)| CreateTopic {
            id: topic.partition(0).topic,
            name: TopicName::new(name).unwrap(),
            partitions: 2,
            configs: vec![config(topic)],
        });
        assert!(leader.up().shard.propose_all(topics.to_vec()).await.unwrap().iter().all(Result::is_ok));
        Self::start_clients(cluster, pause_ms_max, is_spread)
    }

    /// Starts new clients after a promotion that has kept the plain records below `records_end`.
    pub fn continue_on(&self, cluster: &Arc<Cluster>, records_end: Offset) -> Arc<Self> {
        let mut records = self.records.lock().clone();
        for lost in records.iter_mut().filter(|sent| sent.is_ok_and(|offset| offset >= records_end)) {
            *lost = Err(Unanswered::NotApplied);
        }
        if records != *self.records.lock() {
            trace("acknowledged records are lost");
        }

        let next = Self::start_clients(cluster, self.pause_ms_max, self.is_spread);
        next.follows_promotion.store(true, Ordering::Relaxed);
        *next.records.lock() = records;
        *next.producer_ids.lock() = std::mem::take(&mut *self.producer_ids.lock());
        *next.events.lock() = std::mem::take(&mut *self.events.lock());
        next
    }

    fn start_clients(cluster: &Arc<Cluster>, pause_ms_max: u64, is_spread: bool) -> Arc<Self> {
        let workload = Arc::new(Self {
            cluster: cluster.clone(),
            clients: Mutex::default(),
            stopping: AtomicBool::new(false),
            skips_barriers: AtomicBool::new(false),
            burst: tokio::sync::Notify::new(),
            pause_ms_max,
            is_spread,
            follows_promotion: AtomicBool::new(false),
            acknowledged: Mutex::default(),
            producer_ids: Mutex::default(),
            events: Mutex::default(),
            records: Mutex::default(),
            transactions: Mutex::default(),
        });
        *workload.clients.lock() = vec![
            tokio::spawn(events::write(workload.clone())),
            tokio::spawn(events::write(workload.clone())),
            tokio::spawn(producers::idempotent(workload.clone())),
            tokio::spawn(producers::without_retries(workload.clone())),
            tokio::spawn(transactions::write(workload.clone())),
            tokio::spawn(transactions::consume(workload.clone())),
        ];
        workload
    }

    /// The records of the plain producers whose outcome is not known.
    pub fn unknown_records(&self) -> usize {
        self.records.lock().iter().filter(|sent| **sent == Err(Unanswered::Unknown)).count()
    }

    /// Makes all pausing clients send now, so that a fault meets requests in flight.
    pub fn burst(&self) {
        self.burst.notify_waiters();
    }

    /// Waits until each client has completed its operation.
    pub async fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.burst();
        let clients = std::mem::take(&mut *self.clients.lock());
        for client in clients {
            self.cluster.expect("the clients finish", client).await.unwrap();
        }
    }

    /// Ends the clients in the middle of their operations.
    pub fn kill(&self) {
        self.clients.lock().drain(..).for_each(|client| client.abort());
    }

    pub async fn stop_and_abort(&self) {
        self.stop().await;
        self.cluster.expect("open transactions are aborted", transactions::initialize(self)).await;
    }

    /// Repairs the cluster, stops the clients, and checks their histories against the contents of the members.
    pub async fn finish(&self) {
        self.cluster.repair().await;
        self.stop_and_abort().await;
        self.cluster.converge().await;
        let members: Vec<Running> = self.cluster.voters().iter().map(|voter| voter.up()).collect();
        let shard = pick(&members).shard;
        let expected = contents(&shard);
        for member in &members {
            member.state.compare_digest();
            assert!(contents(&member.shard) == expected, "the members have different records");
        }
        self.check(&shard, &shard);
    }

    /// Checks the histories against the events of `shard`, and the other topics of `records`.
    pub fn check(&self, shard: &ShardHandle, records: &ShardHandle) {
        if !self.follows_promotion.load(Ordering::Relaxed) {
            events::check(self, shard);
            transactions::check(self, records);
        }
        producers::check(self, records);
        trace(format_args!("the histories are valid up to LSN {}", shard.applied()));
    }

    /// Pauses, and returns whether the client is to continue.
    async fn pause(&self) -> bool {
        if !self.stopping.load(Ordering::Relaxed) {
            within(random(1..self.pause_ms_max), self.burst.notified()).await;
            sleep_ms(random(0..5)).await;
        }
        !self.stopping.load(Ordering::Relaxed)
    }

    /// A running member: often the leader, sometimes one that is cut off or was removed.
    async fn connect(&self) -> Running {
        loop {
            let prefers_leader = self.stopping.load(Ordering::Relaxed) || chance(30);
            let leader = prefers_leader.then(|| self.cluster.leader()).flatten();
            match leader.unwrap_or_else(|| pick(&self.cluster.machines())).running() {
                Some(running) => return running,
                None => sleep_ms(50).await,
            }
        }
    }

    /// Sends `command` until it is answered.
    pub async fn retry<C: Proposable + Clone>(&self, command: C) -> C::Answer {
        loop {
            if let Ok(answer) = self.propose(command.clone()).await {
                return answer;
            }
        }
    }

    async fn propose<C: Proposable>(&self, command: C) -> Result<C::Answer, Unanswered> {
        self.pipeline(vec![command]).await.remove(0)
    }

    /// Submits all commands to one member, and then waits for their answers.
    async fn pipeline<C: Proposable>(&self, commands: Vec<C>) -> Vec<Result<C::Answer, Unanswered>> {
        let Running { shard, process, .. } = self.connect().await;
        let count = commands.len();
        let mut answers = Vec::new();
        let exchange = async {
            let mut submitted = Vec::new();
            for command in commands {
                submitted.push(shard.submit(command).await);
                if count > 1 && chance(50) {
                    sleep_ms(1).await;
                }
            }
            for pending in submitted {
                answers.push(match async { pending?.await }.await {
                    Ok(applied) => {
                        assert!(shard.applied() >= applied.lsn, "a write was answered before it was visible");
                        let mut acknowledged = self.acknowledged.lock();
                        *acknowledged = applied.lsn.max(*acknowledged);
                        Ok(applied.answer)
                    }
                    Err(ProposeError::Unknown) => Err(Unanswered::Unknown),
                    Err(_) => Err(Unanswered::NotApplied),
                });
            }
        };
        within(REQUEST_MS_MAX, process.unless_crashed(exchange)).await;
        answers.resize_with(count, || Err(Unanswered::Unknown));
        if answers.iter().any(Result::is_err) {
            sleep_ms(random(1..200)).await;
        }
        answers
    }

    /// A member that has passed a read barrier.
    async fn barrier(&self) -> Option<ShardHandle> {
        let Running { shard, process, .. } = self.connect().await;
        if !self.skips_barriers.load(Ordering::Relaxed) {
            let acknowledged = *self.acknowledged.lock();
            within(REQUEST_MS_MAX, process.unless_crashed(shard.read_barrier())).await??.ok()?;
            assert!(shard.applied() >= acknowledged, "a read after a barrier misses LSN {acknowledged}");
        }
        Some(shard)
    }
}

/// The bytes of all partitions.
fn contents(shard: &ShardHandle) -> Vec<Vec<u8>> {
    let topics = [Topic::Events, Topic::Records, Topic::Transactions];
    let partitions = topics.into_iter().flat_map(|topic| [topic.partition(0), topic.partition(1)]);
    partitions.map(|partition| fetch(shard, partition, Offset(0), Isolation::Uncommitted)).collect()
}

/// The batches from `from` on. Empty if the member has not yet applied them.
pub fn fetch(shard: &ShardHandle, partition: PartitionId, mut from: Offset, isolation: Isolation) -> Vec<u8> {
    let mut bytes = Vec::new();
    let Some(ends) = shard.partition(partition) else { return bytes };
    while from < if isolation == Isolation::Committed { ends.stable_offset } else { ends.end_offset } {
        let fetched = shard.read_isolated(partition, from, 1 << 20, true, isolation).unwrap();
        assert!(fetched.next_offset > from, "partition {partition} has no batch at {from}");
        bytes.extend_from_slice(&fetched.to_bytes().unwrap());
        from = fetched.next_offset;
    }
    bytes
}

/// The records that a consumer gets from `from` on.
pub fn read(shard: &ShardHandle, partition: PartitionId, from: Offset, isolation: Isolation) -> Vec<Record> {
    let mut records = Vec::new();
    for batch in daybook_record::batches(fetch(shard, partition, from, isolation).into()) {
        let (header, bytes) = batch.unwrap();
        let is_aborted = || {
            let aborted = shard.aborted(partition, header.base_offset..header.next_offset());
            aborted.iter().any(|aborted| aborted.producer == header.producer_id)
        };
        if !(header.is_control() || isolation == Isolation::Committed && is_aborted()) {
            records.extend(daybook_record::records(&bytes).unwrap().map(Result::unwrap));
        }
    }
    records
}
