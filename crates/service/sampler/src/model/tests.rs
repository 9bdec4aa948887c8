//! A simulated producer and consumer, with the real rule of retention.

use daybook_distance::{Distance, LossCause, ReaderStatus};
use daybook_segment::SegmentEnds;
use daybook_types::{Offset, TimestampMs};
use daybook_upkeep::{Limits, start_kept};

use super::*;

const RECORD_BYTES: i64 = 100;
const WRITE_RATE: i64 = 100;
const HOUR: Setup = Setup { age: Some(3600), bytes: None, segment: 600, check: 300, checkpoint: 60, commit: 7 };

/// Times are in seconds.
#[derive(Clone, Copy, Debug)]
struct Setup {
    age: Option<i64>,
    bytes: Option<u64>,
    segment: i64,
    check: i64,
    checkpoint: i64,
    commit: i64,
}

fn timing(now: i64) -> Timing {
    Timing { now: now as f64, interval: 5.0, stall: 300.0, warning: 86_400.0 }
}

/// Returns the samples, and the time of the first loss. `capacity` gives the records that can be read in each second.
fn simulate(setup: Setup, duration: i64, capacity: impl Fn(i64) -> i64) -> (Vec<(i64, Distance)>, Option<i64>) {
    let mut files = Vec::new();
    let mut samples = Vec::new();
    let mut cursor = Cursor::default();
    let mut measured = Capacity::default();
    let mut start = Offset(0);
    let mut read = 0;
    let mut committed = (0, 0);

    for now in 1..=duration {
        let end = now * WRITE_RATE;
        read = end.min(read + capacity(now));
        if now % setup.commit == 0 {
            committed = (now, read);
        }
        if now % setup.checkpoint == 0 {
            (now - setup.checkpoint + 1..=now).for_each(|second| append(&mut files, second, setup));
        }
        if now % setup.check == 0 {
            let limits = Limits { age_ms: setup.age.map(|age| age * 1000), bytes: setup.bytes };
            start = start_kept(&files, start, Offset(end), limits, TimestampMs(now * 1000 + 1)).unwrap_or(start);
            files.retain(|file| file.next_offset > start);
        }
        if start.0 > read {
            return (samples, Some(now));
        }

        if now % 5 == 0 {
            let mut distance = measure(&mut cursor, setup, &files, now, committed);
            distance.capacity = measured.note(cursor.moved, committed.1 as f64, cursor.has_backlog, timing(now));
            samples.push((now, distance));
        }
    }
    (samples, None)
}

fn append(files: &mut Vec<SegmentEnds>, second: i64, setup: Setup) {
    let next = second * WRITE_RATE;
    let open = files.pop_if(|last| next - last.base_offset.0 <= setup.segment * WRITE_RATE);
    let base = open.map_or(next - WRITE_RATE, |open| open.base_offset.0);
    files.push(SegmentEnds {
        base_offset: Offset(base),
        generation: 0,
        next_offset: Offset(next),
        data_bytes: ((next - base) * RECORD_BYTES) as u64,
        index_bytes: 0,
        max_timestamp: TimestampMs(second * 1000),
    });
}

fn measure(cursor: &mut Cursor, setup: Setup, files: &[SegmentEnds], now: i64, (at, offset): (i64, i64)) -> Distance {
    let timing = timing(now);
    let lag = (now * WRITE_RATE - offset) as f64;
    let age = (lag > 0.0).then_some(lag / WRITE_RATE as f64);
    let reached = Some(at as f64);
    cursor
        .note(Reading { activity: Activity::Consuming, position: offset, reached, total: offset as f64, age }, timing);

    let cycle = |period: i64| Cycle { next: (period - now % period) as f64, period: period as f64 };
    let retention = Retention {
        age: setup.age.map(|age| age as f64),
        bytes: setup.bytes.map(|bytes| bytes as f64),
        segment_age: setup.segment as f64,
        segment_bytes: 1e12,
        checks: cycle(setup.check),
        checkpoints: cycle(setup.checkpoint),
    };
    let rate = cursor.read_rate(timing);
    let loss = |continues: bool| {
        let rate = if continues { rate? } else { 0.0 };
        shape(setup, files, now).loss(&retention, timing.now, offset as f64 + rate * (timing.now - cursor.moved), rate)
    };
    cursor.distance(Lag::default(), rate.and_then(|rate| catch_up(lag, rate, WRITE_RATE as f64)), loss, timing)
}

fn shape(setup: Setup, files: &[SegmentEnds], now: i64) -> Shape {
    let end = now * WRITE_RATE;
    let memory_start = (now - now % setup.checkpoint) * WRITE_RATE;
    let segment = |file: &SegmentEnds| Segment {
        base: file.base_offset.0 as f64,
        next: file.next_offset.0 as f64,
        bytes: file.data_bytes as f64,
        bytes_after: ((end - file.next_offset.0) * RECORD_BYTES) as f64,
        newest: seconds(file.max_timestamp.0),
    };
    Shape {
        segments: files.iter().map(segment).collect(),
        memory_start: memory_start as f64,
        memory_bytes: ((end - memory_start) * RECORD_BYTES) as f64,
        end: end as f64,
        write_rate: WRITE_RATE as f64,
        bytes_per_offset: RECORD_BYTES as f64,
        open_age: (now - files.last().map_or(memory_start, |file| file.base_offset.0) / WRITE_RATE) as f64,
        newest: now as f64,
    }
}

