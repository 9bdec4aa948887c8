//! When a load begins and ends.

use super::*;

#[test]
fn a_load_ends_when_the_table_has_almost_stopped_growing() {
    let start = Instant::now();
    let mut load = Load::new(0);
    assert!(!load.has_begun(99, 100));
    assert!(load.has_begun(100, 100));

    load.observe(100, start);
    assert_eq!(load.state(100, start), LoadState::Running(PAUSE));
    assert_eq!(load.state(1000, start + PAUSE), LoadState::Running(PAUSE));
    assert_eq!(load.state(1001, start + 2 * PAUSE), LoadState::Ended);
    assert_eq!(load.state(1001, start + 3 * PAUSE), LoadState::None);
}

#[test]
fn a_large_table_needs_a_large_load_unless_it_was_emptied() {
    let mut load = Load::new(1000);
    assert!(!load.has_begun(1200, 100));
    assert!(load.has_begun(1250, 100));

    assert!(!load.has_begun(0, 100));
    assert!(load.has_begun(100, 100));
}
