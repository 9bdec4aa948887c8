//! Parses the configs of a topic into typed values.
//!
//! Configs are stored as text, such as `retention.ms` = `604800000`, and a topic has only those that were set on it.
//! `TopicSettings` combines them with the defaults of the brokers once, when either changes. Apply, retention and the
//! protocols then read plain fields.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_command::Stage;
use daybook_record::{BatchError, BatchMerger, Compression, TopicCompression};

use crate::internal_topic::INTERNAL_CONFIG;
use crate::own_defaults::{OwnDefaults, TableUse, own_defaults};
use crate::topic_config::definition;

/// The source of a record's timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampKind {
    /// The producer's.
    CreateTime,
    /// The log's: the time its entry was proposed.
    LogAppendTime,
}

/// Which registered schemas the keys or the values of a topic have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaSettings {
    /// `key` or `value`.
    pub part: &'static str,
    /// Whether records with any other schema are refused.
    pub validates: bool,
    /// Replaces the default subject. A `*` at its end stands for any text.
    pub subject: Option<String>,
}

impl SchemaSettings {
    pub fn of(part: &'static str, configs: &BTreeMap<String, String>) -> Self {
        let config = |name: &str| configs.get(&format!("daybook.{part}.schema.{name}")).map(|value| value.trim());
        Self {
            part,
            validates: config("validation").is_some_and(|value| value.eq_ignore_ascii_case("true")),
            subject: config("subject").filter(|subject| !subject.is_empty()).map(str::to_owned),
        }
    }

    pub fn subject_of(&self, topic: &str) -> String {
        self.subject.clone().unwrap_or_else(|| format!("{topic}-{}", self.part))
    }

    /// Whether [`Self::subject_of`] stands for `subject`.
    pub fn matches(&self, topic: &str, subject: &str) -> bool {
        let pattern = self.subject_of(topic);
        pattern.strip_suffix('*').map_or(pattern == subject, |prefix| subject.starts_with(prefix))
    }
}

/// What must hold for a topic (`docs/reference/contracts.md`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contract {
    /// No write is acknowledged before it has reached this stage, such as `durable` or `applied`.
    pub acknowledge: Option<Stage>,
    /// How long every record must remain readable.
    pub replay_ms: Option<u64>,
    /// The longest outage that each reader must survive.
    pub outage_ms: Option<u64>,
    /// The records per second of a reader whose capacity has not been measured.
    pub reader_rate: Option<u64>,
    /// How far the most advanced member in the second region (a *standby*) may be behind.
    pub standby_lag_ms: Option<u64>,
}

impl Contract {
    fn of(configs: &BTreeMap<String, String>) -> Self {
        let number = |name: &str| configs.get(name)?.trim().parse().ok();
        Self {
            acknowledge: configs.get("daybook.contract.acknowledge").and_then(|stage| stage.trim().parse().ok()),
            replay_ms: number("daybook.contract.replay.ms"),
            outage_ms: number("daybook.contract.outage.ms"),
            reader_rate: number("daybook.contract.reader.rate"),
            standby_lag_ms: number("daybook.contract.standby.lag.ms"),
        }
    }
}

/// Effective settings of a topic: overrides over defaults. Units as in the names; -1 for "no limit" where Kafka has it.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicSettings {
    pub cleanup_compact: bool,
    pub cleanup_delete: bool,
    /// Largest batch accepted, in bytes of the whole batch.
    pub max_message_bytes: usize,
    /// Largest record accepted in a compressed batch, after decompression.
    pub max_decompressed_message_bytes: usize,
    pub compression: TopicCompression,
    pub timestamp_kind: TimestampKind,
    /// How much older than the log's clock a producer's timestamp may be.
    pub message_timestamp_before_max_ms: i64,
    /// How much newer than the log's clock a producer's timestamp may be.
    pub message_timestamp_after_max_ms: i64,
    pub segment_bytes: u64,
    pub index_interval_bytes: u32,
    /// Age at which a segment is closed even if it is not full.
    pub segment_ms: i64,
    pub retention_ms: i64,
    pub retention_bytes: i64,
    /// How long records are kept for a sink or a view that is behind. -1 is no limit, and -2 the default. See
    /// [`Self::hold_ms_limit`].
    pub sink_hold_ms: i64,
    /// How long a tombstone is kept after its first compaction.
    pub delete_retention_ms: i64,
    pub min_compaction_lag_ms: i64,
    pub max_compaction_lag_ms: i64,
    /// The age at which records can be compacted although their segment is not full. `None` for Kafka's rule alone.
    pub compaction_delay_ms: Option<i64>,
    /// Minimum fraction of uncompacted bytes that triggers compaction.
    pub min_cleanable_dirty_ratio: f64,
    /// Members that must have a batch before it is acknowledged, if that is more than a majority.
    pub min_insync_replicas: usize,
    /// Whether it is an *event topic*, in which every key names an event stream.
    pub streams: bool,
    /// The value of `daybook.spread`, which moves new records to separate Raft groups (*data shards*). The placement of
    /// a partition says where its records are.
    pub spread: bool,
    /// Only apply writes to the topic, and its configs and partitions cannot be changed.
    pub internal: bool,
    /// The source that alone may write to the topic.
    pub mirror_of: Option<String>,
    pub key_schema: SchemaSettings,
    pub value_schema: SchemaSettings,
    /// Whether records are checked against the tables of the topic before they are proposed. Apply does not check them.
    pub validates_constraints: bool,
    /// What Debezium writes instead of an unchanged large value, if that is not its default.
    pub debezium_placeholder: Option<String>,
    pub contract: Contract,
    /// See [`Self::takes_dead_letters`].
    pub dead_letters_enabled: bool,
    /// The defaults that it has instead of those of the brokers, because events or tables depend on it.
    pub own_defaults: OwnDefaults,
    /// Whether its records are the versions of a table with the option `history`.
    pub keeps_history: bool,
}

