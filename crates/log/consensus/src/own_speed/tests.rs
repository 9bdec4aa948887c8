//! Tests when a member finds that it is too slow to lead.

use std::time::Duration;

use daybook_types::Lsn;
use tokio::time::Instant;

use super::OwnSpeed;

const HEARTBEAT: Duration = Duration::from_millis(100);

/// The results of checks after these pauses. `committed` gets the number of the check, which is also the applied LSN.
fn checks(pauses_ms: impl Iterator<Item = u64>, committed: fn(u64) -> Option<Lsn>) -> Vec<bool> {
    let mut now = Instant::now();
    let mut speed = OwnSpeed::new(now);
    let check = |(number, pause_ms)| {
        now += Duration::from_millis(pause_ms);
        speed.check(now, HEARTBEAT, Lsn(number), committed(number))
    };
    (0..).zip(pauses_ms).map(check).collect()
}

#[test]
fn late_timers_count_until_the_member_has_been_fast_for_as_long() {
    let found = checks([500; 20].into_iter().chain([100; 100]), |_| None);
    assert_eq!(found, [vec![false; 19], vec![true; 100], vec![false]].concat());
}

#[test]
fn one_long_pause_does_not_count() {
    assert!(!checks([60_000].into_iter().chain([100; 20]), |_| None).contains(&true));
}

#[test]
fn a_leader_is_slow_if_it_applies_late_and_not_if_it_is_only_busy() {
    assert!(checks([100; 300].into_iter(), |applied| Some(Lsn(applied + 20))).contains(&true));
    assert!(!checks([100; 300].into_iter(), |applied| Some(Lsn(applied + 2))).contains(&true));
}
