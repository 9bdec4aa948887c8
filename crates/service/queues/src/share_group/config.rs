//! The configs that an administrator can set on a Kafka group, such as `share.auto.offset.reset` (the resource type
//! `GROUP`).
//!
//! One table has their names, defaults and valid values, for all kinds of groups. The handlers of config requests use
//! it to check and describe them. [`GroupSettings`] has the values that apply to one share group: its own, or else the
//! defaults of the server.
//!
//! A *share-partition* is the progress of one share group in one partition (KIP-932), and its *start offset* is the
//! first unfinished record. A *dead letter* is a record in another topic that reports a record which the group could
//! not process. `Settings` has the defaults and limits of the server.

use daybook_handle::ConfigsOfGroup;
use daybook_types::TopicName;
use thiserror::Error;

use crate::delivery::{BACKOFF_MAX_MS_DEFAULT, BACKOFF_MS_MAX, Backoff};
use crate::share_group::core::Rules;
use crate::share_group::settings::Settings;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Flag,
    Int,
    Text,
}

/// One config of groups.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    pub name: &'static str,
    pub kind: Kind,
    /// The broker config from which the default comes, if there is one.
    pub synonym: Option<&'static str>,
    pub documentation: &'static str,
    value: Value,
}

#[derive(Clone, Copy, Debug)]
enum Value {
    Number {
        default: fn(&Settings) -> u64,
        min: fn(&Settings) -> u64,
        max: fn(&Settings) -> u64,
    },
    OneOf {
        default: &'static str,
        words: &'static [&'static str],
    },
    Reset,
    /// A topic name, or empty.
    Topic,
}

/// Why a value can't be set.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum InvalidConfig {
    #[error("unknown group config {name}")]
    Unknown { name: String },
    #[error("{value} is not a valid value of {name}: expected {wanted}")]
    Value { name: &'static str, value: String, wanted: String },
}

/// Where a share-partition begins that has no start offset yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    Earliest,
    Latest,
    /// This many milliseconds before now.
    ByDuration(u64),
}

/// The effective settings of a share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    pub rules: Rules,
    pub session_timeout_ms: u64,
    pub heartbeat_interval_ms: u64,
    pub reset: Reset,
    pub read_committed: bool,
    pub renew: bool,
    /// A dead letter includes the key, value and headers of its record.
    pub copies_dead_letters: bool,
}

pub const READ_COMMITTED: &str = "read_committed";

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The user whose rights limit the dead letters, as `ADDRESS NAME`. Only the server sets it, and clients do not see it.
/// It is absent if an administrator has configured the letters.
pub const DEAD_LETTER_OWNER: &str = "daybook.deadletterqueue.owner";
const DEAD_LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";
const BACKOFF: &str = "daybook.retry.backoff.ms";
const BACKOFF_MAX: &str = "daybook.retry.backoff.max.ms";
const LOCK: &str = "share.record.lock.duration.ms";
const LIMIT: &str = "share.delivery.count.limit";
const LOCKS: &str = "share.partition.max.record.locks";
const SESSION: &str = "share.session.timeout.ms";
const HEARTBEAT: &str = "share.heartbeat.interval.ms";
const RESET: &str = "share.auto.offset.reset";
const ISOLATION: &str = "share.isolation.level";
const RENEW: &str = "share.renew.acknowledge.enable";

