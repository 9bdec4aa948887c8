//! Computes how long a topic is certain to keep a record, which is its *window*. The checks of contracts compare it
//! with the time that a user requires.
//!
//! Several configs remove records, and the shortest decides. For example, with a `retention.ms` of one day, a
//! `retention.bytes` of 1 GB and writes of 1 MB per second to the busiest partition, the window is 1,000 seconds. If
//! the window is too short, the check names the configs to raise, and their values.
//!
//! A *contract* is a requirement in the configs of a topic, and each part of it is a `Clause`. `Replay` requires that
//! all records can be read again for some time. `Outage` requires that a reader, such as a consumer group, can be down
//! for some time without losing records.

use super::{Clause, ContractCheck, ContractResult, MeasuredTopic, duration_text};
use crate::ReaderKind;

/// The reserve in a suggested size, because the write rate varies.
const SIZE_MARGIN: f64 = 1.25;

pub(super) struct Window<'a> {
    pub topic: MeasuredTopic<'a>,
    clause: Clause,
    /// Shortest first.
    limits: Vec<Limit>,
}

/// A config that removes records.
#[derive(Clone, Copy)]
struct Limit {
    config: &'static str,
    seconds: f64,
    /// The value to suggest for a window of one second.
    value_per_second: f64,
}

impl<'a> Window<'a> {
    pub fn of(topic: MeasuredTopic<'a>, clause: Clause) -> Self {
        let MeasuredTopic { load, settings } = topic;
        let mut limits = Vec::from_iter(settings.retention_ms_limit().map(|ms| by_time("retention.ms", ms)));

        let busiest = load.partitions.iter().map(|partition| partition.write_bytes_rate).fold(0.0, f64::max);
        if let Some(bytes) = settings.retention_bytes_limit().filter(|_| busiest > 0.0) {
            let seconds = bytes as f64 / busiest;
            limits.push(Limit { config: "retention.bytes", seconds, value_per_second: busiest * SIZE_MARGIN });
        }

        // A replay needs every record. A reader that returns needs only the latest of each key, including tombstones.
        limits.extend(settings.is_compacted().then(|| match clause {
            Clause::Replay => by_time("min.compaction.lag.ms", settings.min_compaction_lag_ms),
            _ => by_time("delete.retention.ms", settings.delete_retention_ms),
        }));

        limits.sort_by(|left, right| left.seconds.total_cmp(&right.seconds));
        Self { topic, clause, limits }
    }

    /// The window as it applies to one kind of reader. It can be longer for sinks, views and tables, because retention
    /// by age waits for them up to a limit.
    pub fn for_reader(&self, kind: ReaderKind) -> Self {
        let mut limits = self.limits.clone();
        if kind.holds_retention() {
            limits.retain(|limit| limit.config != "retention.ms");
            let held_ms = self.topic.settings.retention_hold_ms_limit();
            limits.extend(held_ms.map(|ms| by_time("daybook.sink.hold.ms", ms)));
            limits.sort_by(|left, right| left.seconds.total_cmp(&right.seconds));
        }
        Self { limits, ..*self }
    }

    pub fn seconds(&self) -> f64 {
        self.limits.first().map_or(f64::INFINITY, |limit| limit.seconds)
    }

    /// Whether the window lasts `required` seconds. The fix extends it to `margin` times that.
    pub fn check(&self, required: f64, margin: f64) -> ContractCheck {
        let shortest = self.limits.first();
        let kept = match shortest {
            Some(limit) => format!("{} keeps {}", limit.config, duration_text(limit.seconds)),
            None => "nothing is removed at the present rate".to_owned(),
        };

        let needed = |limit: &Limit| (limit.config, (required * margin * limit.value_per_second).ceil() as i64);
        let needed_configs = Vec::from_iter(self.limits.iter().filter(|limit| limit.seconds < required).map(needed));

        ContractCheck {
            result: if needed_configs.is_empty() { ContractResult::Met } else { ContractResult::Missed },
            required_seconds: Some(required),
            available_seconds: shortest.map(|limit| limit.seconds),
            needed_configs,
            ..self.topic.met(self.clause, format!("needs {}; {kept}", duration_text(required)))
        }
    }
}

fn by_time(config: &'static str, ms: i64) -> Limit {
    Limit { config, seconds: ms as f64 / 1e3, value_per_second: 1e3 }
}
