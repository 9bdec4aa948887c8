use std::sync::Arc;

use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::*;
use daybook_kv::Store;
use daybook_types::{RulesVersion, Term};

use super::*;

fn apply(state: &mut ShardState, time: i64, commands: Vec<Command>) -> Vec<Outcome> {
    let at = EntryId { term: Term(1), lsn: state.applied.next() };
    state.apply(at, &Entry { time: TimestampMs(time), commands }).unwrap()
}

fn member(node: u32, region: &str) -> Command {
    PutMember(MemberInfo {
        node: NodeId(node),
        incarnation: node,
        listeners: None,
        profile: MemberProfile { region: region.to_owned(), ..MemberProfile::default() },
        rack: None,
        version: String::new(),
        rules_max: RulesVersion::LATEST,
    })
    .into()
}

/// A state with the voters 1 and 2, the standby 3 and a sink, and the first lease of that sink.
fn cluster() -> (ShardState, LeaseId) {
    let mut state = ShardState::empty();
    let sink = CreateDefinition { kind: DefinitionKind::Sink, name: "out".into(), text: "-".into(), uses: Vec::new() };
    apply(&mut state, 0, vec![member(1, "first"), member(2, "first"), member(3, "second"), sink.into()]);

    let sink = Arc::clone(state.definitions().get("out").unwrap());
    (state, LeaseId { definition: sink.id, altered: sink.altered, number: 0 })
}

fn takes(state: &mut ShardState, time: i64, replaces: LeaseId, node: u32) -> bool {
    let take = TakeLease { replaces, holder: NodeId(node), unused_ms: 100 };
    matches!(apply(state, time, vec![take.into()])[..], [Outcome::TakeLease(true)])
}

/// Whether the sink gets a new epoch under `lease`.
fn claims(state: &mut ShardState, time: i64, lease: LeaseId) -> bool {
    let epoch = |state: &ShardState| state.derived.sinks.read().get("out").epoch;
    let before = epoch(state);
    let change = SinkChange::Claim { epoch_min: 0 };
    let claim = UpdateSink { sink: "out".into(), created: lease.definition.created, change };

    let outcomes = apply(state, time, vec![CheckLease { lease, commands: 1 }.into(), claim.into(), Tick.into()]);
    assert!(matches!(outcomes[..], [_, _, Outcome::Tick(())]), "the next proposal of the entry is applied");
    epoch(state) > before
}

#[test]
fn a_lease_moves_only_after_it_has_expired_and_then_fences_its_holder() {
    let (mut state, of_leader) = cluster();
    let first = LeaseId { number: 1, ..of_leader };
    assert!(claims(&mut state, 0, of_leader));
    assert!(!takes(&mut state, 0, of_leader, 3));
    assert!(takes(&mut state, 0, of_leader, 2));
    assert!(!claims(&mut state, 0, of_leader));

    assert!(claims(&mut state, 50, first));
    assert!(!takes(&mut state, 149, first, 1));
    assert!(!takes(&mut state, 150, of_leader, 1));
    assert!(takes(&mut state, 150, first, 1));

    let kv = Arc::new(Store::in_memory());
    kv.commit(state.take_checkpoint().ops).unwrap();
    let mut restored = ShardState::restore(&kv).unwrap();
    assert!(!claims(&mut restored, 150, first));
    assert!(claims(&mut restored, 150, LeaseId { number: 2, ..first }));
}

#[test]
fn a_removal_a_switchover_and_a_new_text_end_a_lease() {
    let ends: [Command; 3] = [
        RemoveMember { node: NodeId(2) }.into(),
        SetPrimaryRegion { region: "second".into() }.into(),
        AlterDefinition { kind: DefinitionKind::Sink, name: "out".into(), text: "+".into(), uses: Vec::new() }.into(),
    ];
    for end in ends {
        let (mut state, of_leader) = cluster();
        let lease = LeaseId { number: 1, ..of_leader };
        assert!(takes(&mut state, 0, of_leader, 2) && claims(&mut state, 0, lease));

        apply(&mut state, 0, vec![end]);
        assert!(!claims(&mut state, 0, lease));
    }
}