/// All configs of groups, ordered by name.
pub const TABLE: &[Definition] = &[
    Definition {
        name: "consumer.heartbeat.interval.ms",
        kind: Kind::Int,
        synonym: Some("group.consumer.heartbeat.interval.ms"),
        documentation: "The heartbeat interval for members of a consumer group.",
        value: Value::Number { default: |_| 5_000, min: |_| 5_000, max: |_| 15_000 },
    },
    Definition {
        name: "consumer.session.timeout.ms",
        kind: Kind::Int,
        synonym: Some("group.consumer.session.timeout.ms"),
        documentation: "A member of a consumer group is removed if it sends no heartbeat for this long.",
        value: Value::Number { default: |_| 45_000, min: |_| 45_000, max: |_| 60_000 },
    },
    Definition {
        name: BACKOFF_MAX,
        kind: Kind::Int,
        synonym: None,
        documentation: "The pause between two deliveries of a record does not grow beyond this.",
        value: Value::Number { default: |_| BACKOFF_MAX_MS_DEFAULT, min: |_| 0, max: |_| BACKOFF_MS_MAX },
    },
    Definition {
        name: BACKOFF,
        kind: Kind::Int,
        synonym: None,
        documentation: "The pause after the first failed delivery of a record in a share group. It doubles with each further one.",
        value: Value::Number { default: |_| 0, min: |_| 0, max: |_| BACKOFF_MS_MAX },
    },
    Definition {
        name: DEAD_LETTER_COPY,
        kind: Kind::Flag,
        synonym: None,
        documentation: "Whether a dead letter includes the key, value and headers of its record.",
        value: Value::OneOf { default: "false", words: &["true", "false"] },
    },
    Definition {
        name: DEAD_LETTER_TOPIC,
        kind: Kind::Text,
        synonym: None,
        documentation: "The topic for the records that a share group rejects or has delivered too often. Empty for none.",
        value: Value::Topic,
    },
    Definition {
        name: RESET,
        kind: Kind::Text,
        synonym: None,
        documentation: "Where a share-partition without a start offset begins: earliest, latest or by_duration:PnDTnHnMn.nS.",
        value: Value::Reset,
    },
    Definition {
        name: LIMIT,
        kind: Kind::Int,
        synonym: Some("group.share.delivery.count.limit"),
        documentation: "The maximum number of delivery attempts for a record.",
        value: Value::Number { default: |settings| settings.delivery_count_limit.into(), min: |_| 2, max: |_| 10 },
    },
    Definition {
        name: HEARTBEAT,
        kind: Kind::Int,
        synonym: Some("group.share.heartbeat.interval.ms"),
        documentation: "The heartbeat interval for members of a share group.",
        value: Value::Number { default: |settings| settings.heartbeat_interval_ms, min: |_| 5_000, max: |_| 15_000 },
    },
    Definition {
        name: ISOLATION,
        kind: Kind::Text,
        synonym: None,
        documentation: "Whether records of open and aborted transactions are delivered.",
        value: Value::OneOf { default: "read_uncommitted", words: &[READ_COMMITTED, "read_uncommitted"] },
    },
    Definition {
        name: LOCKS,
        kind: Kind::Int,
        synonym: Some("group.share.partition.max.record.locks"),
        documentation: "New records of a partition are delivered only while fewer than this number lie between its start offset and the last delivered record.",
        value: Value::Number { default: |settings| settings.locks_max, min: |_| 100, max: |_| 4_000 },
    },
    Definition {
        name: LOCK,
        kind: Kind::Int,
        synonym: Some("group.share.record.lock.duration.ms"),
        documentation: "How long a member may hold a record before it is delivered to another one.",
        value: Value::Number {
            default: |settings| settings.lock_ms,
            min: |settings| settings.lock_ms_min,
            max: |settings| settings.lock_ms_max,
        },
    },
    Definition {
        name: RENEW,
        kind: Kind::Flag,
        synonym: None,
        documentation: "Whether a member may renew the lock of a record.",
        value: Value::OneOf { default: "true", words: &["true", "false"] },
    },
    Definition {
        name: SESSION,
        kind: Kind::Int,
        synonym: Some("group.share.session.timeout.ms"),
        documentation: "A member of a share group is removed if it sends no heartbeat for this long.",
        value: Value::Number { default: |settings| settings.session_timeout_ms, min: |_| 45_000, max: |_| 60_000 },
    },
    Definition {
        name: "streams.heartbeat.interval.ms",
        kind: Kind::Int,
        synonym: Some("group.streams.heartbeat.interval.ms"),
        documentation: "The heartbeat interval for members of a streams group.",
        value: Value::Number { default: |_| 5_000, min: |_| 5_000, max: |_| 15_000 },
    },
    Definition {
        name: "streams.initial.rebalance.delay.ms",
        kind: Kind::Int,
        synonym: Some("group.streams.initial.rebalance.delay.ms"),
        documentation: "How long the first assignment of a streams group waits for more members.",
        value: Value::Number { default: |_| 3_000, min: |_| 0, max: |_| 2_147_483_647 },
    },
    Definition {
        name: "streams.num.standby.replicas",
        kind: Kind::Int,
        synonym: Some("group.streams.num.standby.replicas"),
        documentation: "The number of standbys of each stateful task.",
        value: Value::Number { default: |_| 0, min: |_| 0, max: |_| 2 },
    },
    Definition {
        name: "streams.session.timeout.ms",
        kind: Kind::Int,
        synonym: Some("group.streams.session.timeout.ms"),
        documentation: "A member of a streams group is removed if it sends no heartbeat for this long.",
        value: Value::Number { default: |_| 45_000, min: |_| 45_000, max: |_| 60_000 },
    },
];

impl Definition {
    pub fn default(&self, settings: &Settings) -> String {
        match self.value {
            Value::Number { default, .. } => default(settings).to_string(),
            Value::OneOf { default, .. } => default.to_owned(),
            Value::Reset => "latest".to_owned(),
            Value::Topic => String::new(),
        }
    }

