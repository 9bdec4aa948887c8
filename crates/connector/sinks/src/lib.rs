//! The systems to which a sink can write. Each has one module, which implements [`daybook_sink_target::Target`].
//!
//! - The targets: `clickhouse`, `files`, `iceberg`, `kafka`, `opensearch`, `postgres`, `redis`, `webhook`. A new one
//!   also needs an entry in `KINDS`.
//! - Storage and types of files: `lake`
//! - Iceberg's commits and updates: `iceberg/table`, `iceberg/key_index`
//! - The targets that a connection allows: `target_names`
//! - Rows as text: `row_text`

mod clickhouse;
mod files;
mod iceberg;
mod kafka;
mod lake;
mod webhook;

mod opensearch;
mod postgres;
mod redis;
mod row_text;
mod target_names;

use daybook_sink_target::TargetKind;

pub use crate::lake::bucket::connect_bucket;

/// All targets outside this node.
pub const KINDS: &[TargetKind] = &[
    postgres::KIND,
    opensearch::KIND,
    redis::KIND,
    kafka::KIND,
    webhook::KIND,
    files::KIND,
    iceberg::KIND,
    clickhouse::KIND,
];
