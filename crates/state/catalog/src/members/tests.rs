//! The rules for node ids, across a checkpoint.

use daybook_command::{HostPort, Listeners};
use daybook_types::RulesVersion;

use super::*;

fn member(node: u32, incarnation: u32) -> MemberInfo {
    let at = |port| HostPort { host: "::1".to_owned(), port };
    let extra_kafka = (node == 2).then(|| ("host".to_owned(), at(4))).into_iter().collect();
    MemberInfo {
        node: NodeId(node),
        incarnation,
        listeners: (node < 3).then(|| Listeners { kafka: at(1), http: at(2), sql: at(3), extra_kafka }),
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
