//! Who is blocked by failures, and for how long.

use std::time::Duration;

use super::*;

/// Two counters share a slot once in 32,768 runs, so a test asks for one of two.
fn admits_one(limit: &FailureLimit, clients: [(&str, &str); 2]) -> bool {
    clients.iter().any(|(address, user)| limit.admits(address.parse().unwrap(), user, false, limit.start))
}

#[test]
fn failures_block_one_user_at_one_address_until_they_are_forgotten() {
    let start = Instant::now();
    let address = IpAddr::from([10, 0, 0, 1]);
    let limit = FailureLimit::new(3, start);
    assert_eq!((0..100).filter(|_| limit.admits(address, "a", true, start)).count(), 3);
    assert!(!admits_one(&limit, [("10.0.0.1", "a"), ("::ffff:10.0.0.1", "a")]));
    assert!(admits_one(&limit, [("10.0.0.1", "b"), ("10.0.0.1", "c")]));
    assert!(admits_one(&limit, [("10.0.0.2", "a"), ("10.0.0.3", "a")]));
    assert_eq!((0..100).filter(|_| limit.admits(address, "a", true, start + Duration::from_secs(20))).count(), 1);
}

#[test]
fn changing_the_name_and_the_address_within_a_network_does_not_avoid_the_limit() {
    let limit = FailureLimit::new(3, Instant::now());
    let guess = |n: &u16| limit.admits([0x2001, 0xdb8, 0, 0, *n, 0, 0, *n].into(), &n.to_string(), true, limit.start);
    assert_eq!((0..100).filter(guess).count(), 30);
}
