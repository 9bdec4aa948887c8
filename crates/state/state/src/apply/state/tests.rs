//! Versions of the rules. Whether `UpgradeRules` is refused depends on the version in force, so these tests use it as
//! the decision that must not change on replay.

use std::sync::Arc;

use daybook_command::state_machine::{ApplyError, EntryId, StateMachine};
use daybook_command::{Command, Entry, Outcome, UpgradeRules};
use daybook_kv::{Options, Store};
use daybook_types::{RulesVersion, Term, TimestampMs, UnsupportedRules};

use crate::apply::{RestoreError, ShardState};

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
    let log: [(&[u32], &[bool]); 4] =
        [(&[5], &[true]), (&[5, 6, 5], &[true, true, false]), (&[5], &[false]), (&[6], &[true])];
    let run = |state: &mut ShardState, entries: &[(&[u32], &[bool])]| {
        for (versions, accepted) in entries {
            assert_eq!(upgrade(state, versions).unwrap(), *accepted);
        }
    };
    let mut original = release(6);
    run(&mut original, &log);
    for checkpoint in 0..=log.len() {
        let mut old = release(6);
        run(&mut old, &log[..checkpoint]);
        let mut new = restart(old, 7).unwrap();
        run(&mut new, &log[checkpoint..]);
        assert_eq!(new.rules(), RulesVersion(6));
        assert_eq!(new.digest(), original.digest());
    }
}

#[test]
fn the_digest_includes_the_version() {
    let [first, second] = [5, 6].map(|version| {
        let mut state = release(6);
        upgrade(&mut state, &[version]).unwrap();
        state.digest()
    });
    assert_ne!(first, second);
}

#[test]
fn an_unsupported_version_is_an_error_in_the_log_and_in_a_checkpoint() {
    let expected = UnsupportedRules::Newer { found: RulesVersion(6), supported: RulesVersion(5) };
    assert!(matches!(upgrade(&mut release(5), &[6]), Err(ApplyError::Rules(error)) if error == expected));
    let mut newer = release(6);
    upgrade(&mut newer, &[6]).unwrap();
    assert!(matches!(restart(newer, 5), Err(RestoreError::Rules(error)) if error == expected));
}
