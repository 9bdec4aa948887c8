use std::sync::atomic::{AtomicI64, Ordering};

use super::*;

#[derive(Debug, Default)]
struct Settable {
    offset_ms: AtomicI64,
    elapsed_ms: AtomicI64,
}

impl Clock for Settable {
    fn now_ms(&self) -> i64 {
        self.offset_ms.load(Ordering::Relaxed) + self.elapsed_ms()
    }

    fn elapsed_ms(&self) -> i64 {
        self.elapsed_ms.load(Ordering::Relaxed)
    }
}

#[test]
fn the_node_is_asked_again_after_a_second_after_a_jump_and_while_it_disagrees() {
    let clock = NodeClock::new(Settable::default());
    let time_at = |elapsed_ms, offset_ms, of_node| {
        clock.system.elapsed_ms.store(elapsed_ms, Ordering::Relaxed);
        clock.system.offset_ms.store(offset_ms, Ordering::Relaxed);
        clock.time(|| TimestampMs(of_node)).0
    };

    assert_eq!(time_at(0, 0, 0), 0);
    assert_eq!(time_at(999, 0, -1), 999);
    assert_eq!(time_at(1000, 0, 50_000), 50_000);
    assert_eq!(time_at(1001, 0, 50_001), 50_001);

    assert_eq!(time_at(1002, 0, 1002), 1002);
    assert_eq!(time_at(1003, -60_000, 1003), 1003);
    assert_eq!(time_at(1004, -60_000, 1004), 1004);
}