impl TopicSettings {
    /// Applies a topic's `configs` over the defaults in `of_brokers`, which use broker config names. Values were
    /// validated when set; one that still cannot be parsed counts as unset.
    pub fn of(configs: &BTreeMap<String, String>, of_brokers: &BTreeMap<String, String>) -> Self {
        Self::with_table(configs, of_brokers, None)
    }

    /// Like [`Self::of`], for a topic on which a table can depend.
    pub(crate) fn with_table(
        configs: &BTreeMap<String, String>,
        of_brokers: &BTreeMap<String, String>,
        table: Option<TableUse>,
    ) -> Self {
        let own_defaults = own_defaults(configs, of_brokers, table);
        let own = |name: &str| {
            let default = || own_defaults.iter().find(|(config, _)| *config == name).map(|(_, value)| *value);
            configs.get(name).map(String::as_str).or_else(default)
        };
        let set = |name: &str| {
            let of_broker = || definition(name).and_then(|definition| of_brokers.get(definition.synonym));
            own(name).or_else(|| of_broker().map(String::as_str))
        };
        let text =
            |name: &str| set(name).unwrap_or_else(|| definition(name).map_or("", |definition| definition.default));
        let number = |name: &str| {
            let default = definition(name).and_then(|definition| definition.default.parse().ok()).unwrap_or_default();
            set(name).and_then(|value| value.trim().parse::<i64>().ok()).unwrap_or(default)
        };
        let fraction = |name: &str| {
            let default = definition(name).and_then(|definition| definition.default.parse().ok()).unwrap_or_default();
            set(name).and_then(|value| value.trim().parse::<f64>().ok()).unwrap_or(default)
        };
        let policies: Vec<&str> = text("cleanup.policy").split(',').map(str::trim).collect();
        Self {
            keeps_history: false,
            cleanup_compact: policies.contains(&"compact"),
            cleanup_delete: policies.contains(&"delete"),
            max_message_bytes: usize::try_from(number("max.message.bytes")).unwrap_or(0),
            max_decompressed_message_bytes: usize::try_from(number("max.decompressed.message.bytes"))
                .unwrap_or(usize::MAX),
            compression: TopicCompression {
                codec: match text("compression.type").trim() {
                    "uncompressed" => Some(Compression::None),
                    name => name.parse().ok(),
                },
                gzip_level: i32::try_from(number("compression.gzip.level")).ok().filter(|level| *level > 0),
                zstd_level: i32::try_from(number("compression.zstd.level")).ok(),
            },
            timestamp_kind: match text("message.timestamp.type") {
                "LogAppendTime" => TimestampKind::LogAppendTime,
                _ => TimestampKind::CreateTime,
            },
            message_timestamp_before_max_ms: number("message.timestamp.before.max.ms"),
            message_timestamp_after_max_ms: number("message.timestamp.after.max.ms"),
            segment_bytes: u64::try_from(number("segment.bytes")).unwrap_or(u64::MAX),
            index_interval_bytes: u32::try_from(number("index.interval.bytes")).unwrap_or(u32::MAX),
            segment_ms: number("segment.ms"),
            retention_ms: number("retention.ms"),
            retention_bytes: number("retention.bytes"),
            sink_hold_ms: number("daybook.sink.hold.ms"),
            delete_retention_ms: number("delete.retention.ms"),
            min_compaction_lag_ms: number("min.compaction.lag.ms"),
            max_compaction_lag_ms: number("max.compaction.lag.ms"),
            compaction_delay_ms: Some(number("daybook.compaction.delay.ms")).filter(|delay| *delay >= 0),
            min_cleanable_dirty_ratio: fraction("min.cleanable.dirty.ratio"),
            min_insync_replicas: usize::try_from(number("min.insync.replicas")).unwrap_or(1),
            // Not inherited from brokers, because the stream index is updated only when the topic itself changes.
            streams: configs.get("daybook.streams").is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
            spread: configs.get(crate::SPREAD_CONFIG).is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
            internal: configs.contains_key(INTERNAL_CONFIG),
            mirror_of: configs.get(crate::MIRROR_CONFIG).cloned(),
            key_schema: SchemaSettings::of("key", configs),
            value_schema: SchemaSettings::of("value", configs),
            validates_constraints: own("daybook.constraint.validation")
                .is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
            debezium_placeholder: configs.get("daybook.debezium.placeholder").filter(|text| !text.is_empty()).cloned(),
            contract: Contract::of(configs),
            dead_letters_enabled: text("errors.deadletterqueue.group.enable").trim().eq_ignore_ascii_case("true"),
            own_defaults,
        }
    }

