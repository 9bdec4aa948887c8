//! Plans for whole clusters, carried out until nothing is left to do. A letter is the rack of a member.

use super::*;

const GIB: u64 = 1 << 30;

fn cluster(racks: &str, shards: u8) -> Layout {
    let mut layout = Layout::default();
    join(&mut layout, racks);
    for id in 1..=shards {
        layout.create(ShardId(id.into())).unwrap();
    }
    complete_moves(&mut layout);
    layout
}

fn join(layout: &mut Layout, racks: &str) {
    for rack in racks.chars() {
        let host = Host {
            rack: Some(rack.into()),
            works: true,
            is_voter: layout.hosts.is_empty(),
            free_bytes: Some(u64::MAX),
            ..Host::default()
        };
        layout.hosts.insert(NodeId(layout.hosts.len() as u32 + 1), host);
    }
}

fn host(layout: &mut Layout, node: u32) -> &mut Host {
    layout.hosts.get_mut(&NodeId(node)).unwrap()
}

fn lose(layout: &mut Layout, node: u32) {
    let host = host(layout, node);
    host.works = false;
    host.is_lost = true;
}

/// Returns whether there was any.
fn start_moves(layout: &mut Layout) -> bool {
    for round in 0..1000 {
        let plans = layout.next_plans();
        if plans.is_empty() {
            return round > 0;
        }
        for plan in plans {
            let shard = layout.shards.iter_mut().find(|shard| shard.id == plan.shard).unwrap();
            shard.wanted = plan.nodes;
            shard.phase = Phase::Moving;
            shard.is_overdue = false;
        }
    }
    panic!("the plans do not end: {layout:?}");
}

/// Returns the receiver of each copy.
fn complete_moves(layout: &mut Layout) -> Vec<NodeId> {
    let mut receivers = Vec::new();
    for shard in &mut layout.shards {
        receivers.extend(shard.wanted.iter().filter(|node| !shard.voters.contains(node)));
        shard.voters = shard.wanted.clone();
        shard.in_sync = shard.wanted.clone();
        shard.phase = Phase::Settled;
    }
    receivers
}

/// Returns the number of copies.
fn balance(layout: &mut Layout) -> usize {
    let mut copies = 0;
    for _ in 0..1000 {
        let is_repair = !layout.repairs().is_empty();
        if !start_moves(layout) {
            return copies;
        }
        let receivers = complete_moves(layout);
        let are_distinct = receivers.len() == BTreeSet::from_iter(&receivers).len();
        assert!(are_distinct || is_repair, "a member receives two copies at once");
        copies += receivers.len();
    }
    panic!("the moves do not end: {layout:?}");
}

fn replicas(layout: &Layout) -> Vec<usize> {
    layout.hosts.keys().map(|node| layout.replicas_on(*node)).collect()
}

fn leaders(layout: &Layout) -> Vec<usize> {
    layout.hosts.keys().map(|node| layout.leaders_on(*node)).collect()
}

#[test]
fn new_shards_are_even_and_need_no_move() {
    for racks in ["aaa", "aaaaaa", "aabbcc", "abcabcabc", "abcdefghi"] {
        let layout = cluster(racks, 18);
        let members = racks.len();
        assert_eq!((replicas(&layout), leaders(&layout)), (vec![54 / members; members], vec![18 / members; members]));
        assert_eq!(layout.next_plans(), []);
    }
}

#[test]
fn growth_copies_only_what_the_new_members_keep() {
    for racks in ["aaa", "abc"] {
        let mut layout = cluster(racks, 18);
        for members in [6, 9] {
            join(&mut layout, racks);
            assert_eq!(balance(&mut layout), 3 * 54 / members);
            assert_eq!(replicas(&layout), vec![54 / members; members]);
            assert_eq!(leaders(&layout), vec![18 / members; members]);
        }
    }
}

#[test]
fn counts_differ_by_at_most_one_at_every_size() {
    for shards in [1, 5, 12, 31] {
        let mut layout = cluster("aaa", shards);
        for _ in 4..=16 {
            join(&mut layout, "a");
            balance(&mut layout);
            for counts in [replicas(&layout), leaders(&layout)] {
                assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{shards}: {counts:?}");
            }
        }
    }
}

#[test]
fn racks_come_before_counts() {
    let mut layout = cluster("aaa", 6);
    join(&mut layout, "bc");
    balance(&mut layout);
    assert_eq!(replicas(&layout), [2, 2, 2, 6, 6]);
}

#[test]
fn the_shards_of_a_single_node_grow_when_there_are_three_members() {
    let mut layout = cluster("aa", 3);
    balance(&mut layout);
    assert_eq!(replicas(&layout), [3, 0]);

    join(&mut layout, "a");
    balance(&mut layout);
    assert_eq!((replicas(&layout), leaders(&layout)), (vec![3; 3], vec![1; 3]));
}

#[test]
fn draining_keeps_three_replicas_while_three_members_remain() {
    let mut layout = cluster("aaaa", 4);
    host(&mut layout, 1).is_draining = true;
    host(&mut layout, 4).is_disk_full = true;
    balance(&mut layout);
    assert_eq!(replicas(&layout), [1, 4, 4, 3]);

    host(&mut layout, 4).is_disk_full = false;
    balance(&mut layout);
    assert_eq!(replicas(&layout), [0, 4, 4, 4]);

    host(&mut layout, 2).is_draining = true;
    balance(&mut layout);
    assert_eq!(replicas(&layout), [0, 0, 4, 4]);
}

