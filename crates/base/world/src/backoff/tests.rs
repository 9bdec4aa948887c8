//! The sequence of pauses.

use super::*;

#[test]
fn pauses_double_up_to_the_maximum_until_a_reset() {
    let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(20));
    let expected = [1, 2, 4, 8, 16, 20, 20].map(Duration::from_secs);
    assert_eq!(expected.map(|_| backoff.next_pause()), expected);

    backoff.reset();
    assert_eq!(backoff.next_pause(), expected[0]);
}
