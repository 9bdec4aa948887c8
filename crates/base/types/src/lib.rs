//! Basic types of Daybook: positions, identifiers and limits, and their byte encoding.
//!
//! `docs/design/log.md` explains the encoding and the version of the rules, and `docs/design/backups.md` the timelines.
//!
//! Each position has its own type, so that an offset cannot be confused with an LSN. Ranges are half-open. Units come
//! last in names.
//!
//! Files:
//! - `position.rs`, `ident.rs`, `uuid.rs`: offsets, LSNs, terms and ids.
//! - `time.rs`, `calendar.rs`: timestamps and dates.
//! - `fault.rs`: the kinds of errors.
//! - `rules_version.rs`: the version of the rules of apply.
//! - `timeline.rs`, `node_role.rs`: the histories of a cluster, and the roles of its members.
//! - `schema.rs`: schemas as the registry stores them.
//! - `schema_history.rs`: the ids of columns, and the schema versions of captured tables.
//! - `codec`: the byte encoding of commands and stored values.

// The code that `#[derive(Codec)]` generates names this crate.
extern crate self as daybook_types;

pub mod calendar;
pub mod codec;
mod constant_text;
mod fault;
mod ident;
mod node_role;
mod position;
mod rules_version;
mod schema;
mod schema_history;
mod space;
mod time;
mod timeline;
mod uuid;

pub use constant_text::{ConstantText, intern};
/// Proves once that a type is `Send` and `Sync`. This only makes the build faster.
///
/// Without it, the compiler repeats that proof for all nested fields in each `#[async_trait]` method that holds the type.
/// Use it for a type that reaches hundreds of others, such as the handle of a shard.
///
/// ```
/// #[derive(daybook_types::SendSync)]
/// struct Handle(std::sync::Arc<u64>);
/// ```
///
/// A field that is not `Sync`, or not `Send`, is an error:
///
/// ```compile_fail,E0277
/// #[derive(daybook_types::SendSync)]
/// struct Handle(std::cell::Cell<u64>);
/// ```
///
/// ```compile_fail,E0277
/// #[derive(daybook_types::SendSync)]
/// struct Handle(std::sync::MutexGuard<'static, u64>);
/// ```
pub use daybook_derive::SendSync;
pub use fault::FaultKind;
pub use ident::{
    GroupId, IllegalName, NodeId, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, ShardId, TopicId, TopicName,
    TransactionalId,
};
pub use node_role::NodeRole;
pub use position::{BatchNumber, DecisionNumber, LeaderEpoch, Lsn, Offset, Position, StreamVersion, Term};
pub use rules_version::{RulesVersion, UnsupportedRules};
pub use schema::{
    RegisteredSchema, Schema, SchemaId, SchemaKey, SchemaReference, SchemaSource, SchemaType, SchemaVersion,
};
pub use schema_history::{
    ColumnId, ListedColumn, SchemaHistory, TableVersion, UpstreamColumn, UpstreamColumns, VersionColumn,
};
pub use space::is_space;
pub use time::TimestampMs;
pub use timeline::{Branch, OtherHistory, TimelineId, TimelineLsn, Timelines};
pub use uuid::uuid_of_text;

/// Largest number of bytes an entry gathers before it is proposed; one larger command makes an entry of its own.
pub const ENTRY_BYTES_MAX: usize = 1024 * 1024;