#[test]
fn a_member_is_replaced_only_when_it_is_lost_and_there_is_a_spare() {
    let mut layout = cluster("aaa", 3);
    lose(&mut layout, 1);
    assert_eq!(layout.next_plans(), []);

    join(&mut layout, "a");
    host(&mut layout, 1).is_lost = false;
    assert_eq!(layout.next_plans(), []);

    lose(&mut layout, 1);
    balance(&mut layout);
    assert_eq!(replicas(&layout), [0, 3, 3, 3]);
}

#[test]
fn a_shard_without_a_majority_delays_no_other() {
    let mut layout = cluster("aaaaaa", 2);
    [1, 2, 4].into_iter().for_each(|node| lose(&mut layout, node));
    balance(&mut layout);
    assert_eq!(replicas(&layout), [1, 1, 2, 0, 1, 1]);
}

#[test]
fn a_move_to_a_lost_member_is_canceled() {
    let mut layout = cluster("aaa", 3);
    join(&mut layout, "a");
    assert!(start_moves(&mut layout));

    lose(&mut layout, 4);
    assert_eq!((balance(&mut layout), replicas(&layout)), (0, vec![3, 3, 3, 0]));
}

#[test]
fn a_replica_that_stays_behind_on_a_working_member_is_copied_again() {
    let mut layout = cluster("aaa", 1);
    layout.shards[0].in_sync.pop();
    assert_eq!(layout.next_plans(), []);

    layout.shards[0].is_overdue = true;
    assert_eq!((balance(&mut layout), replicas(&layout)), (1, vec![1; 3]));
}

/// Three members with six shards of 10 GiB, and a fourth one that has just joined.
fn with_new_member(free_gib: u64) -> Layout {
    let mut layout = cluster("aaa", 6);
    layout.shards.iter_mut().for_each(|shard| shard.bytes = Some(10 * GIB));
    join(&mut layout, "a");
    host(&mut layout, 4).free_bytes = Some(free_gib * GIB);
    layout
}

#[test]
fn a_member_gets_only_the_replicas_that_fit_with_those_that_are_still_arriving() {
    for (free_gib, expected) in [(12, 0), (13, 1), (26, 2), (1000, 4)] {
        let mut layout = with_new_member(free_gib);
        assert_eq!(layout.why_no_replica(NodeId(4)).is_some(), expected == 0);
        assert_eq!(balance(&mut layout), expected);
        assert_eq!(layout.why_no_replica(NodeId(4)).is_some(), expected < 4);
    }

    let mut layout = with_new_member(1000);
    host(&mut layout, 4).free_bytes = None;
    assert_eq!(layout.next_plans(), []);
}

#[test]
fn a_removal_is_refused_unless_all_replicas_fit() {
    let refusal = with_new_member(66).check_removal(NodeId(1)).unwrap_err().to_string();
    assert!(refusal.contains("shard 6: the replica has 10.00 GiB, so node 4 needs 66.05 GiB free"), "{refusal}");

    let mut layout = with_new_member(67);
    layout.check_removal(NodeId(1)).unwrap();
    host(&mut layout, 1).is_draining = true;
    balance(&mut layout);
    assert_eq!(replicas(&layout), [0, 6, 6, 6]);
}

#[test]
fn the_replicas_of_a_lost_member_are_replaced_as_far_as_they_fit_and_small_ones_at_once() {
    for (bytes, at_once, in_all) in [(GIB / 10, 6, 6), (10 * GIB, 1, 2)] {
        let mut layout = with_new_member(23);
        layout.shards.iter_mut().for_each(|shard| shard.bytes = Some(bytes));
        lose(&mut layout, 1);
        assert_eq!(layout.next_plans().len(), at_once);
        assert_eq!(balance(&mut layout), in_all);
    }
}

#[test]
fn the_target_of_a_stopped_move_gets_only_repairs_of_other_shards() {
    let mut layout = with_new_member(1000);
    host(&mut layout, 4).paused.insert(ShardId(2));
    assert_eq!(balance(&mut layout), 0);
    assert!(layout.why_no_replica(NodeId(4)).unwrap().contains("was stopped"));

    lose(&mut layout, 1);
    assert_eq!(balance(&mut layout), 5);
}

#[test]
fn a_new_shard_avoids_a_member_that_is_nearly_full() {
    let mut layout = with_new_member(0);
    assert!(!layout.create(ShardId(7)).unwrap().nodes.contains(&NodeId(4)));
}

#[test]
fn the_preferred_rack_leads_all_shards_also_if_it_had_no_replica_of_some() {
    for racks in ["abc", "abcabc", "abcde", "abcdabcd"] {
        let mut layout = cluster(racks, 12);
        layout.hosts.values_mut().for_each(|host| host.prefers_to_lead = host.rack.as_deref() == Some("b"));
        balance(&mut layout);

        let share = 12 / racks.matches('b').count();
        let expected = racks.chars().map(|rack| if rack == 'b' { share } else { 0 });
        assert_eq!(leaders(&layout), Vec::from_iter(expected), "{racks}");
        assert!(layout.shards.iter().all(|shard| layout.racks_of(&shard.wanted) == REPLICAS), "{racks}");
    }
}
