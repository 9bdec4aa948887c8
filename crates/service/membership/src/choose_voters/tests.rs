//! Plans for small clusters. A letter is a member: `V` and `L` are a voter and a learner in sync, `v` and `l` are behind,
//! and `x` is a voter that has been silent for too long. Node ids start at 1.

use daybook_types::NodeId;

use super::*;

const REPLACE_AFTER: Duration = Duration::from_secs(60);

fn id(node: u32) -> MemberId {
    MemberId { node: NodeId(node), incarnation: 1 }
}

fn members(letters: &str) -> Vec<MemberStatus> {
    let member = |(letter, node): (char, u32)| MemberStatus {
        id: id(node),
        address: format!("host:{node}").into(),
        role: if "Ll".contains(letter) { Role::Learner } else { Role::Voter },
        matched: None,
        silent_for: Some(if letter == 'x' { REPLACE_AFTER } else { Duration::ZERO }),
        in_sync: letter.is_uppercase(),
    };
    letters.chars().zip(1..).map(member).collect()
}

fn plan(voters: &[u32], remove: Option<u32>) -> Option<Plan> {
    Some(Plan { voters: voters.iter().copied().map(id).collect(), remove: remove.map(id) })
}

#[test]
fn voters_grow_to_odd_numbers_and_never_shrink() {
    for unchanged in ["", "V", "VL", "VLl", "VV", "VVVL", "VVx", "VVxl", "VVvL", "VVVVVLL"] {
        assert_eq!(automatic(&members(unchanged), &Racks::new(), REPLACE_AFTER), None, "{unchanged}");
    }
    for (letters, expected) in [
        ("VLL", plan(&[1, 2, 3], None)),
        ("VlLLL", plan(&[1, 3, 4], None)),
        ("VVL", plan(&[1, 2, 3], None)),
        ("VVVLLLL", plan(&[1, 2, 3, 4, 5], None)),
        ("VxVLL", plan(&[1, 3, 4], Some(2))),
    ] {
        assert_eq!(automatic(&members(letters), &Racks::new(), REPLACE_AFTER), expected, "{letters}");
    }
}

#[test]
fn a_new_member_at_the_same_address_replaces_the_old_one_without_waiting() {
    for (letters, expected) in [("VvVL", plan(&[1, 3, 4], Some(2))), ("VvVl", None), ("VllL", plan(&[1], Some(2)))] {
        let mut members = members(letters);
        members[3].address = members[1].address.clone();
        assert_eq!(automatic(&members, &Racks::new(), REPLACE_AFTER), expected, "{letters}");
    }
}

#[test]
fn a_member_and_its_successor_do_not_both_count_for_more_voters() {
    // The last member has the address of the second, which the leader still takes for in sync.
    for (letters, expected) in [("VVVLL", None), ("VLVVL", None), ("VLL", None), ("VLLL", plan(&[1, 3, 4], None))] {
        let mut members = members(letters);
        members[letters.len() - 1].address = members[1].address.clone();
        assert_eq!(automatic(&members, &Racks::new(), REPLACE_AFTER), expected, "{letters}");
    }
}

#[test]
fn a_member_whose_successor_has_got_another_vote_is_removed() {
    // The last member has the address of the second.
    for (letters, expected) in [("VvVVV", plan(&[1, 3, 4, 5], Some(2))), ("VvV", plan(&[1, 3], Some(2))), ("Vvv", None)]
    {
        let mut members = members(letters);
        members[letters.len() - 1].address = members[1].address.clone();
        assert_eq!(automatic(&members, &Racks::new(), REPLACE_AFTER), expected, "{letters}");
    }
}

#[test]
fn a_removal_must_leave_a_working_majority() {
    assert_eq!(removal(&members("VVv"), &Racks::new(), id(3)), plan(&[1, 2], Some(3)));
    assert_eq!(removal(&members("VVv"), &Racks::new(), id(2)), None);
    assert_eq!(removal(&members("VVvL"), &Racks::new(), id(2)), plan(&[1, 3, 4], Some(2)));
    assert_eq!(removal(&members("V"), &Racks::new(), id(1)), None);
}

#[test]
fn voters_are_spread_over_racks() {
    let racks = |letters: &str| -> Racks { (1..).map(id).zip(letters.chars().map(String::from)).collect() };
    assert_eq!(automatic(&members("VLLL"), &racks("aabc"), REPLACE_AFTER), plan(&[1, 3, 4], None));
    assert_eq!(removal(&members("VVvLL"), &racks("abcac"), id(3)), plan(&[1, 2, 5], Some(3)));
    assert_eq!(spread(&members("VVVL"), &racks("aabc"), id(2)), plan(&[2, 3, 4], None));
    for (letters, placed) in [("VVVL", "aabb"), ("VVVL", "abcd"), ("VVVL", "aab"), ("VVvL", "aabc"), ("VVVl", "aabc")] {
        assert_eq!(spread(&members(letters), &racks(placed), id(1)), None, "{letters} in {placed}");
    }
}

#[test]
fn a_learner_waits_for_a_vote_unless_it_is_a_spare() {
    let last_waits = |members: &[MemberStatus]| awaited_vote(members, id(members.len() as u32)).is_some();
    for (letters, waits) in
        [("VL", false), ("VLl", true), ("VlL", false), ("VVVL", false), ("VVvL", true), ("VvV", false)]
    {
        assert_eq!(last_waits(&members(letters)), waits, "{letters}");
    }

    // The leader has not noticed yet that the predecessor is gone.
    let mut replaced = members("VVVL");
    replaced[3].address = replaced[0].address.clone();
    assert!(last_waits(&replaced));
}