    fn check(&self, value: &str, settings: &Settings) -> Result<(), InvalidConfig> {
        let invalid = |wanted: String| InvalidConfig::Value { name: self.name, value: value.to_owned(), wanted };
        match self.value {
            Value::Number { min, max, .. } => {
                let range = min(settings)..=max(settings);
                let is_within = value.trim().parse().is_ok_and(|number: u64| range.contains(&number));
                let wanted = || format!("a number from {} to {}", range.start(), range.end());
                if is_within { Ok(()) } else { Err(invalid(wanted())) }
            }
            Value::OneOf { words, .. } => {
                if words.contains(&value) {
                    Ok(())
                } else {
                    Err(invalid(format!("one of {}", words.join(", "))))
                }
            }
            Value::Topic if value.is_empty() || TopicName::new(value).is_ok() => Ok(()),
            Value::Topic => Err(invalid("the name of a topic".to_owned())),
            Value::Reset => {
                let wanted = "earliest, latest or by_duration:PnDTnHnMn.nS";
                parse_reset(value).map(drop).ok_or_else(|| invalid(wanted.to_owned()))
            }
        }
    }
}

pub fn find(name: &str) -> Option<&'static Definition> {
    TABLE.iter().find(|definition| definition.name == name)
}

/// Checks that `value` is valid for the config.
pub fn check(name: &str, value: &str, settings: &Settings) -> Result<(), InvalidConfig> {
    find(name).ok_or_else(|| InvalidConfig::Unknown { name: name.to_owned() })?.check(value, settings)
}

pub fn dead_letter_topic(configs: &ConfigsOfGroup) -> Option<&str> {
    configs.get(DEAD_LETTER_TOPIC).map(String::as_str).filter(|name| !name.is_empty())
}

impl GroupSettings {
    pub fn of(configs: &ConfigsOfGroup, settings: &Settings) -> Self {
        let text = |name: &str| configs.get(name).map(String::as_str);
        let number = |name: &str, default: u64| text(name).and_then(|text| text.trim().parse().ok()).unwrap_or(default);
        let limit = number(LIMIT, settings.delivery_count_limit.into());
        Self {
            rules: Rules {
                delivery_count_limit: u32::try_from(limit).unwrap_or(u32::MAX),
                locks_max: number(LOCKS, settings.locks_max),
                lock_ms: number(LOCK, settings.lock_ms),
                backoff: Backoff { first_ms: number(BACKOFF, 0), max_ms: number(BACKOFF_MAX, BACKOFF_MAX_MS_DEFAULT) },
                has_dead_letters: dead_letter_topic(configs).is_some(),
            },
            session_timeout_ms: number(SESSION, settings.session_timeout_ms),
            heartbeat_interval_ms: number(HEARTBEAT, settings.heartbeat_interval_ms),
            reset: text(RESET).and_then(parse_reset).unwrap_or(Reset::Latest),
            read_committed: text(ISOLATION) == Some(READ_COMMITTED),
            renew: text(RENEW) != Some("false"),
            copies_dead_letters: text(DEAD_LETTER_COPY) == Some("true"),
        }
    }
}

fn parse_reset(text: &str) -> Option<Reset> {
    match text {
        "earliest" => Some(Reset::Earliest),
        "latest" => Some(Reset::Latest),
        _ => parse_duration(text.strip_prefix("by_duration:")?).map(Reset::ByDuration),
    }
}

/// ISO 8601 as Java reads it: days, hours, minutes and seconds, which may have a fraction; not negative. In milliseconds.
fn parse_duration(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    let rest = text.strip_prefix('P')?;
    let (days, time) = rest.split_once('T').map_or((rest, None), |(days, time)| (days, Some(time)));
    if days.is_empty() && time.is_none_or(str::is_empty) {
        return None;
    }
    let mut total = parts(days, &[('D', 86_400_000)])?;
    if let Some(time) = time {
        if time.is_empty() {
            return None;
        }
        total = total.checked_add(parts(time, &[('H', 3_600_000), ('M', 60_000), ('S', 1_000)])?)?;
    }
    Some(total)
}

fn parts(text: &str, units: &[(char, u64)]) -> Option<u64> {
    let mut left = text;
    let mut total: u64 = 0;
    for (unit, millis) in units {
        let Some((number, rest)) = left.split_once(*unit) else { continue };
        left = rest;
        let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, ""));
        let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        if whole.is_empty() || !is_digits(whole) || !is_digits(fraction) || (!fraction.is_empty() && *unit != 'S') {
            return None;
        }
        total = total.checked_add(whole.parse::<u64>().ok()?.checked_mul(*millis)?)?;
        let thousandths: String = fraction.chars().chain("000".chars()).take(3).collect();
        total = total.checked_add(thousandths.parse().ok()?)?;
    }
    left.is_empty().then_some(total)
}

#[cfg(test)]
mod tests;
