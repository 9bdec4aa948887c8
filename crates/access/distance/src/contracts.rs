//! Checks whether topics meet their contracts, for `daybook check` and the metrics (`docs/reference/contracts.md`).
//!
//! A *contract* is a set of topic configs that state requirements, its *clauses*. An example is "each reader may be
//! down for four hours without losing records". This file compares them with the topic's retention and with a *sample*
//! of the measured rates. For a missed clause, it suggests the configs that would meet it.
//!
//! Every result assumes that the rates of the sample continue. What has not been measured is `unknown`, never `met`.
//!
//! `Sample` is the latest measurement of the node. Its `topics` have the size and the write rate of each topic. Its
//! `readers` are the consumer groups, views and sinks, each with a `Distance` for every topic that it reads: its lag,
//! its rates, and the records that it has lost to retention. A `Window` (`contracts/window.rs`) is the time for which a
//! topic keeps a record at these rates. `Window::check(required, margin)` tests whether that is at least `required`
//! seconds, and otherwise suggests configs that give `margin` times as much.

mod standby;
mod window;

use std::borrow::Cow;
use std::collections::BTreeMap;

use daybook_auth::{Identity, Operation, Resource};
use daybook_catalog::{Catalog, Contract, TopicSettings};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::window::Window;
use crate::{Distance, ReaderKind, ReaderStatus, Sample, TopicLoad};

/// Whether one clause of a contract holds, for a topic or for one of its readers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ContractCheck {
    pub topic: String,
    pub clause: Clause,
    pub reader_kind: Option<ReaderKind>,
    pub reader: Option<String>,
    pub result: ContractResult,
    /// How long the topic must keep a record.
    pub required_seconds: Option<f64>,
    /// How long it does. Absent if there is no limit.
    pub available_seconds: Option<f64>,
    pub detail: String,
    /// A command, or a sentence if no config can help.
    pub fix: Option<String>,
    /// The values that this check alone needs, until they are combined into `fix`.
    #[serde(skip)]
    needed_configs: Vec<(&'static str, i64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Clause {
    Acknowledge,
    Replay,
    Outage,
    /// The disk has room for the longer of the other two times.
    Disk,
    /// A standby has all writes except the most recent ones.
    Standby,
}

/// From worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ContractResult {
    Missed,
    Unknown,
    Met,
}

#[derive(Clone, Copy)]
struct MeasuredTopic<'a> {
    load: &'a TopicLoad,
    settings: &'a TopicSettings,
}

impl Sample {
    /// The checks that `user` may see, or all of them, worst first.
    pub fn check_contracts(&self, catalog: &Catalog, user: Option<&Identity>) -> Vec<ContractCheck> {
        let topics = self
            .topics
            .iter()
            .filter_map(|load| Some(MeasuredTopic { load, settings: &catalog.topic(&load.name)?.settings }));
        let topics: Vec<_> = topics.collect();
        let is_checked = |topic: &&MeasuredTopic| {
            let rights = [Operation::Describe, Operation::DescribeConfigs];
            topic.settings.contract != Contract::default()
                && user.is_none_or(|user| rights.iter().all(|right| topic.load.allows(user, *right)))
        };
        let sees_cluster = user.is_none_or(|user| user.allows(Operation::Describe, Resource::CLUSTER));
        let free_bytes = self.node.disk_available_bytes.filter(|_| sees_cluster);

        let mut checks = Vec::new();
        let mut outages = BTreeMap::new();
        let mut growths = BTreeMap::new();
        for topic in topics.iter().filter(is_checked) {
            let Contract { acknowledge, replay_ms, outage_ms, standby_lag_ms, .. } = topic.settings.contract;
            let enforced = acknowledge.map(|stage| format!("no write is acknowledged before it is {}", stage.name()));
            checks.extend(enforced.map(|detail| topic.met(Clause::Acknowledge, detail)));
            checks.extend(replay_ms.map(|ms| Window::of(*topic, Clause::Replay).check(seconds(ms), 1.0)));
            let members = sees_cluster.then_some(&self.readers[..]);
            checks.extend(standby_lag_ms.map(|ms| topic.check_standby(seconds(ms), members)));

            if let Some(outage) = outage_ms.map(seconds) {
                let window = Window::of(*topic, Clause::Outage);
                checks.push(window.check(outage, 1.0));
                outages.insert(&topic.load.name, (window, outage));
            }

            if let Some(ms) = replay_ms.max(outage_ms).filter(|_| !self.node.has_bucket) {
                let growth = growths
                    .entry(ms)
                    .or_insert_with(|| topics.iter().map(|topic| topic.growth_bytes(seconds(ms))).sum());
                checks.push(topic.check_disk(seconds(ms), *growth, free_bytes));
            }
        }

        let readers: Vec<_> = match user {
            _ if outages.is_empty() => Vec::new(),
            Some(user) => self.readers_for(user).collect(),
            None => self.readers.iter().map(Cow::Borrowed).collect(),
        };
        for reader in readers {
            for part in &reader.topics {
                let Some((window, outage)) = outages.get(&part.topic) else { continue };
                let check = check_reader(&window.for_reader(reader.kind), *outage, &part.distance);
                checks.push(ContractCheck {
                    reader_kind: Some(reader.kind),
                    reader: Some(reader.name.clone()),
                    ..check
                });
            }
        }

        combine_fixes(&mut checks);
        checks
            .sort_by(|a, b| (a.result, &a.topic, a.clause, &a.reader).cmp(&(b.result, &b.topic, b.clause, &b.reader)));
        checks
    }
}