#[test]
fn the_formulas_give_the_times() {
    assert_eq!((catch_up(600.0, 150.0, 100.0), catch_up(600.0, 100.0, 100.0)), (Some(12.0), None));
    assert_eq!(until_loss_by_age(100.0, 40.0, 50.0, 100.0), Some(120.0));
    assert_eq!(until_loss_by_age(100.0, 40.0, 0.0, 0.0), Some(60.0));
    assert_eq!(until_loss_by_age(100.0, 40.0, 1.0, 0.0), None);
    assert_eq!((until_loss_by_size(500.0, 50.0, 100.0), until_loss_by_size(500.0, 0.0, 0.0)), (Some(10.0), None));
}

#[test]
fn a_loss_is_announced_early_and_every_warning_has_the_right_time() {
    let setups = [
        HOUR,
        Setup { segment: 7200, ..HOUR },
        Setup { age: Some(200), segment: 10, ..HOUR },
        Setup { age: Some(200), segment: 100_000, check: 10, checkpoint: 400, ..HOUR },
        Setup { age: None, bytes: Some(10_000_000), ..HOUR },
        Setup { bytes: Some(3_050_000), segment: 20, check: 1, ..HOUR },
    ];

    for (setup, rate) in setups.into_iter().flat_map(|setup| [0, 23, 53, 83].map(|rate| (setup, rate))) {
        let (samples, lost_at) = simulate(setup, 100_000, |_| rate);
        let lost_at = lost_at.unwrap();
        let cause = if setup.bytes.is_some() { LossCause::Size } else { LossCause::Age };

        for (now, distance) in samples {
            let context = || format!("{setup:?}, rate {rate}, loss at {lost_at}; at {now}: {distance:?}");
            if distance.status == ReaderStatus::AtRisk {
                let error = distance.until_loss_seconds.unwrap() / (lost_at - now) as f64 - 1.0;
                assert!(error.abs() < 0.2 && distance.loss_cause == Some(cause), "{}", context());
            } else {
                assert!(now < lost_at * 6 / 10, "{}", context());
            }
        }
    }
}

#[test]
fn a_healthy_reader_is_never_behind_and_its_capacity_is_unknown() {
    let short = Setup { age: Some(20), segment: 1, check: 1, checkpoint: 1, ..HOUR };
    for setup in [short, HOUR, Setup { commit: 61, ..HOUR }, Setup { commit: 290, ..HOUR }] {
        for (now, distance) in simulate(setup, 10_000, |now| if now % 3 == 0 { 1000 } else { 0 }).0 {
            assert!(distance.status <= ReaderStatus::Ok, "{setup:?} at {now}: {distance:?}");
            assert_eq!((distance.until_loss_seconds, distance.capacity), (None, None));
        }
    }
}

#[test]
fn a_short_backlog_causes_no_warning() {
    let (samples, _) = simulate(HOUR, 2000, |now| if (500..620).contains(&now) { 10 } else { 300 });
    assert_eq!(samples.iter().map(|(_, distance)| distance.status).max(), Some(ReaderStatus::Behind));
}

#[test]
fn an_outage_stalls_a_reader_and_catching_up_shows_its_capacity() {
    let (samples, _) =
        simulate(Setup { age: None, ..HOUR }, 2000, |now| if (100..700).contains(&now) { 0 } else { 300 });
    let at = |time: i64| samples.iter().find(|(now, _)| *now == time).unwrap().1;

    let statuses = [300, 600, 800, 2000].map(|time| at(time).status);
    assert_eq!(statuses, [ReaderStatus::Ok, ReaderStatus::Stalled, ReaderStatus::CatchingUp, ReaderStatus::Ok]);
    assert!((195.0..210.0).contains(&at(800).catch_up_seconds.unwrap()), "{:?}", at(800));
    assert_eq!((at(600).capacity, at(2000).capacity, at(2000).read_rate), (None, Some(300.0), Some(100.0)));
}

#[test]
fn a_rate_follows_the_start_and_the_end_of_writes_however_often_it_is_sampled() {
    for step in [1, 5] {
        let mut rate = Rate::default();
        let mut rates = (0..).step_by(step).map(|now: i64| {
            rate.note(now as f64, (now.clamp(1003, 2000) * 10) as f64, timing(now));
            (now, rate.per_second(timing(now)).unwrap_or(0.0))
        });
        let found = [1000, 1015, 1500, 2080].map(|time| rates.find(|(now, _)| *now == time).unwrap().1);
        assert_eq!(found, [0.0, 10.0, 10.0, 0.0]);
    }
}

#[test]
fn the_error_of_a_timeline_is_a_fraction_of_the_age() {
    let mut timeline = Timeline::default();
    let end_at = |now: i64| now * now;
    (1..=20_000).for_each(|now| timeline.note(end_at(now), now as f64 - 1.0, now as f64, now as f64));

    for age in [3, 50, 1000, 19_000] {
        let found = timeline.age_of(end_at(20_000 - age), 20_000.0);
        assert!((found / age as f64 - 1.0).abs() < 0.1, "{found} instead of {age}");
    }
    assert_eq!(timeline.time_of(end_at(20_000)), None);
}

#[test]
fn a_failed_reader_without_lag_does_not_catch_up() {
    let mut cursor = Cursor::default();
    cursor.note(Reading { activity: Activity::Failed, position: 0, reached: None, total: 0.0, age: None }, timing(0));

    let distance = cursor.distance(Lag::default(), None, |_| None, timing(0));
    assert_eq!((distance.status, distance.catch_up_seconds), (ReaderStatus::Stalled, None));
}

#[test]
fn an_outdated_lag_of_zero_is_unknown() {
    assert_eq!(Lag { records: Some(0), bytes: Some(0), seconds: Some(0.0) }.outdated(), Lag::default());

    let backlog = Lag { records: Some(1), bytes: Some(2), seconds: Some(3.0) };
    assert_eq!(backlog.outdated(), backlog);
}
