//! Versions of the rules. Whether `UpgradeRules` is refused depends on the version in force, so these tests use it as
//! the decision that must not change on replay.

use std::sync::Arc;

use daybook_command::state_machine::{ApplyError, EntryId, StateMachine};
use daybook_command::{Command, Entry, Outcome, UpgradeRules};
use daybook_kv::{Options, Store};
use daybook_types::{RulesVersion, Term, TimestampMs, UnsupportedRules};

use crate::apply::{RestoreError, ShardState};

const FIRST: u32 = RulesVersion::INITIAL.0;
const SECOND: u32 = FIRST + 1;

/// The empty state of a program that implements the rules up to `version`.
fn release(version: u32) -> ShardState {
    ShardState { rules_max: RulesVersion(version), ..ShardState::empty() }
}

/// Applies one entry with one `UpgradeRules` per version, and returns which were accepted.
fn upgrade(state: &mut ShardState, versions: &[u32]) -> Result<Vec<bool>, ApplyError> {
    let commands =
        versions.iter().map(|version| Command::UpgradeRules(UpgradeRules { version: RulesVersion(*version) }));
    let entry = Entry { time: TimestampMs(1), commands: commands.collect() };
    let outcomes = state.apply(EntryId { term: Term(1), lsn: state.applied.next() }, &entry)?;
    Ok(outcomes.iter().map(|outcome| matches!(outcome, Outcome::UpgradeRules(Ok(())))).collect())
}

/// Writes a checkpoint of `state`, and restores it in a program that implements the rules up to `version`.
fn restart(mut state: ShardState, version: u32) -> Result<ShardState, RestoreError> {
    let dir = tempfile::tempdir().unwrap();
    let kv = Arc::new(Store::open(dir.path(), Options::default()).unwrap());
    kv.commit(state.take_checkpoint().ops).unwrap();
    release(version).load(&kv)
}

#[test]
fn a_newer_program_replays_each_command_under_its_original_rules_from_any_checkpoint() {
    let log: [(&[u32], &[bool]); 4] = [
        (&[FIRST], &[true]),
        (&[FIRST, SECOND, FIRST], &[true, true, false]),
        (&[FIRST], &[false]),
        (&[SECOND], &[true]),
    ];
    let run = |state: &mut ShardState, entries: &[(&[u32], &[bool])]| {
        for (versions, accepted) in entries {
            assert_eq!(upgrade(state, versions).unwrap(), *accepted);
        }
    };
    let mut original = release(SECOND);
    run(&mut original, &log);
    for checkpoint in 0..=log.len() {
        let mut old = release(SECOND);
        run(&mut old, &log[..checkpoint]);
        let mut new = restart(old, SECOND + 1).unwrap();
        run(&mut new, &log[checkpoint..]);
        assert_eq!(new.rules(), RulesVersion(SECOND));
        assert_eq!(new.digest(), original.digest());
    }
}

#[test]
fn the_digest_includes_the_version() {
    let [first, second] = [FIRST, SECOND].map(|version| {
        let mut state = release(SECOND);
        upgrade(&mut state, &[version]).unwrap();
        state.digest()
    });
    assert_ne!(first, second);
}

#[test]
fn an_unsupported_version_is_an_error_in_the_log_and_in_a_checkpoint() {
    let expected = UnsupportedRules::Newer { found: RulesVersion(SECOND), supported: RulesVersion(FIRST) };
    assert!(matches!(upgrade(&mut release(FIRST), &[SECOND]), Err(ApplyError::Rules(error)) if error == expected));
    let mut newer = release(SECOND);
    upgrade(&mut newer, &[SECOND]).unwrap();
    assert!(matches!(restart(newer, FIRST), Err(RestoreError::Rules(error)) if error == expected));
}
