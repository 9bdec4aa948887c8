//! Which identities may hold and lead a data shard.

use daybook_catalog::ShardInfo;

use super::*;

fn plan(main: &mut TestShard, generation: u64, nodes: &[u32]) -> Result<ShardInfo, ShardRefusal> {
    main.apply(PlanShard { shard: FIRST, generation, nodes: nodes.iter().copied().map(NodeId).collect() })?;
    main.restart();
    Ok(main.state.derived.copy_shard_map().shards[&FIRST].clone())
}

fn member(node: u32, incarnation: u32) -> MemberId {
    MemberId { node: NodeId(node), incarnation }
}

#[test]
fn a_node_keeps_its_identity_until_it_has_left() {
    let main = &mut Cluster::new().main;
    assert_eq!(plan(main, 0, &[2]), Err(ShardRefusal::Stale));
    assert_eq!(plan(main, 1, &[2, 2]), Err(ShardRefusal::Invalid));
    assert_eq!(plan(main, 1, &[2]).unwrap().leaving, [member(1, 1)]);
    assert_eq!(plan(main, 2, &[2, 1]).unwrap().wanted, [member(2, 3), member(1, 1)]);

    plan(main, 3, &[2]).unwrap();
    let completion = ReportShard { completed: 4, ..report(FIRST, 2) };
    assert_eq!(main.apply(completion.clone()), Err(ShardRefusal::Invalid));
    main.apply(ReportShard { leader: member(2, 3), ..completion }).unwrap();

    assert_eq!(plan(main, 4, &[1]).unwrap().wanted, [member(1, 4)]);
    assert_eq!(main.apply(report(FIRST, 9)), Err(ShardRefusal::Stale));
    assert_eq!(main.apply(ReportShard { leader: member(2, 3), ..report(FIRST, 1) }), Err(ShardRefusal::Stale));
}

#[test]
fn a_shard_that_was_never_formed_is_founded_again() {
    let main = &mut TestShard::new();
    plan(main, 0, &[1, 2]).unwrap();
    main.apply(ReportShard { completed: 0, ..report(FIRST, 5) }).unwrap();
    assert_eq!(main.state.queue(FIRST).lock().term, Term(0));

    let expected = ShardInfo { generation: 2, wanted: vec![member(1, 3)], ..ShardInfo::default() };
    assert_eq!(plan(main, 1, &[1]), Ok(expected));
    assert_eq!(main.apply(report(FIRST, 6)), Err(ShardRefusal::Stale));
}

#[test]
fn a_member_is_draining_until_it_is_removed() {
    let mut main = Cluster::new().main;
    for node in [1, 2].map(NodeId) {
        main.apply(DrainMember { node });
    }

    main.restart();
    main.apply(RemoveMember { node: NodeId(1) });
    assert_eq!(main.state.derived.copy_shard_map().draining, [NodeId(2)].into());
}
