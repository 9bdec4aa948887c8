//! The schedule of bulk messages.

use super::*;

#[test]
fn messages_are_spaced_by_their_size_and_idle_time_is_not_saved() {
    let rate = SendRate::new(100);
    let start = Instant::now();
    let send = |(bytes, second)| (rate.reserve(bytes, start + Duration::from_secs(second)) - start).as_secs();
    assert_eq!([(200, 0), (100, 0), (100, 1), (100, 60), (100, 60)].map(send), [0, 2, 3, 60, 61]);
}
