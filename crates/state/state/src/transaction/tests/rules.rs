//! The rules of each step, one by one.

use std::collections::BTreeSet;

use daybook_command::{
    AddToTransaction, EndTransaction, InitProducer, ProducerIdAllocated, SweepTransaction, TransactionRefusal,
    TransactionalProducer,
};
use daybook_types::{
    GroupId, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs, TopicId, TransactionalId,
};

use crate::transaction::{Ending, Phase, Transactional, Transactions};

const TIMEOUT_MS: i32 = 1_000;

/// One transactional id, with a source of producer ids.
struct Fixture {
    transactions: Transactions,
    next_id: i64,
}

fn id() -> TransactionalId {
    TransactionalId::new("t")
}

fn partition(index: i32) -> PartitionId {
    PartitionId { topic: TopicId::from_bytes([1; 16]), index: PartitionIndex(index) }
}

fn by(id_: i64, epoch: i16) -> TransactionalProducer {
    TransactionalProducer { transactional_id: id(), id: ProducerId(id_), epoch: ProducerEpoch(epoch) }
}

fn producer_identity(id: i64, epoch: i16) -> ProducerIdAllocated {
    ProducerIdAllocated { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

fn fenced(epoch: i16, current: i16) -> TransactionRefusal {
    TransactionRefusal::Fenced { epoch: ProducerEpoch(epoch), current: ProducerEpoch(current) }
}

impl Fixture {
    /// Producer 0 has epoch 0.
    fn new() -> Self {
        let mut fixture = Self { transactions: Transactions::default(), next_id: 0 };
        assert_eq!(fixture.init(None), Ok((producer_identity(0, 0), None)));
        fixture
    }

    fn at_epoch(epoch: i16) -> Self {
        let mut fixture = Self::new();
        let state = Transactional { epoch: ProducerEpoch(epoch), ..fixture.state().clone() };
        fixture.transactions.put(id(), state);
        fixture
    }

    fn state(&self) -> &Transactional {
        self.transactions.get(&id()).unwrap()
    }

    fn init(
        &mut self,
        expected: Option<(i64, i16)>,
    ) -> Result<(ProducerIdAllocated, Option<Ending>), TransactionRefusal> {
        let expected = expected.map(|(id, epoch)| (ProducerId(id), ProducerEpoch(epoch)));
        let init = InitProducer { transactional_id: id(), timeout_ms: TIMEOUT_MS, expected };
        let next_id = &mut self.next_id;
        self.transactions.init(&init, TimestampMs(10), || {
            *next_id += 1;
            ProducerId(*next_id - 1)
        })
    }

    fn write(&mut self, producer: TransactionalProducer, joins: bool) -> Result<(), TransactionRefusal> {
        self.transactions.admit(&producer, partition(0), joins, TimestampMs(20))
    }

    fn end(
        &mut self,
        producer: TransactionalProducer,
        commits: bool,
        bumps_epoch: bool,
    ) -> Result<(ProducerIdAllocated, Option<Ending>), TransactionRefusal> {
        let end = EndTransaction { producer, commits, bumps_epoch, seen: None };
        let next_id = &mut self.next_id;
        self.transactions.end(&end, TimestampMs(30), || {
            *next_id += 1;
            ProducerId(*next_id - 1)
        })
    }
}

fn ending(id: i64, epoch: i16, commits: bool) -> Option<Ending> {
    Some(Ending {
        producer: ProducerId(id),
        epoch: ProducerEpoch(epoch),
        commits,
        partitions: [partition(0)].into(),
        groups: BTreeSet::new(),
    })
}

#[test]
fn the_last_producer_to_initialize_owns_the_id() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.init(None), Ok((producer_identity(0, 1), None)));
    assert_eq!(fixture.write(by(0, 0), true), Err(fenced(0, 1)));
    assert_eq!(fixture.end(by(0, 0), true, false), Err(fenced(0, 1)));
    assert_eq!(fixture.write(by(0, 1), true), Ok(()));
    assert!(matches!(fixture.write(by(9, 1), true), Err(TransactionRefusal::OtherProducer { .. })));
    // A higher epoch than the current one was never assigned.
    assert_eq!(fixture.write(by(0, 2), true), Err(fenced(2, 1)));
}