    /// Returns the form in which to propose an uncompressed batch that a source, SQL or a sink has built.
    pub fn compress_own(&self, batch: Bytes) -> Result<Bytes, BatchError> {
        // Apply reads each record of an event topic, and readers of a stream pick single records.
        if self.streams { Ok(batch) } else { self.compression.compress_own(batch) }
    }

    /// Returns what merges the small batches of the topic, or `None` if they must stay as they were written.
    pub fn batch_merger(&self) -> Option<BatchMerger> {
        let merges = self.compaction_delay_ms.is_some() && !self.streams;
        merges.then(|| BatchMerger::new(self.compression, self.max_message_bytes))
    }

    pub fn validates_schemas(&self) -> bool {
        self.key_schema.validates || self.value_schema.validates
    }

    /// Whether share groups may write their undeliverable records here. These can lack a key and a schema.
    pub fn takes_dead_letters(&self) -> bool {
        self.dead_letters_enabled
            && self.mirror_of.is_none()
            && !(self.streams || self.internal || self.cleanup_compact || self.validates_schemas())
    }

    /// Whether only the latest record of each key is kept. In an event topic, the stream settings decide instead.
    pub fn is_compacted(&self) -> bool {
        self.cleanup_compact && !self.streams
    }

    /// The age at which a segment is closed. Also bounded by the maximum compaction lag, since only closed segments are
    /// compacted.
    pub fn segment_ms_max(&self) -> i64 {
        if self.is_compacted() { self.segment_ms.min(self.max_compaction_lag_ms) } else { self.segment_ms }
    }

    /// The age at which records are deleted, if any.
    pub fn retention_ms_limit(&self) -> Option<i64> {
        Some(self.retention_ms).filter(|limit| self.cleanup_delete && *limit >= 0)
    }

    /// How long after its write compaction and scavenges keep a record for a sink or a view that has not read it.
    ///
    /// This limit ignores the timestamps of records, so that the readers of imported old records get the same time.
    pub fn hold_ms_limit(&self) -> Option<i64> {
        /// Kafka's default of `retention.ms`.
        const DEFAULT_MS: i64 = 7 * 24 * 60 * 60 * 1000;

        match self.sink_hold_ms {
            -2 => Some(DEFAULT_MS),
            ..0 => None,
            hold_ms => Some(hold_ms),
        }
    }

    /// Like [`Self::hold_ms_limit`], for retention.
    ///
    /// A user who may only read the topic can have a sink of it. So by default, a hold at most doubles the retention.
    pub fn retention_hold_ms_limit(&self) -> Option<i64> {
        let retention_ms = self.retention_ms_limit()?;
        let hold_ms = self.hold_ms_limit()?;
        Some(retention_ms.saturating_add(if self.sink_hold_ms == -2 { hold_ms.min(retention_ms) } else { hold_ms }))
    }

    /// The age by their timestamps at which records are deleted although a sink has not delivered them. There is none
    /// unless a user has set a limit.
    pub fn sink_retention_ms_limit(&self) -> Option<i64> {
        self.retention_hold_ms_limit().filter(|_| self.sink_hold_ms >= 0)
    }

    /// The age by their timestamps at which records are compacted although a sink or a view has not read them, if any.
    pub fn compaction_hold_ms_limit(&self) -> Option<i64> {
        let hold_ms = if self.sink_hold_ms < 0 { i64::MAX } else { self.sink_hold_ms };
        Some(hold_ms.min(self.max_compaction_lag_ms)).filter(|limit| self.is_compacted() && *limit < i64::MAX)
    }

    /// The bytes that a partition keeps, if there is a limit.
    pub fn retention_bytes_limit(&self) -> Option<u64> {
        u64::try_from(self.retention_bytes).ok().filter(|_| self.cleanup_delete)
    }
}
