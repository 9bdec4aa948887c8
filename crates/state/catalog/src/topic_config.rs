//! The table of all configs that a topic can have, with the default, the type and the legal values of each.
//!
//! The protocols check a new value against it before they propose a command, and Kafka's `DescribeConfigs` lists it.
//! Some configs are accepted only for compatibility, and have no effect. Names, defaults and ranges are those of Apache
//! Kafka 4.4 (`org.apache.kafka.storage.internals.log.LogConfig`), and the descriptions are ours.

use std::collections::BTreeMap;

use thiserror::Error;

/// The name and the value of a config for each topic that Daybook creates for a table, a changelog or a sink.
pub const EARLY_COMPACTION: (&str, &str) = ("daybook.compaction.delay.ms", "60000");

/// The configs with which the topic of a table is created. Such a topic never deletes the record of a current row.
pub fn of_table(has_key: bool) -> BTreeMap<String, String> {
    let policy = if has_key { "compact" } else { "delete" };
    let configs = [("cleanup.policy", policy), ("retention.ms", "-1"), ("retention.bytes", "-1"), EARLY_COMPACTION];
    configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// Kafka's types of a config value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigKind {
    Boolean,
    String,
    Int,
    Long,
    Double,
    List,
}

#[derive(Clone, Copy, Debug)]
pub enum Accepts {
    Boolean,
    /// Integers in an inclusive range.
    Whole(i64, i64),
    /// Fractions in an inclusive range.
    Fraction(f64, f64),
    OneOf(&'static [&'static str]),
    /// A comma-separated list of these, perhaps empty.
    SomeOf(&'static [&'static str]),
    /// -1, or integers in an inclusive range.
    WholeOrNone(i64, i64),
    /// `*`, or a list of `partition:broker`.
    Replicas,
    AnyText,
    /// A list that this node keeps and does not read.
    AnyList,
}

#[derive(Clone, Copy, Debug)]
pub struct Definition {
    pub name: &'static str,
    pub default: &'static str,
    pub kind: ConfigKind,
    pub accepts: Accepts,
    /// The broker config that Kafka names as this one's default.
    pub synonym: &'static str,
    pub documentation: &'static str,
    /// Whether the config has an effect; otherwise it is only stored and reported.
    pub has_effect: bool,
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ConfigRefusal {
    #[error("Unknown topic config name: {name}")]
    Unknown { name: String },
    #[error("Invalid value {value} for configuration {name}: {accepted}")]
    Value { name: String, value: String, accepted: String },
    #[error("conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})")]
    Lags { min: i64, max: i64 },
    #[error(
        "an event topic cannot validate schema ids or constraints; remove the validation, or use an ordinary topic"
    )]
    ValidatedEvents,
    #[error("a dead-letter topic cannot validate constraints; remove daybook.constraint.validation")]
    ValidatedDeadLetters,
}

/// All topic configs, by name.
pub fn definitions() -> &'static [Definition] {
    DEFINITIONS
}

pub fn definition(name: &str) -> Option<&'static Definition> {
    DEFINITIONS.iter().find(|definition| definition.name == name)
}

/// Whether `value` may be set for the config `name`.
pub fn check(name: &str, value: &str) -> Result<(), ConfigRefusal> {
    let definition = definition(name).ok_or_else(|| ConfigRefusal::Unknown { name: name.to_owned() })?;
    check_value(definition, value)
}

/// Checks that a topic's configs are consistent with each other.
pub fn check_together(configs: &BTreeMap<String, String>) -> Result<(), ConfigRefusal> {
    let settings = crate::TopicSettings::of(configs, &BTreeMap::new());
    if settings.streams && (settings.validates_schemas() || settings.validates_constraints) {
        return Err(ConfigRefusal::ValidatedEvents);
    }
    if settings.dead_letters_enabled && settings.validates_constraints {
        return Err(ConfigRefusal::ValidatedDeadLetters);
    }

    let number = |name: &str| {
        let default = definition(name).map_or("", |definition| definition.default);
        configs.get(name).map_or(default, String::as_str).trim().parse::<i64>().unwrap_or_default()
    };
    let min = number("min.compaction.lag.ms");
    let max = number("max.compaction.lag.ms");
    if min > max { Err(ConfigRefusal::Lags { min, max }) } else { Ok(()) }
}