/// Gives the checks of a topic one command with the highest value of each config, so that no fix undoes another.
fn combine_fixes(checks: &mut [ContractCheck]) {
    let mut topics = BTreeMap::<String, BTreeMap<&str, i64>>::new();
    for check in checks.iter() {
        for &(config, value) in &check.needed_configs {
            let highest = topics.entry(check.topic.clone()).or_default().entry(config).or_default();
            *highest = value.max(*highest);
        }
    }

    for check in checks.iter_mut().filter(|check| !check.needed_configs.is_empty()) {
        let flags = topics[&check.topic].iter().map(|(config, value)| format!("--config {config}={value}"));
        check.fix = Some(format!("daybook topic alter {} {}", check.topic, Vec::from_iter(flags).join(" ")));
        check.needed_configs.clear();
    }
}

/// Checks that a reader survives an `outage` within the `window`, the time for which the topic keeps a record.
///
/// Its *capacity* is the rate at which it reads a backlog. With capacity c and write rate w, it is current again T · c
/// / (c − w) after an outage of T began, and the window must last that long. For example, at twice the write rate, an
/// outage of one hour needs two hours.
fn check_reader(window: &Window, outage: f64, distance: &Distance) -> ContractCheck {
    /// Rates vary, so a retention that is derived from them gets some reserve.
    const MARGIN: f64 = 1.25;

    let MeasuredTopic { load, settings } = window.topic;
    let name = &load.name;
    let writes = distance.write_rate.unwrap_or(load.write_rate);
    let capacity = distance.capacity.or(settings.contract.reader_rate.map(|rate| rate as f64));
    let alone = window.check(outage, 1.0);
    // `alone` is the result if catching up takes no time. `spare` is the share of the window that remains after the
    // outage, and `needed` is the rate of reading at which the reader is current again within it.
    let spare = 1.0 - outage / window.seconds();
    let needed = if spare > 0.0 { writes / spare } else { writes };

    let (result, detail, fix) = match capacity {
        _ if distance.status == ReaderStatus::Lost => (
            ContractResult::Missed,
            format!("it has already lost {} records", distance.lost_records),
            "repair the results of the reader, then make it faster or raise the retention".to_owned(),
        ),
        _ if writes <= 0.0 => return alone,
        Some(capacity) if capacity > writes => {
            let check = window.check(outage * capacity / (capacity - writes), MARGIN);
            let outage = duration_text(outage);
            let rest = &check.detail;
            let detail =
                format!("reading {capacity:.1} records/s while {writes:.1} are written, an outage of {outage} {rest}");
            return ContractCheck { detail, ..check };
        }
        Some(capacity) => (
            ContractResult::Missed,
            format!("it reads {capacity:.1} records/s while {writes:.1} are written, so it never catches up"),
            format!("make the reader process more than {needed:.1} records/s"),
        ),
        None if spare <= 0.0 => {
            let check = window.check(outage.next_up(), MARGIN);
            return ContractCheck { detail: format!("even without catching up, it {}", check.detail), ..check };
        }
        None if window.seconds().is_infinite() => return alone,
        None => (
            ContractResult::Unknown,
            format!("it must be able to read {needed:.1} records/s, and has had no backlog to show its capacity"),
            format!("daybook topic alter {name} --config daybook.contract.reader.rate=RECORDS_PER_SECOND"),
        ),
    };
    ContractCheck { result, detail, fix: Some(fix), required_seconds: None, needed_configs: Vec::new(), ..alone }
}

