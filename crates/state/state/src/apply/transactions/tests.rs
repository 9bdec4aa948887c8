use std::sync::Arc;

use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{AllocateProducerId, Entry, InitProducer, Outcome, TransactionRefusal};
use daybook_kv::Store;
use daybook_types::{ProducerEpoch, ProducerId, Term, TimelineId, TimestampMs, TransactionalId};

use crate::apply::{NewTimeline, ShardState};

/// Allocates the ids of an idempotent and of a new transactional producer in one entry.
fn allocate(state: &mut ShardState, time_ms: i64) -> [ProducerId; 2] {
    let lsn = state.applied.next();
    let transactional_id = TransactionalId::new(&format!("id-{}", lsn.0));
    let init = InitProducer { transactional_id, timeout_ms: 1000, expected: None };
    let entry = Entry { time: TimestampMs(time_ms), commands: vec![AllocateProducerId.into(), init.into()] };

    match &state.apply(EntryId { term: Term(1), lsn }, &entry).unwrap()[..] {
        [Outcome::AllocateProducerId(first), Outcome::InitProducer(Ok(second))] => [first.id, second.id],
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_older_copy_does_not_repeat_the_producer_ids_that_were_given_out_after_it() {
    let [mut original, mut copy] = [ShardState::empty(), ShardState::empty()];
    assert_eq!(allocate(&mut original, 1000), allocate(&mut copy, 1000));

    let lost = allocate(&mut original, 2000);
    let new = allocate(&mut copy, 2001);
    assert!([lost, new].concat().is_sorted_by(|earlier, later| earlier < later), "{lost:?} {new:?}");
}

#[test]
fn producer_ids_increase_at_any_time() {
    let mut state = ShardState::empty();
    let ids = [i64::MIN, 5, 5, 4, i64::MAX, i64::MAX].map(|time_ms| allocate(&mut state, time_ms)).concat();
    assert_eq!(ids[0], ProducerId(0));
    assert!(ids.is_sorted_by(|earlier, later| earlier < later), "{ids:?}");
}

#[test]
fn a_new_timeline_has_other_producer_ids_at_the_same_time_and_fences_the_lost_ones() {
    let lost = allocate(&mut ShardState::empty(), 1000);

    let mut stopped = ShardState::empty();
    stopped.begin_timeline(NewTimeline {
        first: TimelineId(1),
        random: 2,
        now: TimestampMs(3),
        ..NewTimeline::default()
    });
    let kv = Arc::new(Store::in_memory());
    kv.commit(stopped.take_checkpoint().ops).unwrap();
    let mut state = ShardState::restore(&kv).unwrap();
    assert_eq!(state.derived.timelines(), stopped.derived.timelines());

    let new = allocate(&mut state, 1000);
    assert!(new.iter().all(|id| !lost.contains(id)), "{lost:?} {new:?}");

    let at = EntryId { term: Term(1), lsn: state.applied.next() };
    let mut renew = |producer| {
        let expected = Some((producer, ProducerEpoch(0)));
        let init = InitProducer { transactional_id: TransactionalId::new("unknown"), timeout_ms: 1000, expected };
        state.init_producer(at, TimestampMs(1000), &init)
    };
    assert!(matches!(renew(lost[1]), Err(TransactionRefusal::Fenced { .. })));
    assert!(renew(new[1]).is_ok(), "a producer of this timeline continues after its id has expired");
}