/// Whether `value` is one that the definition accepts, of a topic or of anything else.
pub fn check_value(definition: &Definition, value: &str) -> Result<(), ConfigRefusal> {
    let name = definition.name;
    let refuse =
        |accepted: String| Err(ConfigRefusal::Value { name: name.to_owned(), value: value.to_owned(), accepted });
    let value = value.trim();
    match definition.accepts {
        Accepts::Boolean if !matches!(value.to_ascii_lowercase().as_str(), "true" | "false") => {
            refuse("it must be true or false".into())
        }
        Accepts::Whole(first, last) if !value.parse().is_ok_and(|number: i64| (first..=last).contains(&number)) => {
            refuse(format!("it must be a whole number from {first} to {last}"))
        }
        Accepts::Fraction(first, last) if !value.parse().is_ok_and(|number: f64| (first..=last).contains(&number)) => {
            refuse(format!("it must be a number from {first} to {last}"))
        }
        Accepts::OneOf(values) if !values.contains(&value) => {
            refuse(format!("it must be one of {}", values.join(", ")))
        }
        Accepts::WholeOrNone(first, last)
            if !value.parse().is_ok_and(|number: i64| number == -1 || (first..=last).contains(&number)) =>
        {
            refuse(format!("it must be -1 or a whole number from {first} to {last}"))
        }
        Accepts::Replicas if !is_replicas(value) => {
            refuse("it must be * or a list of partition:broker, as in 0:1,1:1".into())
        }
        Accepts::SomeOf(values) if !value.is_empty() && !value.split(',').all(|part| values.contains(&part.trim())) => {
            refuse(format!("it must be a list of {}", values.join(", ")))
        }
        _ => Ok(()),
    }
}

fn is_replicas(list: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_replica = |item: &str| {
        item.trim().split_once(':').is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
    };
    list.is_empty() || list == "*" || list.split(',').all(is_replica)
}

const INT_MAX: i64 = i32::MAX as i64;
const STAGES: &[&str] = &["accepted", "written", "durable", "replicated", "committed", "applied"];
const COMPRESSION: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];

macro_rules! definitions {
    ($($name:literal = $default:literal, $kind:ident, $accepts:expr, $synonym:literal, $effect:literal, $doc:literal;)*) => {
        const DEFINITIONS: &[Definition] = &[$(Definition {
            name: $name,
            default: $default,
            kind: ConfigKind::$kind,
            accepts: $accepts,
            synonym: $synonym,
            documentation: $doc,
            has_effect: $effect,
        }),*];
    };
}