#[test]
fn initialising_aborts_what_is_open_and_its_marker_fences() {
    let mut fixture = Fixture::new();
    fixture.write(by(0, 0), true).unwrap();
    assert_eq!(fixture.init(None), Ok((producer_identity(0, 1), ending(0, 1, false))));
    assert_eq!(fixture.state().phase, Phase::Empty);
    // The previous producer must not regain the id by asking to recover.
    assert_eq!(fixture.init(Some((0, 0))), Err(fenced(0, 1)));
    // Nor end what the new one has open.
    fixture.write(by(0, 1), true).unwrap();
    assert_eq!(fixture.init(Some((0, 0))), Err(fenced(0, 1)));
    assert!(fixture.state().open().is_some());
}

#[test]
fn a_producer_recovers_from_an_error_and_may_retry() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.init(Some((0, 0))), Ok((producer_identity(0, 1), None)));
    // The answer got lost.
    assert_eq!(fixture.init(Some((0, 0))), Ok((producer_identity(0, 1), None)));
    assert_eq!(fixture.init(Some((0, 1))), Ok((producer_identity(0, 2), None)));
    assert_eq!(fixture.init(Some((0, 0))), Err(fenced(0, 2)));
    assert_eq!(fixture.init(Some((5, 2))), Err(fenced(2, 2)));
    // Another process took over, so a recovery request is refused.
    assert_eq!(fixture.init(None), Ok((producer_identity(0, 3), None)));
    assert_eq!(fixture.init(Some((0, 2))), Err(fenced(2, 3)));
}

#[test]
fn with_one_epoch_for_all_transactions_an_end_may_be_repeated() {
    let mut fixture = Fixture::new();
    for commits in [true, false] {
        assert!(matches!(fixture.write(by(0, 0), false), Err(TransactionRefusal::PartitionNotAdded { .. })));
        let add =
            AddToTransaction { producer: by(0, 0), partitions: vec![partition(0)], groups: Vec::new(), seen: None };
        fixture.transactions.add(&add, TimestampMs(15)).unwrap();
        assert_eq!(fixture.write(by(0, 0), false), Ok(()));
        assert_eq!(fixture.end(by(0, 0), commits, false), Ok((producer_identity(0, 0), ending(0, 0, commits))));
        assert_eq!(fixture.end(by(0, 0), commits, false), Ok((producer_identity(0, 0), None)));
        assert!(matches!(fixture.end(by(0, 0), !commits, false), Err(TransactionRefusal::InvalidState { .. })));
    }
}

#[test]
fn nothing_to_end_is_an_error_without_bumps() {
    let mut fixture = Fixture::new();
    assert!(matches!(fixture.end(by(0, 0), true, false), Err(TransactionRefusal::InvalidState { .. })));
    assert!(matches!(fixture.end(by(0, 0), false, false), Err(TransactionRefusal::InvalidState { .. })));
}

#[test]
fn with_one_epoch_per_transaction_an_end_may_be_repeated() {
    let mut fixture = Fixture::new();
    for epoch in 0..4 {
        let commits = epoch % 2 == 0;
        fixture.write(by(0, epoch), true).unwrap();
        assert_eq!(
            fixture.end(by(0, epoch), commits, true),
            Ok((producer_identity(0, epoch + 1), ending(0, epoch + 1, commits)))
        );
        assert_eq!(fixture.end(by(0, epoch), commits, true), Ok((producer_identity(0, epoch + 1), None)));
        assert!(matches!(fixture.end(by(0, epoch), !commits, true), Err(TransactionRefusal::InvalidState { .. })));
        // A batch that was late.
        assert_eq!(fixture.write(by(0, epoch), true), Err(fenced(epoch, epoch + 1)));
    }
    // Once the next transaction is open, the previous end cannot be retried.
    fixture.write(by(0, 4), true).unwrap();
    assert_eq!(fixture.end(by(0, 3), false, true), Err(fenced(3, 4)));
}

#[test]
fn aborting_nothing_bumps_since_a_batch_may_be_on_its_way() {
    let mut fixture = Fixture::new();
    assert!(matches!(fixture.end(by(0, 0), true, true), Err(TransactionRefusal::InvalidState { .. })));
    assert_eq!(fixture.end(by(0, 0), false, true), Ok((producer_identity(0, 1), None)));
    assert_eq!(fixture.end(by(0, 1), false, true), Ok((producer_identity(0, 2), None)));
    assert!(matches!(fixture.end(by(0, 2), true, true), Err(TransactionRefusal::InvalidState { .. })));
}

