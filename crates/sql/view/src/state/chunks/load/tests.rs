//! Tests how a bulk load into a table is recognized from its number of rows. The column cache postpones writing the
//! table's files (*chunks*) until such a load has ended.

use super::*;

#[test]
fn a_load_ends_when_the_table_has_almost_stopped_growing() {
    let start = Instant::now();
    let mut load = Load::new(0);
    assert!(!load.has_begun(99, 100));
    assert!(load.has_begun(100, 100));

    load.observe(100, u64::MAX, start);
    assert_eq!(load.state(100, start), LoadState::Running);
    assert_eq!(load.state(1000, start + PAUSE_MAX), LoadState::Running);
    assert_eq!(load.state(1001, start + 2 * PAUSE_MAX), LoadState::Ended);
    assert_eq!(load.state(1001, start + 3 * PAUSE_MAX), LoadState::Filling);
    load.finish();
    assert_eq!(load.state(1001, start + 3 * PAUSE_MAX), LoadState::None);
}

#[test]
fn postponed_chunks_wait_for_the_end_of_their_load() {
    let start = Instant::now();
    let mut load = Load::new(0);
    load.observe(100, u64::MAX, start);
    assert_eq!(load.state(1000, start + PAUSE_MAX), LoadState::Running);
    assert!(load.is_ascending());

    load.postpone();
    assert_eq!(load.state(2000, start + 2 * PAUSE_MAX), LoadState::Running);
    assert!(!load.is_ascending());

    assert_eq!(load.state(2000, start + 3 * PAUSE_MAX), LoadState::Ended);
    load.observe(3000, u64::MAX, start + 4 * PAUSE_MAX);
    assert!(load.is_ascending());
}

#[test]
fn a_large_table_needs_a_large_load_unless_it_was_emptied() {
    let mut load = Load::new(1000);
    assert!(!load.has_begun(1200, 100));
    assert!(load.has_begun(1250, 100));

    assert!(!load.has_begun(0, 100));
    assert!(load.has_begun(100, 100));
}

#[test]
fn the_load_of_a_small_table_ends_sooner_unless_an_earlier_one_has_ended() {
    let start = Instant::now();
    let mut load = Load::new(0);
    load.observe(100, 1, start);
    assert_eq!(load.state(100, start + PAUSE_MIN), LoadState::Ended);

    load.observe(200, 2, start);
    assert_eq!(load.state(200, start + PAUSE_MIN), LoadState::Running);
    assert_eq!(load.state(200, start + PAUSE_GROWTH * PAUSE_MIN), LoadState::Ended);
}
