use std::time::{Duration, Instant};

use super::LogLimit;

#[test]
fn admits_some_lines_and_counts_the_suppressed_ones() {
    let start = Instant::now();
    let limit = LogLimit::new(2, Duration::from_secs(10), start);
    assert_eq!(limit.admit(start), Some(0));
    assert_eq!(limit.admit(start), Some(0));
    assert_eq!(limit.admit(start + Duration::from_secs(1)), None);
    assert_eq!(limit.admit(start + Duration::from_secs(9)), None);
    assert_eq!(limit.admit(start + Duration::from_secs(10)), Some(2));
    assert_eq!(limit.admit(start + Duration::from_secs(11)), Some(0));
    assert_eq!(limit.admit(start + Duration::from_secs(12)), None);
}
