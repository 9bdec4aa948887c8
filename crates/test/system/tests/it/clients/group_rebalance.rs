//! Groups whose members join and leave while records are produced.
//!
//! Members record their assignments and reads in a shared history. Two members must never own the same partition. Each
//! member commits before giving up a partition, so every record is read exactly once. A missing record indicates a
//! commit that was not passed to the next owner, and a duplicate indicates a lost commit.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use daybook_test_harness::eventually;
use parking_lot::Mutex;
use rdkafka::client::ClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};

use crate::clients::broker::{TEST_TIMEOUT, client, new_topic, shared, unique};
use crate::clients::writing::{Content, producer, write};

const PARTITIONS: i32 = 6;
/// The minimum number of records, regardless of machine speed.
const RECORDS_MIN: usize = 600;

/// The recorded actions of all group members.
#[derive(Default)]
pub struct GroupHistory {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    owners: BTreeMap<i32, String>,
    /// The next offset for each member and partition that it has read.
    next: HashMap<(String, i32), i64>,
    read: BTreeMap<(i32, i64), usize>,
    /// For each member, the number of partitions in each revocation.
    revocations: HashMap<String, Vec<usize>>,
    rebalances: HashMap<String, usize>,
    faults: Vec<String>,
    /// An event log for diagnosing failures.
    history: Vec<String>,
}

impl GroupHistory {
    fn claim(&self, member: &str, partitions: &[i32]) {
        let mut inner = self.inner.lock();
        inner.history.push(format!("{member} is given {partitions:?}"));
        *inner.rebalances.entry(member.to_owned()).or_default() += 1;
        for partition in partitions {
            if let Some(owner) = inner.owners.insert(*partition, member.to_owned()) {
                let fault = format!("partition {partition} is given to {member} while {owner} has it");
                inner.faults.push(fault);
            }
        }
    }

    fn release(&self, member: &str, partitions: &[i32]) {
        let mut inner = self.inner.lock();
        inner.history.push(format!("{member} gives up {partitions:?}"));
        *inner.rebalances.entry(member.to_owned()).or_default() += 1;
        inner.revocations.entry(member.to_owned()).or_default().push(partitions.len());
        for partition in partitions {
            inner.next.remove(&(member.to_owned(), *partition));
            if inner.owners.remove(partition).as_deref() != Some(member) {
                inner.faults.push(format!("partition {partition} is taken from {member}, which doesn't have it"));
            }
        }
    }

    fn note_read(&self, member: &str, partition: i32, offset: i64) {
        let mut inner = self.inner.lock();
        *inner.read.entry((partition, offset)).or_default() += 1;
        if inner.next.insert((member.to_owned(), partition), offset + 1) != Some(offset) {
            inner.history.push(format!("{member} reads partition {partition} from {offset} on"));
        }
        if inner.owners.get(&partition).map(String::as_str) != Some(member) {
            inner.faults.push(format!("{member} reads partition {partition}, which it doesn't have"));
        }
    }

    fn unsaved(&self, member: &str, topic: &str, partitions: &[i32]) -> TopicPartitionList {
        let inner = self.inner.lock();
        let mut list = TopicPartitionList::new();
        for partition in partitions {
            if let Some(next) = inner.next.get(&(member.to_owned(), *partition)) {
                list.add_partition_offset(topic, *partition, Offset::Offset(*next)).unwrap();
            }
        }
        list
    }

    fn fault(&self, fault: String) {
        self.inner.lock().faults.push(fault);
    }

    /// Waits until each member owns the expected number of partitions.
    pub fn await_shares(&self, expected: &[(&Member, usize)]) {
        let expected: BTreeMap<_, _> = expected.iter().map(|(member, share)| (member.name.clone(), *share)).collect();
        eventually("the partitions are shared", TEST_TIMEOUT, || {
            let mut shares = BTreeMap::<_, usize>::new();
            for owner in self.inner.lock().owners.values() {
                *shares.entry(owner.clone()).or_default() += 1;
            }
            if shares == expected { Ok(()) } else { Err(format!("{shares:?} instead of {expected:?}")) }
        });
    }

