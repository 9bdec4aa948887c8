//! Which members the cluster can do without.

use daybook_command::{MemberId, ReportShard};
use daybook_handle::{ViewReport, Work};
use daybook_types::Term;

use super::*;

const SHARD: ShardId = ShardId(1);
const REQUIRED: Lsn = Lsn(100);

fn nodes(numbers: &[u32]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

/// One data shard among the members 1 to 4, which are all in sync with shard 0.
fn cluster(voters: &[u32], in_sync: &[u32], wanted: &[u32]) -> Safety {
    let wanted_ids: Vec<_> = nodes(wanted).into_iter().map(|node| MemberId { node, incarnation: 1 }).collect();
    let report = ReportShard {
        shard: SHARD,
        term: Term(1),
        leader: wanted_ids[0],
        voters: nodes(voters),
        in_sync: nodes(in_sync),
        completed: if voters == wanted { 2 } else { 1 },
    };
    let info =
        ShardInfo { generation: 2, wanted: wanted_ids, report: Some(report), is_formed: true, ..ShardInfo::default() };

    let members = BTreeSet::from_iter(nodes(&[1, 2, 3, 4]));
    let shards = BTreeMap::from([(SHARD, Quorum::of_data_shard(&info, REQUIRED, &members))]);
    Safety { shards, staying: members, ..Safety::default() }
}

fn healthy() -> Safety {
    cluster(&[1, 2, 3], &[1, 2, 3], &[1, 2, 3])
}

fn can_stop(safety: &Safety) -> Vec<u32> {
    (1..=4).filter(|node| safety.stop_risks(NodeId(*node)).is_empty()).collect()
}

fn can_leave(safety: &Safety) -> Vec<u32> {
    (1..=4).filter(|node| safety.removal_risks(NodeId(*node)).is_empty()).collect()
}

fn running(applied: Lsn, problem: Option<&str>) -> ReplicaAnswer {
    ReplicaAnswer::Running { applied: Some(applied), problem: problem.map(str::to_owned) }
}

#[test]
fn a_member_can_stop_if_the_other_voters_in_sync_are_a_majority() {
    assert_eq!(can_stop(&healthy()), [1, 2, 3, 4]);
    assert_eq!(can_stop(&cluster(&[1, 2, 3], &[1, 2], &[1, 2, 3])), [3, 4]);
    assert_eq!(can_stop(&cluster(&[1, 2], &[1, 2], &[1, 2])), [3, 4]);
    assert_eq!(can_stop(&cluster(&[1], &[1], &[1])), [2, 3, 4]);
}

#[test]
fn a_replica_counts_only_when_its_vote_is_committed() {
    assert_eq!(can_stop(&cluster(&[1, 2, 3], &[1, 2, 3], &[1, 2, 4])), [1, 2, 3, 4]);
    assert_eq!(can_stop(&cluster(&[1, 2, 3], &[1, 2], &[1, 2, 4])), [3]);
    assert_eq!(can_stop(&cluster(&[1, 2, 3, 4], &[1, 2, 3, 4], &[1, 2, 4])), [0; 0]);
}

#[test]
fn during_a_move_only_one_possible_voter_may_be_missing() {
    // The replica moves from member 3 to 4, while member 1 is down.
    assert_eq!(can_stop(&cluster(&[1, 2, 3], &[2, 3], &[1, 2, 4])), [1]);

    // Member 4 has just stopped, so the leader can still give it a vote.
    let mut safety = cluster(&[1, 2, 3], &[1, 2, 3], &[1, 2, 4]);
    safety.hear(NodeId(4), |_| ReplicaAnswer::Absent("unreachable".to_owned()));
    assert_eq!(can_stop(&safety), [4]);

    // The leader needs both replicas while it moves the only one.
    assert_eq!(can_stop(&cluster(&[1], &[1], &[4])), [2, 3]);

    // A copy can take hours, and must not prevent restarts.
    let mut safety = cluster(&[1, 2, 3], &[1, 2, 3], &[1, 2, 4]);
    let copying =
        |shard| if shard == MAIN { running(REQUIRED, None) } else { ReplicaAnswer::Absent("no data".to_owned()) };
    safety.hear(NodeId(4), copying);
    assert_eq!(can_stop(&safety), [1, 2, 3, 4]);
}

#[test]
fn an_answer_can_only_make_a_replica_count_less() {
    let answers = [
        (ReplicaAnswer::Absent("unreachable".to_owned()), "node 3: unreachable"),
        (running(REQUIRED, Some("repairing damage")), "node 3: repairing damage"),
        (running(Lsn(99), None), "node 3: not in sync"),
    ];
    for (answer, cause) in answers {
        let mut safety = healthy();
        safety.hear(NodeId(3), |_| answer.clone());

        let reason = format!("shard 1 would have 1 of the 2 voters in sync that it needs ({cause})");
        assert_eq!(safety.stop_risks(NodeId(1)), [Risk { shard: SHARD, reason }]);
        assert_eq!(safety.is_lagging(NodeId(3)), cause.ends_with("not in sync"));
    }

    let mut safety = cluster(&[1, 2, 3], &[1, 2], &[1, 2, 3]);
    for node in [3, 4] {
        safety.hear(NodeId(node), |_| running(REQUIRED, None));
    }
    assert_eq!(can_stop(&safety), [3, 4]);
}

#[test]
fn a_removal_needs_a_majority_of_the_remaining_voters() {
    assert_eq!(can_leave(&healthy()), [1, 2, 3, 4]);
    assert_eq!(can_leave(&cluster(&[1, 2, 3], &[1, 2], &[1, 2, 3])), [3, 4]);
    assert_eq!(can_leave(&cluster(&[1, 2, 3], &[1], &[1, 2, 3])), [4]);
    assert_eq!(can_leave(&cluster(&[1, 2], &[1, 2], &[1, 2])), [1, 2, 3, 4]);
    assert_eq!(can_leave(&cluster(&[1], &[1], &[1])), [1, 2, 3, 4]);
    assert_eq!(can_leave(&cluster(&[1], &[], &[1])), [2, 3, 4]);
}

#[test]
fn only_a_voter_can_make_a_shard_fall_below_a_number_of_replicas() {
    let falls = |node, wanted| healthy().falls_below(SHARD, NodeId(node), wanted);
    assert_eq!([falls(1, 2), falls(1, 3), falls(1, 5), falls(4, 3)], [false, true, true, false]);
}

#[test]
fn a_majority_runs_even_while_it_has_no_leader() {
    let mut safety = healthy();
    safety.hear(NodeId(1), |_| ReplicaAnswer::Absent("unreachable".to_owned()));
    safety.hear(NodeId(2), |_| running(Lsn(99), Some("waiting for a leader")));
    assert_eq!(safety.running_majority(SHARD), None);

    safety.hear(NodeId(3), |_| running(Lsn(99), Some("waiting for a leader")));
    assert_eq!(safety.running_majority(SHARD), Some(nodes(&[2, 3])));
}

#[test]
fn a_replacement_waits_for_replicas_that_are_not_planned_for_it_yet() {
    let new = NodeId(4);
    let mut unplanned = healthy();
    unplanned.staying.remove(&NodeId(3));
    assert_eq!((unplanned.awaited_replica(new), unplanned.incomplete_shard()), (None, Some(SHARD)));

    let copying = cluster(&[1, 2, 3], &[1, 2], &[1, 2, 4]);
    assert_eq!((copying.awaited_replica(new), copying.incomplete_shard()), (Some(SHARD), Some(SHARD)));

    let done = cluster(&[1, 2, 4], &[1, 2, 4], &[1, 2, 4]);
    assert_eq!((done.awaited_replica(new), done.incomplete_shard()), (None, None));
}

#[test]
fn a_replica_has_failed_only_if_its_member_and_its_leader_agree() {
    let has_failed = |in_sync: &[u32], problem| {
        let mut safety = cluster(&[1, 2, 3], in_sync, &[1, 2, 3]);
        safety.hear(NodeId(3), |_| running(Lsn(1), problem));
        safety.failed_replica(NodeId(3)).is_some()
    };
    assert!(has_failed(&[1, 2], Some("pulling a snapshot")));
    assert!(!has_failed(&[1, 2], None));
    assert!(!has_failed(&[1, 2, 3], Some("waiting for a leader")));
}

#[test]
fn the_only_member_with_a_complete_view_cannot_stop() {
    let report = |in_sync, is_live| MemberReport {
        in_sync,
        views: BTreeMap::from([("totals".to_owned(), ViewReport { is_live, ..ViewReport::default() })]),
        ..MemberReport::default()
    };
    let with_reports = |reports: [MemberReport; 3]| Safety {
        sole_views: sole_views(&nodes(&[1, 2, 3]).into_iter().zip(reports).collect(), &MemberRoles::default()),
        ..healthy()
    };

    let sole = with_reports([report(true, true), report(true, false), report(false, true)]);
    assert_eq!(can_stop(&sole), [2, 3, 4]);
    assert_eq!(can_leave(&sole), [2, 3, 4]);

    let mut without = report(true, false);
    without.views.values_mut().for_each(|view| view.presence = Presence::Elsewhere);
    let placed = with_reports([report(true, true), without.clone(), without]);
    assert_eq!(can_stop(&placed), [2, 3, 4]);
    assert_eq!(can_leave(&placed), [1, 2, 3, 4]);
    assert_eq!(can_stop(&with_reports([report(true, true), report(true, true), report(true, false)])), [1, 2, 3, 4]);
}

#[test]
fn the_only_member_that_can_reach_the_bucket_cannot_stop() {
    use Ability::{Able, Avoided, Unable};
    let with_abilities = |reported: [Ability; 3]| {
        let abilities = Abilities::from([(Work::BUCKET, nodes(&[1, 2, 3]).into_iter().zip(reported).collect())]);
        Safety { sole_work: sole_work(&abilities, &MemberRoles::default()), ..healthy() }
    };

    assert_eq!(can_stop(&with_abilities([Avoided, Able, Avoided])), [1, 3, 4]);
    assert_eq!(can_stop(&with_abilities([Avoided, Able, Able])), [1, 2, 3, 4]);
    assert_eq!(can_stop(&with_abilities([Avoided, Unable, Unable])), [1, 2, 3, 4]);
}

#[test]
fn a_member_with_a_new_disk_is_removed_only_after_its_predecessor() {
    let mut safety = Safety { successors: BTreeMap::from([(NodeId(3), NodeId(9))]), ..healthy() };
    assert!(safety.removal_risks(NodeId(9))[0].reason.contains("not yet replaced node 3"));

    // The old disk has returned.
    safety.hear(NodeId(3), |_| ReplicaAnswer::Running { applied: None, problem: None });
    assert_eq!(safety.removal_risks(NodeId(9)), []);
}