definitions! {
    "cleanup.policy" = "delete", List, Accepts::SomeOf(&["compact", "delete"]), "log.cleanup.policy", true,
        "How old records are removed: delete them by age and size, keep only the latest of each key, or both.";
    "compression.gzip.level" = "-1", Int, Accepts::WholeOrNone(1, 9), "compression.gzip.level", true,
        "Level for gzip compression by the server; -1 lets it choose.";
    "compression.lz4.level" = "9", Int, Accepts::Whole(1, 17), "compression.lz4.level", false,
        "Level for lz4 compression by the server; Daybook has only one level.";
    "compression.type" = "producer", String, Accepts::OneOf(COMPRESSION), "compression.type", true,
        "Compression of new batches. With producer, they stay as they were sent, and sources, SQL and sinks use gzip.";
    "compression.zstd.level" = "3", Int, Accepts::Whole(-131_072, 22), "compression.zstd.level", true,
        "Level for zstd compression by the server.";
    "daybook.compaction.delay.ms" = "-1", Long, Accepts::WholeOrNone(0, i64::MAX), "daybook.compaction.delay.ms", true,
        "Age at which records that all known readers have read can be compacted before their segment is full. Small \
         batches are then merged too, with any cleanup.policy. -1 turns both off.";
    "daybook.constraint.validation" = "false", Boolean, Accepts::Boolean, "daybook.constraint.validation", true,
        "Whether a record is refused unless it satisfies the column types, NOT NULL and CHECK of the topic's tables. \
         The default is true for a topic that CREATE TABLE has created.";
    "daybook.contract.acknowledge" = "accepted", String, Accepts::OneOf(STAGES), "daybook.contract.acknowledge", true,
        "The lowest stage at which a write is acknowledged. A write that asks for less waits for this stage.";
    "daybook.contract.outage.ms" = "-1", Long, Accepts::WholeOrNone(1, i64::MAX), "daybook.contract.outage.ms", true,
        "The longest outage that each reader must survive without losing records; -1 for none. See daybook check.";
    "daybook.contract.reader.rate" = "-1", Long, Accepts::WholeOrNone(1, i64::MAX), "daybook.contract.reader.rate", true,
        "Records per second that a reader is assumed to process until its capacity is measured; -1 for unknown.";
    "daybook.contract.replay.ms" = "-1", Long, Accepts::WholeOrNone(1, i64::MAX), "daybook.contract.replay.ms", true,
        "How long every record must remain readable; -1 for no requirement. See daybook check.";
    "daybook.contract.standby.lag.ms" = "-1", Long, Accepts::WholeOrNone(1, i64::MAX), "daybook.contract.standby.lag.ms", true,
        "The longest time of writes that the loss of the primary region may cost; -1 for no limit. See daybook check.";
    "daybook.debezium.placeholder" = "", String, Accepts::AnyText, "daybook.debezium.placeholder", true,
        "Debezium's unavailable.value.placeholder, if it is not the default. Compaction keeps the values that it replaces.";
    "daybook.key.schema.subject" = "", String, Accepts::AnyText, "daybook.key.schema.subject", true,
        "The subject with the schemas of keys, instead of TOPIC-key. A * at its end stands for any text.";
    "daybook.key.schema.validation" = "false", Boolean, Accepts::Boolean, "daybook.key.schema.validation", true,
        "Whether a key is refused unless it begins with the id of a schema of its subject.";
    "daybook.ldes" = "false", Boolean, Accepts::Boolean, "daybook.ldes", true,
        "Whether the category of this event topic is published as a Linked Data Event Stream at /ldes/TOPIC.";
    "daybook.ldes.context" = "", String, Accepts::AnyText, "daybook.ldes.context", true,
        "The JSON-LD context that converts the data of published events into RDF, as a JSON object or a URL.";
    "daybook.sink.hold.ms" = "-2", Long, Accepts::Whole(-2, i64::MAX), "daybook.sink.hold.ms", true,
        "How long retention, compaction and scavenges wait for a sink or a view that has not read a record; -1 for no limit. \
         -2 means 7 days, but retention waits at most retention.ms.";
    "daybook.spread" = "false", Boolean, Accepts::Boolean, "daybook.spread", true,
        "Whether new records are stored in data shards instead of on every member. It cannot be turned off again.";
    "daybook.streams" = "false", Boolean, Accepts::Boolean, "daybook.streams", true,
        "Whether every key is an indexed stream that can be read separately and appended to conditionally. It \
         cannot be turned off again.";
    "daybook.value.schema.subject" = "", String, Accepts::AnyText, "daybook.value.schema.subject", true,
        "The subject with the schemas of values, instead of TOPIC-value. A * at its end stands for any text.";
    "daybook.value.schema.validation" = "false", Boolean, Accepts::Boolean, "daybook.value.schema.validation", true,
        "Whether a value is refused unless it begins with the id of a schema of its subject.";
    "delete.retention.ms" = "86400000", Long, Accepts::Whole(0, i64::MAX), "log.cleaner.delete.retention.ms", true,
        "How long a compacted topic keeps a tombstone after its first compaction, so that readers see the deletion.";
    "errors.deadletterqueue.group.enable" = "false", Boolean, Accepts::Boolean, "errors.deadletterqueue.group.enable", true,
        "Whether share groups may use this topic for records that they cannot deliver.";
    "file.delete.delay.ms" = "60000", Long, Accepts::Whole(0, i64::MAX), "log.segment.delete.delay.ms", false,
        "Delay before a file is removed; Daybook removes a file as soon as no reader uses it.";
    "flush.messages" = "9223372036854775807", Long, Accepts::Whole(1, i64::MAX), "log.flush.interval.messages", false,
        "Records between fsyncs; in Daybook every acknowledged record is already in the fsynced log.";
    "flush.ms" = "9223372036854775807", Long, Accepts::Whole(0, i64::MAX), "log.flush.interval.ms", false,
        "Time between fsyncs; in Daybook every acknowledged record is already in the fsynced log.";
    "follower.replication.throttled.replicas" = "", List, Accepts::Replicas, "follower.replication.throttled.replicas", false,
        "Replicas for which replication is throttled on the follower.";
    "index.interval.bytes" = "4096", Int, Accepts::Whole(0, INT_MAX), "log.index.interval.bytes", true,
        "Bytes of records between two entries of a segment's index.";
    "leader.replication.throttled.replicas" = "", List, Accepts::Replicas, "leader.replication.throttled.replicas", false,
        "Replicas for which replication is throttled on the leader.";
    "local.retention.bytes" = "-2", Long, Accepts::Whole(-2, i64::MAX), "log.local.retention.bytes", true,
        "Bytes kept on the node when segments are also in remote storage.";
    "local.retention.ms" = "-2", Long, Accepts::Whole(-2, i64::MAX), "log.local.retention.ms", true,
        "Time kept on the node when segments are also in remote storage.";
    "max.compaction.lag.ms" = "9223372036854775807", Long, Accepts::Whole(1, i64::MAX), "log.cleaner.max.compaction.lag.ms", true,
        "Maximum time a record may remain uncompacted.";
    "max.decompressed.message.bytes" = "2147483639", Int, Accepts::Whole(1, 2_147_483_639), "max.decompressed.message.bytes", true,
        "Largest record accepted in a compressed batch, in bytes after decompression.";
    "max.message.bytes" = "1048588", Int, Accepts::Whole(0, INT_MAX), "message.max.bytes", true,
        "Largest record batch accepted, in bytes after compression.";
    "message.timestamp.after.max.ms" = "3600000", Long, Accepts::Whole(0, i64::MAX), "log.message.timestamp.after.max.ms", true,
        "How far a producer's timestamp may be ahead of the log's clock.";
    "message.timestamp.before.max.ms" = "9223372036854775807", Long, Accepts::Whole(0, i64::MAX), "log.message.timestamp.before.max.ms", true,
        "How far a producer's timestamp may be behind the log's clock.";
    "message.timestamp.type" = "CreateTime", String, Accepts::OneOf(&["CreateTime", "LogAppendTime"]), "log.message.timestamp.type", true,
        "Whether a record's timestamp is the producer's or the log's.";
    "min.cleanable.dirty.ratio" = "0.5", Double, Accepts::Fraction(0.0, 1.0), "log.cleaner.min.cleanable.ratio", true,
        "Fraction of a compacted topic that must be new before it is compacted again.";
    "min.compaction.lag.ms" = "0", Long, Accepts::Whole(0, i64::MAX), "log.cleaner.min.compaction.lag.ms", true,
        "Minimum time a record remains uncompacted.";
    "min.insync.replicas" = "1", Int, Accepts::Whole(1, INT_MAX), "min.insync.replicas", true,
        "Members that must store a write with acks=all. A majority of the voters always does.";
    "preallocate" = "false", Boolean, Accepts::Boolean, "log.preallocate", false,
        "Whether segment files are preallocated; Daybook always preallocates the write-ahead log.";
    "remote.copy.lag.bytes" = "-1", Long, Accepts::Whole(-1, i64::MAX), "log.remote.copy.lag.bytes", false,
        "Bytes of newer records after which a segment is copied to remote storage.";
    "remote.copy.lag.ms" = "0", Long, Accepts::Whole(-1, i64::MAX), "log.remote.copy.lag.ms", false,
        "Age at which a segment is copied to remote storage.";
    "remote.log.copy.disable" = "false", Boolean, Accepts::Boolean, "remote.log.copy.disable", false,
        "Whether copying to remote storage is paused.";
    "remote.log.delete.on.disable" = "false", Boolean, Accepts::Boolean, "remote.log.delete.on.disable", false,
        "Whether remote data is deleted when remote storage is disabled.";
    "remote.storage.enable" = "false", Boolean, Accepts::Boolean, "remote.log.storage.system.enable", false,
        "Can be true only with the setting tier.url, which enables remote storage for all topics.";
    "retention.bytes" = "-1", Long, Accepts::Whole(i64::MIN, i64::MAX), "log.retention.bytes", true,
        "Bytes a partition keeps before its oldest segments are deleted; -1 for no limit. Applies to an event topic \
         only if set on that topic.";
    "retention.ms" = "604800000", Long, Accepts::Whole(-1, i64::MAX), "log.retention.ms", true,
        "Time a partition keeps records before its oldest segments are deleted; -1 for no limit, which is the \
         default for an event topic and for the topic of a table.";
    "segment.bytes" = "1073741824", Int, Accepts::Whole(1_048_576, INT_MAX), "log.segment.bytes", true,
        "Size at which a partition begins a new segment file.";
    "segment.index.bytes" = "10485760", Int, Accepts::Whole(4, INT_MAX), "log.index.size.max.bytes", false,
        "Maximum size of a segment's index; in Daybook an index grows as needed.";
    "segment.jitter.ms" = "0", Long, Accepts::Whole(0, i64::MAX), "log.roll.jitter.ms", false,
        "Random part of segment.ms, so that segments don't all roll at once.";
    "segment.ms" = "604800000", Long, Accepts::Whole(1, i64::MAX), "log.roll.ms", true,
        "Age at which a partition begins a new segment file even if it is not full.";
    "unclean.leader.election.enable" = "false", Boolean, Accepts::Boolean, "unclean.leader.election.enable", false,
        "Whether a member that lacks acknowledged records may become leader; Daybook never allows this.";
}
