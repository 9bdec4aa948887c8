use super::*;

/// Returns the nodes that stop records. Nodes 1 to 3 vote, and each letter describes a node: `w` works, `d` is down, `f` is
/// full, and `b` is full and behind.
fn stopping(nodes: &str, data_shard: &[u32]) -> Vec<u32> {
    let report = |(node, state): (u32, char)| Report {
        node,
        in_sync: "wf".contains(state),
        is_disk_full: "fb".contains(state),
        ..Report::default()
    };
    let mut reports: Vec<_> = (1..).zip(nodes.chars()).map(report).collect();
    let data_shard: Vec<_> = data_shard.iter().copied().map(NodeId).collect();

    mark_dispensable(&mut reports, &[1, 2, 3].map(NodeId), &[&data_shard[..]], false);
    reports.iter().filter(|report| stops_records(report)).map(|report| report.node).collect()
}

#[test]
fn a_full_member_stops_records_only_if_it_is_needed() {
    for nodes in ["wwf", "wwb", "wwwf", "wwdf", "wwff"] {
        assert!(stopping(nodes, &[1, 3, 4]).is_empty(), "{nodes}");
    }

    assert_eq!(stopping("wdf", &[]), [3]);
    assert_eq!(stopping("wfb", &[]), [2, 3]);
    assert_eq!(stopping("wwbbf", &[3, 4, 5]), [5]);
}
