use daybook_command::{Command, Entry, InitProducer};
use daybook_state_machine::{EntryId, StateMachine};
use daybook_types::{Lsn, Term, TimestampMs, TransactionalId};

use crate::ShardState;
use crate::kinds::KINDS;

#[test]
fn the_text_shows_a_difference_in_any_kind() {
    let digest = ShardState::empty().digest();
    for (index, kind) in KINDS.iter().enumerate() {
        let mut other = digest.clone();
        other.hashes[index].1 = 7;
        assert!(other.to_string().contains(&format!("{} 0000000000000007", kind.name())), "{other}");
    }
}

#[test]
fn states_that_differ_only_in_a_transaction_print_differently() {
    let text = |timeout_ms| {
        let init = InitProducer { transactional_id: TransactionalId::new("a"), timeout_ms, expected: None };
        let entry = Entry { time: TimestampMs(1), commands: vec![Command::InitProducer(init)] };
        let mut state = ShardState::empty();
        state.apply(EntryId { term: Term(1), lsn: Lsn(1) }, &entry).unwrap();
        state.digest().to_string()
    };
    assert_eq!(text(1000), text(1000));
    assert_ne!(text(1000), text(2000));
}
