//! Tests the meter that divides the processor time of a view among its operators. Nested work must be counted once, and
//! old work must fade from the recent share.

use super::*;

/// Computes until another thread sees that `work` has used more than `time`.
fn work_for(meter: &WorkMeter, work: Work, time: Duration) {
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            while meter.read().of(work).total <= time {
                std::thread::yield_now();
            }
        });
        while !reader.is_finished() {
            std::hint::spin_loop();
        }
    });
}

#[test]
fn nested_work_is_visible_while_it_runs_and_is_counted_once() {
    let meter = WorkMeter::default();
    let outer = meter.enter(Work::Input);
    let inner = meter.enter(Work::Operator(2));
    let before = meter.read().of(Work::Input).total;
    work_for(&meter, Work::Operator(2), Duration::from_millis(2));
    assert_eq!(meter.read().of(Work::Input).total, before);

    drop(inner);
    let operator = meter.read().of(Work::Operator(2)).total;
    work_for(&meter, Work::Input, before + Duration::from_millis(2));
    drop(outer);

    let reading = meter.read();
    assert_eq!(reading.total().total, reading.of(Work::Input).total + operator);
    assert_eq!(meter.read().total().total, reading.total().total, "no work is running");
}

#[test]
fn a_build_loses_its_weight_within_a_minute() {
    let built = ProcessorUse::default().after(Duration::from_secs(3600), 1.0);
    assert!(built.share > 0.99);
    assert!(built.after(Duration::from_secs(60), 0.0).share < 0.05);
}
