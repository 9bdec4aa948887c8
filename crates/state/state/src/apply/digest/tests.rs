use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{Command, Entry, InitProducer};
use daybook_types::{Lsn, Term, TimestampMs, TransactionalId};

use crate::apply::ShardState;
use crate::apply::kinds::KINDS;

#[test]
fn the_text_shows_the_hash_of_every_kind() {
    let digest = ShardState::empty().digest();
    for (index, kind) in KINDS.iter().enumerate() {
        let expected = format!("{} {:016x}", kind.name(), digest.hashes()[index].1);
        assert!(digest.to_string().contains(&expected), "{digest}");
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