    /// Waits until every partition's owner has read from it. If librdkafka 2.12 loses a partition during its start
    /// offset lookup, the lookup continues, and it reads records twice when it gets the partition back.
    fn await_all_read_from(&self) {
        eventually("every partition is read by its owner", TEST_TIMEOUT, || {
            let inner = self.inner.lock();
            let idle =
                |(partition, owner): &(&i32, &String)| !inner.next.contains_key(&((*owner).clone(), **partition));
            let idle: Vec<_> = inner.owners.iter().filter(idle).collect();
            if idle.is_empty() { Ok(()) } else { Err(format!("not from {idle:?}")) }
        });
    }

    pub fn partitions_of(&self, member: &Member) -> Vec<i32> {
        let inner = self.inner.lock();
        inner.owners.iter().filter(|(_, owner)| **owner == member.name).map(|(partition, _)| *partition).collect()
    }

    pub fn rebalances_of(&self, member: &Member) -> usize {
        self.inner.lock().rebalances.get(&member.name).copied().unwrap_or_default()
    }

    pub fn await_read(&self, count: usize) {
        eventually("all is read", TEST_TIMEOUT, || match self.inner.lock().read.len() {
            read if read == count => Ok(()),
            read => Err(format!("{read} of {count}")),
        });
    }

    pub fn assert_no_faults(&self) {
        let inner = self.inner.lock();
        assert!(inner.faults.is_empty(), "{:#?} after\n{}", inner.faults, inner.history.join("\n"));
    }
}

/// The librdkafka callbacks of one member.
struct Context {
    name: String,
    topic: String,
    group_history: Arc<GroupHistory>,
}

impl ClientContext for Context {}

impl ConsumerContext for Context {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let partitions = |list: &TopicPartitionList| list.elements().iter().map(|e| e.partition()).collect::<Vec<_>>();
        match rebalance {
            Rebalance::Assign(list) => self.group_history.claim(&self.name, &partitions(list)),
            Rebalance::Revoke(list) => {
                let revoked = partitions(list);
                let unsaved = self.group_history.unsaved(&self.name, &self.topic, &revoked);
                let offsets = unsaved.elements().iter().map(|e| (e.partition(), e.offset())).collect::<Vec<_>>();
                self.group_history.inner.lock().history.push(format!("{} commits {offsets:?}", self.name));
                if unsaved.count() > 0
                    && let Err(error) = consumer.commit(&unsaved, CommitMode::Sync)
                {
                    self.group_history.fault(format!("{} can't commit {unsaved:?}: {error}", self.name));
                }
                self.group_history.release(&self.name, &revoked);
            }
            Rebalance::Error(error) => self.group_history.fault(format!("{}: {error}", self.name)),
        }
    }
}

/// A consumer on a thread of its own. Closed when dropped.
pub struct Member {
    pub name: String,
    is_leaving: Arc<AtomicBool>,
    /// Disconnected once the consumer is closed.
    has_left: Receiver<()>,
}

impl Member {
    pub fn join(
        name: &str,
        group: &str,
        topic: &str,
        group_history: &Arc<GroupHistory>,
        settings: &[(&str, &str)],
    ) -> Self {
        let mut config = client(shared());
        config.set("group.id", group).set("client.id", name).set("auto.offset.reset", "earliest");
        config.set("enable.auto.commit", "false").set("fetch.wait.max.ms", "100");
        // Members detect a rebalance at their next heartbeat.
        config.set("session.timeout.ms", "30000").set("heartbeat.interval.ms", "100");
        for (key, value) in settings {
            config.set(*key, *value);
        }
        let context =
            Context { name: name.to_owned(), topic: topic.to_owned(), group_history: Arc::clone(group_history) };
        let consumer: BaseConsumer<Context> = config.create_with_context(context).unwrap();
        consumer.subscribe(&[topic]).unwrap();
        let is_leaving = Arc::new(AtomicBool::new(false));
        let (leaving, has_left) = channel();
        std::thread::spawn({
            let name = name.to_owned();
            let group_history = Arc::clone(group_history);
            let is_leaving = Arc::clone(&is_leaving);
            move || {
                while !is_leaving.load(Ordering::Relaxed) {
                    match consumer.poll(Duration::from_millis(50)) {
                        None => {}
                        Some(Ok(message)) => group_history.note_read(&name, message.partition(), message.offset()),
                        Some(Err(error)) => group_history.fault(format!("{name}: {error}")),
                    }
                }
                drop(consumer);
                drop(leaving);
            }
        });
        Self { name: name.to_owned(), is_leaving, has_left }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.is_leaving.store(true, Ordering::Relaxed);
        let has_left = self.has_left.recv_timeout(TEST_TIMEOUT) == Err(RecvTimeoutError::Disconnected);
        assert!(has_left || std::thread::panicking(), "{} doesn't get its consumer closed", self.name);
    }
}