impl MeasuredTopic<'_> {
    fn met(&self, clause: Clause, detail: String) -> ContractCheck {
        ContractCheck {
            topic: self.load.name.clone(),
            clause,
            reader_kind: None,
            reader: None,
            result: ContractResult::Met,
            required_seconds: None,
            available_seconds: None,
            detail,
            fix: None,
            needed_configs: Vec::new(),
        }
    }

    /// `growth` is that of all topics, because they share the disk.
    fn check_disk(&self, seconds: f64, growth: f64, free_bytes: Option<u64>) -> ContractCheck {
        let Some(free) = free_bytes.map(|bytes| bytes as f64) else {
            let detail = "the free space is not measured, or you may not describe the cluster".to_owned();
            return ContractCheck { result: ContractResult::Unknown, ..self.met(Clause::Disk, detail) };
        };

        let time = duration_text(seconds);
        let detail = format!("all topics grow by {} within {time}; {} are free", bytes_text(growth), bytes_text(free));
        if growth <= free {
            return self.met(Clause::Disk, detail);
        }

        let fix = format!(
            "add {} of disk space, lower the retention of other topics, or set tier.url",
            bytes_text(growth - free)
        );
        ContractCheck { result: ContractResult::Missed, fix: Some(fix), ..self.met(Clause::Disk, detail) }
    }

    /// A partition grows until it holds what retention keeps, and one more segment.
    fn growth_bytes(&self, within_seconds: f64) -> f64 {
        let by_size = self.settings.retention_bytes_limit().map_or(f64::INFINITY, |bytes| bytes as f64);
        let age = self.settings.retention_ms_limit().map(|ms| ms as f64 / 1e3);

        let growths = self.load.partitions.iter().map(|partition| {
            let rate = partition.write_bytes_rate;
            let kept = age.map_or(by_size, |age| by_size.min(rate * age));
            let segment = (self.settings.segment_bytes as f64).min(rate * self.settings.segment_ms as f64 / 1e3);
            (kept + segment - partition.bytes as f64).min(rate * within_seconds).max(0.0)
        });
        growths.sum()
    }
}

impl Clause {
    pub fn name(self) -> &'static str {
        match self {
            Self::Acknowledge => "acknowledge",
            Self::Replay => "replay",
            Self::Outage => "outage",
            Self::Disk => "disk",
            Self::Standby => "standby",
        }
    }
}

impl ContractResult {
    pub fn name(self) -> &'static str {
        match self {
            Self::Missed => "missed",
            Self::Unknown => "unknown",
            Self::Met => "met",
        }
    }
}

/// Formats a duration for people, with at most one decimal, as in `45 s` or `1.5 h`.
pub fn duration_text(seconds: f64) -> String {
    scaled(seconds, [(1.0, "s"), (60.0, "min"), (3_600.0, "h"), (86_400.0, "d")])
}

fn bytes_text(bytes: f64) -> String {
    scaled(bytes, [(1e3, "kB"), (1e6, "MB"), (1e9, "GB"), (1e12, "TB")])
}

fn scaled(value: f64, units: [(f64, &str); 4]) -> String {
    let (size, unit) = units.into_iter().rfind(|(size, _)| value >= *size).unwrap_or(units[0]);
    format!("{} {unit}", (value / size * 10.0).round() / 10.0)
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1e3
}

#[cfg(test)]
mod tests;
