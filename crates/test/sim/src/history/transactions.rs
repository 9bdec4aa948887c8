//! The transactional part of a workload: the owners of transactional ids, their next steps and their outcomes.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_command::{
    AddToTransaction, AppendToTransaction, Command, CommitOffsets, CommitOffsetsInTransaction, EndTransaction,
    InitProducer, Outcome, ProducerIdAllocated, SweepTransaction, TransactionRefusal, TransactionalProducer,
};
use daybook_record::BatchHeader;
use daybook_types::{GroupId, Offset, PartitionId, ProducerEpoch, ProducerId, TimestampMs, TransactionalId};
use rand::RngExt;
use rand::rngs::StdRng;

const IDS: u8 = 3;

/// The owner of each transactional id, as reported by the shard.
#[derive(Clone, Debug, Default)]
pub struct Transactions {
    producers: BTreeMap<TransactionalId, ProducerIdAllocated>,
}

/// The objects that a transactional command may refer to.
pub struct Subject {
    pub partition: PartitionId,
    pub group: GroupId,
    pub offsets: CommitOffsets,
}

/// The known outcomes of transactional appends.
#[derive(Clone, Debug, Default)]
pub struct Decided {
    /// Appends of the transaction that each id has open.
    open: BTreeMap<TransactionalId, Vec<(PartitionId, Offset)>>,
    /// Whether they were committed.
    pub ended: BTreeMap<(PartitionId, Offset), bool>,
}

/// A random step of a transaction.
#[allow(clippy::large_enum_variant, reason = "most steps are commands")]
pub enum Step {
    Command(Command),
    /// A batch by this producer, to be made.
    Append {
        transactional_id: TransactionalId,
        producer: ProducerIdAllocated,
        joins: bool,
    },
}

pub fn id(number: u8) -> TransactionalId {
    TransactionalId::new(&format!("teller-{number}"))
}

pub fn init(transactional_id: TransactionalId, expected: Option<(ProducerId, ProducerEpoch)>) -> Command {
    Command::InitProducer(InitProducer { transactional_id, timeout_ms: 60_000, expected })
}

pub fn end(transactional_id: TransactionalId, told: ProducerIdAllocated, commits: bool, bumps_epoch: bool) -> Command {
    let producer = TransactionalProducer { transactional_id, id: told.id, epoch: told.epoch };
    Command::EndTransaction(EndTransaction { producer, commits, bumps_epoch, seen: None })
}

impl Transactions {
    pub fn producer(&self, transactional_id: &TransactionalId) -> Option<ProducerIdAllocated> {
        self.producers.get(transactional_id).copied()
    }

    /// Most steps are accepted. Some are refused, deliberately or because of late responses.
    pub fn step(&self, random: &mut StdRng, subject: Subject) -> Step {
        let transactional_id = id(random.random_range(0..IDS));
        let Some(told) = self.producer(&transactional_id) else { return Step::Command(init(transactional_id, None)) };
        let producer =
            TransactionalProducer { transactional_id: transactional_id.clone(), id: told.id, epoch: told.epoch };
        let command = match random.random_range(0..100) {
            0..50 => return Step::Append { transactional_id, producer: told, joins: random.random_bool(0.9) },
            50..58 => {
                let groups = if random.random_bool(0.3) { vec![subject.group] } else { Vec::new() };
                Command::AddToTransaction(AddToTransaction {
                    producer,
                    partitions: vec![subject.partition],
                    groups,
                    seen: None,
                })
            }
            58..68 => {
                let joins = random.random_bool(0.9);
                let commit = CommitOffsetsInTransaction { producer, joins, commit: subject.offsets, seen: None };
                Command::CommitOffsetsInTransaction(commit)
            }
            68..92 => end(transactional_id, told, random.random_bool(0.6), random.random_bool(0.3)),
            92..97 => {
                let expected = random.random_bool(0.5).then_some((told.id, told.epoch));
                init(transactional_id, expected)
            }
            97 => {
                let unused_ms = random.random_range(0..2);
                Command::SweepTransaction(SweepTransaction::Unused { transactional_id, unused_ms })
            }
            // Clients do not know the start time, so this is refused.
            98 => Command::SweepTransaction(SweepTransaction::TimedOut { producer, started: TimestampMs(0) }),
            _ => {
                let Subject { partition, .. } = subject;
                let hanging = SweepTransaction::Hanging { partition, producer: told.id, epoch: told.epoch };
                Command::SweepTransaction(hanging)
            }
        };
        Step::Command(command)
    }

    /// Learns from an answer.
    pub fn learn(&mut self, command: &Command, outcome: &Outcome) {
        match (command, outcome) {
            (Command::InitProducer(init), Outcome::InitProducer(Ok(told))) => {
                self.producers.insert(init.transactional_id.clone(), *told);
            }
            (Command::EndTransaction(end), Outcome::EndTransaction(Ok(told))) => {
                self.producers.insert(end.producer.transactional_id.clone(), *told);
            }
            // A fenced producer initializes again.
            (Command::EndTransaction(end), Outcome::EndTransaction(Err(TransactionRefusal::Fenced { epoch, .. }))) => {
                let is_of_this = |told: &ProducerIdAllocated| told.epoch == *epoch;
                let id = &end.producer.transactional_id;
                if self.producers.get(id).is_some_and(is_of_this) {
                    self.producers.remove(id);
                }
            }
            (
                Command::SweepTransaction(SweepTransaction::Unused { transactional_id, .. }),
                Outcome::SweepTransaction(Ok(())),
            ) => {
                self.producers.remove(transactional_id);
            }
            _ => {}
        }
    }
}

impl Decided {
    /// Answers come in the order of the log.
    pub fn note(&mut self, command: &Command, outcome: &Outcome) {
        match (command, outcome) {
            (Command::AppendToTransaction(append), Outcome::AppendToTransaction(Ok(appended))) => {
                let appends = self.open.entry(append.transactional_id.clone()).or_default();
                appends.push((append.partition, appended.base_offset));
            }
            (Command::EndTransaction(end), Outcome::EndTransaction(Ok(_))) => {
                self.end(&end.producer.transactional_id, end.commits);
            }
            (Command::InitProducer(init), Outcome::InitProducer(Ok(_))) => self.end(&init.transactional_id, false),
            // The outcome does not identify the transaction.
            (Command::SweepTransaction(SweepTransaction::Hanging { .. }), _) => self.lose_track(),
            _ => {}
        }
    }

    /// Forgets open transactions after a command with an unknown outcome.
    pub fn lose_track(&mut self) {
        self.open.clear();
    }

    /// How many appends were committed, and how many aborted.
    pub fn counts(&self) -> (usize, usize) {
        let committed = self.ended.values().filter(|commits| **commits).count();
        (committed, self.ended.len() - committed)
    }

    fn end(&mut self, transactional_id: &TransactionalId, commits: bool) {
        let appends = self.open.remove(transactional_id).unwrap_or_default();
        for append in appends {
            self.ended.insert(append, commits);
        }
    }
}

pub fn append(transactional_id: TransactionalId, partition: PartitionId, joins: bool, batch: Bytes) -> Command {
    Command::AppendToTransaction(AppendToTransaction { transactional_id, partition, joins, batch })
}

pub fn producer_of(batch: &Bytes) -> (ProducerId, ProducerEpoch) {
    let header = BatchHeader::read(batch).expect("we built it");
    (header.producer_id, header.producer_epoch)
}
