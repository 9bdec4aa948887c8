//! The rules for node ids and roles, across a checkpoint.

use daybook_command::{HostPort, Listeners, MemberId, MemberProfile, PlanShard, ReportShard};
use daybook_types::{NodeRole, RulesVersion, ShardId, Term};

use super::*;
use crate::ShardMap;

fn member(node: u32, incarnation: u32) -> MemberInfo {
    let at = |port| HostPort { host: "::1".to_owned(), port };
    let extra_kafka = (node == 2).then(|| ("host".to_owned(), at(4))).into_iter().collect();
    MemberInfo {
        node: NodeId(node),
        incarnation,
        listeners: (node < 3).then(|| Listeners { kafka: at(1), http: at(2), sql: at(3), extra_kafka }),
        profile: Default::default(),
        rack: (node == 2).then(|| "b".to_owned()),
        version: "0.1.0".to_owned(),
        rules_max: RulesVersion::INITIAL,
    }
}

#[test]
fn a_node_id_belongs_to_one_directory_and_is_never_reused() {
    let mut members = Members::default();
    (1..=3).for_each(|node| members.put(&member(node, 7)).unwrap());
    members.remove(NodeId(3));
    let mut restored = Members::decode(members.encode()).unwrap();
    assert_eq!(restored, members);
    assert_eq!(restored.put(&member(3, 7)), Err(MemberRefusal::Removed { node: NodeId(3) }));
    assert_eq!(restored.put(&member(2, 8)), Err(MemberRefusal::OtherIncarnation { node: NodeId(2) }));
    assert_eq!(restored.put(&member(2, 7)), Ok(()));
    assert_eq!(restored.next_node(), NodeId(4));
}

/// Node 1 is in the east, and the nodes 2 and 3 are in the west. Node 4 serves in the north.
fn in_regions() -> Members {
    let mut members = Members::default();
    for (node, region) in (1..).zip(["east", "west", "west", "north"]) {
        let profile = MemberProfile { region: region.to_owned(), is_serving: node == 4, ..MemberProfile::default() };
        members.put(&MemberInfo { profile, ..member(node, 7) }).unwrap();
    }
    members
}

#[test]
fn roles_follow_the_primary_region() {
    let roles = |members: &Members| [1, 2, 4].map(|node| members.roles().role(NodeId(node)));
    let mut members = in_regions();
    assert_eq!(roles(&members), [NodeRole::Voter, NodeRole::Standby, NodeRole::Serving]);
    assert_eq!(members.set_primary_region("north"), Err(MemberRefusal::EmptyRegion));
    assert_eq!(members.put(&member(2, 7)), Err(MemberRefusal::OtherRole { node: NodeId(2) }));

    members.set_primary_region("west").unwrap();
    assert_eq!(roles(&members), [NodeRole::Standby, NodeRole::Voter, NodeRole::Serving]);
    assert_eq!(Members::decode(members.encode()).unwrap(), members);
}

#[test]
fn replicas_keep_their_identities_through_a_switchover_but_not_through_a_recovery() {
    let shard = ShardId(1);
    let id = |node, incarnation| MemberId { node: NodeId(node), incarnation };
    let mut members = in_regions();
    let mut map = ShardMap::default();
    let mut last_incarnation = 1;
    let mut standbys_after = |members: &Members, change: &dyn Fn(&mut ShardMap)| {
        let before = map.clone();
        change(&mut map);
        map.assign_standbys(&before, members.roles(), &mut last_incarnation);
        map.shards[&shard].standbys.clone()
    };
    assert_eq!(standbys_after(&members, &|map| map.keep_only(shard, id(1, 1), Term(1))), [id(2, 2), id(3, 3)]);

    members.set_primary_region("west").unwrap();
    let plan = PlanShard { shard, generation: 1, nodes: vec![NodeId(2)] };
    assert_eq!(standbys_after(&members, &|_| ()), [id(2, 2), id(3, 3)]);
    assert_eq!(standbys_after(&members, &|map| map.plan(&plan, &mut 100).unwrap()), [id(3, 3)]);

    let voters = plan.nodes;
    let report = ReportShard { shard, term: Term(2), leader: id(2, 2), in_sync: voters.clone(), voters, completed: 2 };
    assert_eq!(standbys_after(&members, &|map| map.report(&report).unwrap()), [id(1, 1)]);
    assert_eq!(standbys_after(&members, &|map| map.keep_only(shard, id(2, 2), Term(3))), [id(1, 4)]);

    members.remove(NodeId(1));
    assert_eq!(standbys_after(&members, &|_| ()), []);
}