#[test]
fn used_up_epochs_give_a_new_producer_id() {
    let mut fixture = Fixture::at_epoch(i16::MAX - 1);
    fixture.write(by(0, i16::MAX - 1), true).unwrap();
    // The marker has the maximum epoch, so that it fences the producer.
    let ended = fixture.end(by(0, i16::MAX - 1), true, true);
    assert_eq!(ended, Ok((producer_identity(1, 0), ending(0, i16::MAX, true))));
    assert_eq!(fixture.end(by(0, i16::MAX - 1), true, true), Ok((producer_identity(1, 0), None)));
    assert!(fixture.write(by(0, i16::MAX - 1), true).is_err());
    assert_eq!(fixture.write(by(1, 0), true), Ok(()));

    let mut fixture = Fixture::at_epoch(i16::MAX - 1);
    assert_eq!(fixture.init(Some((0, i16::MAX - 1))), Ok((producer_identity(1, 0), None)));
    assert_eq!(fixture.init(Some((0, i16::MAX - 1))), Ok((producer_identity(1, 0), None)));
    let mut fixture = Fixture::at_epoch(i16::MAX - 1);
    assert_eq!(fixture.init(None), Ok((producer_identity(1, 0), None)));
    assert_eq!(fixture.init(Some((0, i16::MAX - 1))), Err(fenced(i16::MAX - 1, 0)));
    // Fenced at the end of its epochs.
    let mut fixture = Fixture::at_epoch(i16::MAX - 1);
    fixture.write(by(0, i16::MAX - 1), true).unwrap();
    let timed_out = fixture.transactions.time_out(&by(0, i16::MAX - 1), TimestampMs(20), TimestampMs(5_000));
    assert_eq!(timed_out.ok(), ending(0, i16::MAX, false));
    assert_eq!(fixture.init(None), Ok((producer_identity(1, 0), None)));
}

#[test]
fn a_transaction_times_out_when_its_time_is_over_and_not_before() {
    let mut fixture = Fixture::new();
    assert!(fixture.transactions.timed_out(TimestampMs(i64::MAX), 10).is_empty());
    fixture.write(by(0, 0), true).unwrap();
    assert!(fixture.transactions.timed_out(TimestampMs(1_019), 10).is_empty());
    let due = fixture.transactions.timed_out(TimestampMs(1_020), 10);
    let started = TimestampMs(20);
    assert_eq!(due, [SweepTransaction::TimedOut { producer: by(0, 0), started }]);
    let mut out = |at| fixture.transactions.time_out(&by(0, 0), started, TimestampMs(at));
    assert!(out(1_019).is_err());
    assert_eq!(out(1_020).ok(), ending(0, 1, false));
    assert_eq!(out(1_020), Err(fenced(0, 1)));
    assert_eq!(fixture.state().phase, Phase::Aborted);
    assert!(fixture.transactions.timed_out(TimestampMs(i64::MAX), 10).is_empty());
    // With the old protocol, every request reports that the producer is fenced.
    assert_eq!(fixture.end(by(0, 0), false, false), Err(fenced(0, 1)));
    assert_eq!(fixture.init(Some((0, 0))), Err(fenced(0, 1)));
    // With the new protocol, an abort counts as a retry, as in Kafka; a commit fails.
    assert!(matches!(fixture.end(by(0, 0), true, true), Err(TransactionRefusal::InvalidState { .. })));
    assert_eq!(fixture.end(by(0, 0), false, true), Ok((producer_identity(0, 1), None)));
}

#[test]
fn a_begun_and_empty_transaction_times_out_too() {
    let mut fixture = Fixture::new();
    let add =
        AddToTransaction { producer: by(0, 0), partitions: Vec::new(), groups: vec![GroupId::new("g")], seen: None };
    fixture.transactions.add(&add, TimestampMs(15)).unwrap();
    assert_eq!(fixture.transactions.timed_out(TimestampMs(1_015), 10).len(), 1);
    let out = fixture.transactions.time_out(&by(0, 0), TimestampMs(15), TimestampMs(1_015)).unwrap();
    assert_eq!((out.partitions.len(), out.groups.len()), (0, 1));
}

