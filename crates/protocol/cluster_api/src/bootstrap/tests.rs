//! When an empty node founds a cluster.

use super::*;

#[test]
fn only_the_first_node_founds_and_only_if_all_are_empty() {
    let addresses = ["a:1", "b:1", "c:1"].map(str::to_owned);
    let empty = |process| Ok(Identity { process, initial_members: addresses.to_vec(), ..Identity::default() });
    let with_third = |process, third| decide(process, &addresses, &[empty(1), empty(2), third]).ok();

    assert_eq!(with_third(1, empty(3)), Some(FirstStart::Found));
    assert_eq!(with_third(2, empty(3)), None);
    assert_eq!(with_third(1, Err(PeerError::TimedOut)), None);
    assert_eq!(with_third(1, empty(2)), None);
    assert_eq!(with_third(1, Ok(Identity { process: 3, ..Identity::default() })), None);

    let member = Identity { member: Some(3), ..Identity::default() };
    assert_eq!(with_third(1, Ok(member)), Some(FirstStart::Join(vec!["c:1".to_owned()])));
}
