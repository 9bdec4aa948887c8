//! Which version of the rules an upgrade selects.

use super::*;

fn member(node: u32, rules: u32) -> MemberInfo {
    let version = format!("0.{rules}");
    MemberInfo {
        node: NodeId(node),
        incarnation: 0,
        listeners: None,
        profile: Default::default(),
        rack: None,
        version,
        rules_max: RulesVersion(rules),
    }
}

#[test]
fn the_rules_are_raised_only_when_every_member_supports_them() {
    let refusal = rules_of_all(&[&member(1, 6), &member(2, 5), &member(3, 6)]).unwrap_err();
    assert!(refusal.to_string().contains("node 2 runs Daybook 0.5"), "{refusal}");

    assert_eq!(rules_of_all(&[&member(1, 6), &member(2, 6)]).unwrap(), Some(RulesVersion(6)));
}