#[test]
fn a_late_sweep_does_not_abort_a_newer_transaction() {
    let mut fixture = Fixture::new();
    fixture.write(by(0, 0), true).unwrap();
    let _ = fixture.end(by(0, 0), true, false).unwrap();
    let add = AddToTransaction { producer: by(0, 0), partitions: vec![partition(0)], groups: Vec::new(), seen: None };
    fixture.transactions.add(&add, TimestampMs(900)).unwrap();
    assert!(fixture.transactions.time_out(&by(0, 0), TimestampMs(20), TimestampMs(1_020)).is_err());
    assert!(fixture.state().open().is_some());
}

#[test]
fn an_administrator_aborts_all_of_a_transaction() {
    let mut fixture = Fixture::new();
    fixture.write(by(0, 0), true).unwrap();
    assert_eq!(fixture.transactions.abort_hanging(partition(1), ProducerId(0), TimestampMs(40)), None);
    assert_eq!(fixture.transactions.abort_hanging(partition(0), ProducerId(8), TimestampMs(40)), None);
    let aborted = fixture.transactions.abort_hanging(partition(0), ProducerId(0), TimestampMs(40));
    assert_eq!(aborted, ending(0, 1, false));
    assert_eq!(fixture.transactions.abort_hanging(partition(0), ProducerId(0), TimestampMs(40)), None);
}

#[test]
fn an_id_is_forgotten_when_it_was_not_used_and_has_nothing_open() {
    let mut fixture = Fixture::new();
    fixture.write(by(0, 0), true).unwrap();
    let all = |fixture: &Fixture, now| fixture.transactions.unused(TimestampMs(now), 100, None, 10).0;
    assert!(all(&fixture, 10_000).is_empty());
    assert!(fixture.transactions.forget_unused(&id(), 100, TimestampMs(10_000)).is_err());
    let _ = fixture.end(by(0, 0), true, false).unwrap();
    assert!(all(&fixture, 129).is_empty());
    assert_eq!(all(&fixture, 130).len(), 1);
    assert!(fixture.transactions.forget_unused(&id(), 100, TimestampMs(129)).is_err());
    fixture.transactions.forget_unused(&id(), 100, TimestampMs(130)).unwrap();
    assert!(matches!(fixture.write(by(0, 0), true), Err(TransactionRefusal::UnknownId { .. })));
    assert_eq!(fixture.transactions.take_changes(), [(id(), None)]);
    // A returning producer gets a new producer id, so it cannot be confused with the old one.
    assert_eq!(fixture.init(None), Ok((producer_identity(1, 0), None)));
}

#[test]
fn unused_ids_are_looked_for_a_few_at_a_time() {
    let mut transactions = Transactions::default();
    for number in 0..5 {
        let transactional_id = TransactionalId::new(&format!("t{number}"));
        let init = InitProducer { transactional_id, timeout_ms: 1, expected: None };
        let _ = transactions.init(&init, TimestampMs(0), || ProducerId(number)).unwrap();
    }
    let (found, to) = transactions.unused(TimestampMs(100), 50, None, 3);
    assert_eq!((found.len(), to.clone()), (3, Some(TransactionalId::new("t2"))));
    let (found, to) = transactions.unused(TimestampMs(100), 50, to.as_ref(), 3);
    assert_eq!((found.len(), to), (2, None));
}

#[test]
fn after_a_restore_no_earlier_producer_commits_or_shares_its_identity() {
    let mut fixture = Fixture::new();
    fixture.write(by(0, 0), true).unwrap();
    fixture.transactions.fence_all();

    // Epoch 1 was given out after the backup.
    for epoch in [0, 1] {
        assert!(matches!(fixture.end(by(0, epoch), true, true), Err(TransactionRefusal::Fenced { .. })));
        assert!(matches!(fixture.init(Some((0, epoch))), Err(TransactionRefusal::Fenced { .. })));
    }
    assert_eq!(fixture.transactions.timed_out(TimestampMs(20), 9).len(), 1);

    let (identity, ending) = fixture.init(None).unwrap();
    assert_eq!((identity, ending.unwrap().commits), (producer_identity(1, 0), false));
}
