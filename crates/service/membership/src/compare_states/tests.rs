use daybook_command::Role::{self, Learner, Voter};

use super::{OtherDigest, agreeing_majority};

fn majority(others: &[(Role, u64)], voters: usize) -> Option<String> {
    let digest =
        |(&(role, hash), name): (&(Role, u64), char)| OtherDigest { address: name.into(), role, hashes: vec![hash] };
    let digests: Vec<_> = others.iter().zip('a'..).map(digest).collect();
    agreeing_majority(&digests.iter().collect::<Vec<_>>(), voters).map(|names| names.concat())
}

#[test]
fn only_a_majority_of_all_voters_replaces_a_state() {
    assert_eq!(majority(&[(Voter, 1), (Voter, 1)], 3).as_deref(), Some("ab"));
    assert_eq!(majority(&[(Voter, 2), (Voter, 1), (Voter, 1), (Voter, 1)], 5).as_deref(), Some("bcd"));
    assert_eq!(majority(&[(Voter, 1), (Voter, 2)], 3), None);
    assert_eq!(majority(&[(Voter, 1), (Learner, 1)], 3), None);
    assert_eq!(majority(&[(Voter, 1), (Voter, 1)], 5), None);
    assert_eq!(majority(&[(Voter, 1)], 2), None);
}
