//! One shard: its files, its proposer, its checkpoints, and the thread on which consensus and apply run.
//!
//! The design is in `docs/design/log.md` and `docs/design/storage.md`.
//!
//! Invariants:
//! - the WAL is the only thing fsynced per write; everything else is a cache as of the last checkpoint;
//! - a checkpoint is committed by one atomic batch in the index store, after the partition files it names are fsynced;
//! - after a failed write or fsync the shard refuses writes until it is restarted; reads continue.
//!
//! The shard does not know the derived state: its caller provides a `StateMachine`.
//!
//! Files:
//! - `shard.rs`, `options.rs`, `storage.rs`: starting a shard, and opening its files.
//! - `proposer.rs`, `queue.rs`, `in_flight_entries.rs`, `log_time.rs`: batching commands into entries.
//! - `forward.rs`, `read_rounds.rs`: forwarding to the leader, and read barriers.
//! - `apply.rs`, `replay.rs`: the callers of apply, in a running and in a stopped shard.
//! - `checkpoint_trigger.rs`, `archived_log.rs`: when a checkpoint starts, and how much log is kept.
//! - `checkpoint.rs`, `flush.rs`: writing state and records to their files.
//! - `disk_space.rs`: what is refused on a full disk.
//! - `repair_log.rs`: a damaged WAL.
//! - `control.rs`, `publish.rs`: operations other than proposals, and the status.
//! - `snapshot`: copies the checkpoint of a running shard to another member or to a backup.

pub mod snapshot;

mod apply;
mod archived_log;
mod checkpoint;
mod checkpoint_trigger;
mod control;
mod disk_space;
mod flush;
mod forward;
mod in_flight_entries;
mod log_time;
mod options;
mod proposer;
mod publish;
mod queue;
mod read_rounds;
mod repair_log;
mod replay;
mod shard;
mod storage;

pub use archived_log::ArchivedLog;
pub use control::{LogHold, ShardControl};
pub use disk_space::{DiskSpace, PendingBytes};
pub use options::ShardOptions;
pub use replay::Replay;
pub use shard::{Shard, StartShardError};
pub use storage::{OpenStorageError, Storage, StorageOptions};

pub use daybook_command::{Member, MemberId, MemberStatus, Role, SnapshotNeeded};
pub use daybook_consensus::{
    BudgetShare, ClusterOptions, ControlError, ElectionFloor, Execution, Inbound, Lane, MESSAGE_BYTES_MAX,
    MalformedMessage, StartMode, Transport, record_kind,
};