/// Writes until stopped, then returns the number of records.
struct Flow {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<usize>,
}

impl Flow {
    fn into(topic: &str) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let topic = topic.to_owned();
        let told = Arc::clone(&is_over);
        let thread = std::thread::spawn(move || {
            let producer = producer(shared(), &[("enable.idempotence", "true")]);
            let mut written = 0;
            while !told.load(Ordering::Relaxed) || written < RECORDS_MIN {
                let partition = (written / 10) as i32 % PARTITIONS;
                write(&producer, &topic, partition, &(written..written + 10).map(Content::number).collect::<Vec<_>>());
                written += 10;
            }
            written
        });
        Self { is_over, thread }
    }

    fn end(self) -> usize {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

fn come_and_go(strategy: &str) -> Arc<GroupHistory> {
    let topic = new_topic(shared(), strategy, PARTITIONS, &[]);
    let group = unique(strategy);
    let group_history = Arc::new(GroupHistory::default());
    let join =
        |name: &str| Member::join(name, &group, &topic, &group_history, &[("partition.assignment.strategy", strategy)]);
    let flow = Flow::into(&topic);

    let shared_by = |expected: &[(&Member, usize)]| {
        group_history.await_shares(expected);
        group_history.await_all_read_from();
    };
    let shared_fairly_by = |members: &[&Member]| {
        eventually("each member has one partition or two", TEST_TIMEOUT, || {
            let shares: Vec<_> = members.iter().map(|member| group_history.partitions_of(member).len()).collect();
            let is_fair = shares.iter().sum::<usize>() == 6 && shares.iter().all(|share| (1..=2).contains(share));
            if is_fair { Ok(()) } else { Err(format!("{shares:?}")) }
        });
        group_history.await_all_read_from();
    };

    let first = join("first");
    shared_by(&[(&first, 6)]);
    let second = join("second");
    shared_by(&[(&first, 3), (&second, 3)]);
    let third = join("third");
    shared_by(&[(&first, 2), (&second, 2), (&third, 2)]);
    drop(first);
    shared_by(&[(&second, 3), (&third, 3)]);
    let fourth = join("fourth");
    let fifth = join("fifth");
    let sixth = join("sixth");
    shared_fairly_by(&[&second, &third, &fourth, &fifth, &sixth]);
    // One after the other: a client that closes while its group rebalances may leave before it has committed.
    drop(second);
    shared_fairly_by(&[&third, &fourth, &fifth, &sixth]);
    drop(third);
    shared_by(&[(&fourth, 2), (&fifth, 2), (&sixth, 2)]);
    drop(fourth);
    shared_by(&[(&fifth, 3), (&sixth, 3)]);
    drop(fifth);
    shared_by(&[(&sixth, 6)]);

    let written = flow.end();
    group_history.await_read(written);
    drop(sixth);
    group_history.assert_no_faults();
    let inner = group_history.inner.lock();
    let doubled: Vec<_> = inner.read.iter().filter(|(_, times)| **times != 1).map(|(position, _)| position).collect();
    let history = inner.history.join("\n");
    assert!(doubled.is_empty(), "{} records, from {:?} on, were read twice:\n{history}", doubled.len(), doubled[0]);
    assert!(inner.owners.is_empty(), "closing releases all partitions");
    drop(inner);
    group_history
}

#[test]
fn range() {
    come_and_go("range");
}

#[test]
fn roundrobin() {
    come_and_go("roundrobin");
}

#[test]
fn cooperative_sticky() {
    let group_history = come_and_go("cooperative-sticky");
    // The purpose of this protocol: the first member kept consuming when the second joined.
    let revocations = group_history.inner.lock().revocations["first"].clone();
    assert!(revocations[0] < PARTITIONS as usize, "the first member gave up {revocations:?}");
}
