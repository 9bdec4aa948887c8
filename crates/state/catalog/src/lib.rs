//! Topics with their names, ids and configs, and the configs of other resources. Pure; changed only by commands.
//!
//! `docs/design/data-shards.md` explains the plans and jobs, and `docs/design/regions.md` the roles of members.
//!
//! Invariants: a name and an id each belong to at most one topic; a topic's partition count only grows.
//!
//! Files:
//! - `catalog.rs`, `topic.rs`, `internal_topic.rs`: topics, and reserved names.
//! - `topic_config.rs`, `settings.rs`, `dynamic_configs.rs`: the configs of topics and of other resources.
//! - `own_defaults.rs`: the defaults of event topics and of the topics of tables.
//! - `derived_topics.rs`: what a topic is derived from, for erasures.
//! - `members.rs`, `member_roles.rs`: the members, their roles and their regions.
//! - `data_shards.rs`: the wanted replicas and the recorded leader of each data shard.
//! - `jobs.rs`: deadlines and cancellation of moves and removals.

mod catalog;
mod data_shards;
mod derived_topics;
mod dynamic_configs;
mod internal_topic;
mod jobs;
mod member_roles;
mod members;
mod own_defaults;
mod settings;
mod topic;
pub mod topic_config;

pub use catalog::Catalog;
pub use data_shards::{DATA_SHARDS_MAX, ShardInfo, ShardMap};
pub use derived_topics::UnreachedTopic;
pub use dynamic_configs::DynamicConfigs;
pub use internal_topic::{AUDIT_TOPIC, OFFSETS_TOPIC, UNCOMMITTED_TOPIC_PREFIX, create_audit_topic};
pub use jobs::{Job, JobKind, JobState, Jobs, Move};
pub use member_roles::MemberRoles;
pub use members::Members;
pub use own_defaults::{OwnDefaults, TableTopics};
pub use settings::{Contract, SchemaSettings, TimestampKind, TopicSettings};
pub use topic::{AUTOMATIC_CONFIG, MIRROR_CONFIG, SPREAD_CONFIG, Topic};
pub use topic_config::{ConfigKind, ConfigRefusal, Definition};

#[cfg(test)]
mod tests;
