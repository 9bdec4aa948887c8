use std::sync::Arc;

use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{AllocateProducerId, CheckAdvisoryLocks, Command, Entry, Outcome};
use daybook_kv::Store;
use daybook_types::Term;

use super::*;
use crate::apply::ShardState;

const EXPIRY: i64 = ADVISORY_LOCK_EXPIRY_MS as i64;

fn first(id: u64) -> LockHolder {
    LockHolder { id, since: None, version: 1 }
}

fn apply(state: &mut ShardState, time: i64, commands: Vec<Command>) -> Vec<Outcome> {
    let at = EntryId { term: Term(1), lsn: state.applied.next() };
    state.apply(at, &Entry { time: TimestampMs(time), commands }).unwrap()
}

/// Returns the holder as its later commands name it.
fn hold(
    state: &mut ShardState,
    time: i64,
    holder: LockHolder,
    keys: &[i64],
) -> Result<LockHolder, AdvisoryLockRefusal> {
    let locks = keys.iter().map(|key| AdvisoryLock { key: *key, is_pair: false, is_shared: false }).collect();
    let command = HoldAdvisoryLocks { holder, node: NodeId(1), pid: 1, user: "ann".to_owned(), locks };
    match apply(state, time, vec![command.into()]).remove(0) {
        Outcome::HoldAdvisoryLocks(answer) => answer.map(|since| LockHolder { since: Some(since), ..holder }),
        other => panic!("{other:?}"),
    }
}

fn writes(state: &mut ShardState, time: i64, holder: LockHolder) -> bool {
    let check = CheckAdvisoryLocks { holder, commands: 1 };
    let outcomes = apply(state, time, vec![check.into(), AllocateProducerId.into(), AllocateProducerId.into()]);
    assert!(matches!(outcomes[2], Outcome::AllocateProducerId(_)), "other proposals of the entry are applied");
    matches!(outcomes[1], Outcome::AllocateProducerId(_))
}

#[test]
fn a_holder_that_was_replaced_can_never_write_again() {
    let state = &mut ShardState::empty();
    let old = hold(state, 0, first(1), &[7]).unwrap();
    hold(state, 10, old, &[7]).unwrap();
    assert_eq!(hold(state, EXPIRY + 9, first(2), &[7]), Err(AdvisoryLockRefusal::Taken));
    assert!(writes(state, EXPIRY + 9, old));

    let now = EXPIRY + 10;
    let new = hold(state, now, first(2), &[7]).unwrap();
    assert!(!writes(state, now, old));
    assert!(writes(state, now, new));

    // A copy of its first request arrives late, when the lock is free again.
    hold(state, now, LockHolder { version: 2, ..new }, &[]).unwrap();
    hold(state, now, first(1), &[7]).unwrap();
    assert!(!writes(state, now, old));
    assert_eq!(hold(state, now, old, &[7]), Err(AdvisoryLockRefusal::Expired));
}

#[test]
fn commands_that_arrive_after_a_later_version_have_no_effect() {
    let state = &mut ShardState::empty();
    let earlier = hold(state, 0, first(1), &[7, 8]).unwrap();
    let later = hold(state, 0, LockHolder { version: 2, ..earlier }, &[7]).unwrap();

    hold(state, 0, earlier, &[7, 8]).unwrap();
    hold(state, 0, first(2), &[8]).unwrap();
    assert!(!writes(state, 0, earlier));
    assert!(writes(state, 0, later));
}

#[test]
fn one_user_cannot_fill_the_list_of_holders() {
    let state = &mut ShardState::empty();
    for id in 0..HOLDERS_OF_USER_MAX as u64 {
        hold(state, 0, first(id), &[id as i64]).unwrap();
    }
    assert!(matches!(hold(state, 0, first(1000), &[-1]), Err(AdvisoryLockRefusal::TooManyHolders { .. })));
    hold(state, EXPIRY, first(1000), &[-1]).unwrap();
}

#[test]
fn a_released_lock_stays_free_after_a_restart() {
    let kv = Arc::new(Store::in_memory());
    let state = &mut ShardState::empty();
    let holder = hold(state, 0, first(1), &[7]).unwrap();
    kv.commit(state.take_checkpoint().ops).unwrap();

    hold(state, 0, LockHolder { version: 2, ..holder }, &[]).unwrap();
    kv.commit(state.take_checkpoint().ops).unwrap();

    let restored = &mut ShardState::restore(&kv).unwrap();
    assert!(!writes(restored, 0, holder));
    hold(restored, 0, first(2), &[7]).unwrap();
}
