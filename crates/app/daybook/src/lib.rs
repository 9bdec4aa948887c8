//! Daybook inside your program: the event store as a library, without a server, a port or a second process.
//!
//! [`Daybook::open`] locks a directory, recovers its data and starts the engine. Appended events are durable before the
//! call returns, have one global order, and can require an expected stream version. `daybook serve` runs the same
//! engine, so the library and the server can open the same directory, one at a time.
//!
//! # Runtime
//!
//! This crate needs a single- or multi-threaded [tokio](https://tokio.rs) runtime with its timer enabled, as
//! `#[tokio::main]` and `#[tokio::test]` provide; [`Daybook::open`] fails without one. Disk reads run on the runtime's
//! blocking threads. The log has its own thread and keeps running when the runtime is busy.
//!
//! # Begin
//!
//! ```
//! use daybook::{Append, Daybook, Direction, Expected, NewEvent, StreamAppend, StreamFrom, StreamName};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let directory = directory.path();
//! let daybook = Daybook::open(directory).await?;
//! let order = StreamName::new("order-10491")?;
//! let placed = NewEvent { event_type: "placed".into(), data: r#"{"sum": 30}"#.into(), ..NewEvent::default() };
//! let append = StreamAppend { stream: order.clone(), expected: Expected::NoStream, events: vec![placed] };
//! daybook.append(Append { streams: vec![append], ..Append::default() }).await?;
//!
//! let page = daybook.read_stream(&order, StreamFrom::Start, Direction::Forwards, 100).await?;
//! assert_eq!(page.events[0].event_type, "placed");
//! daybook.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! See `examples/embedded.rs` for a longer example with an invariant and a subscription. A [`Fold`] derives a
//! stored state for each key from the events of a category.
//!
//! # Source files
//!
//! - Opening and closing: `daybook`, `open_shard`, `options`, `error` and `upgrade`.
//! - Derived state: `fold`, which lists its files.
//! - The data directory: `data_dir`, `replica_files`, `follow_file`, and `wal_device` for a WAL on another device.
//! - Replacing a shard's state or members: `install_snapshot` and `recover_replica`.
//! - `cache_budget` divides the memory for caches. `local_storage` gives scavenges and erasures access to the files.

mod cache_budget;
mod data_dir;
mod daybook;
mod error;
mod fold;
mod follow_file;
mod install_snapshot;
mod local_storage;
mod open_shard;
mod options;
mod recover_replica;
mod replica_files;
mod upgrade;
mod wal_device;

pub use bytes::Bytes;
pub use daybook_command::Stage;
pub use daybook_command::{Leadership, ShardStatus, StatusWatch};
pub use daybook_event_store::{
    APPEND_BYTES_MAX, AllFrom, Append, AppendError, Appended, Condition, Conflict, Delete, DeleteKind, Direction,
    EventStore, Expected, Filter, FollowFrom, Followed, NewEvent, Page, ProposeError, Query, QueryItem, ReadError,
    Recorded, StreamAppend, StreamAppended, StreamFrom, StreamInfo, StreamName, StreamPage, StreamSettings,
    StreamState, Subscription, Target,
};
pub use daybook_types::{Lsn, Position, StreamVersion};
pub use daybook_wal::SyncPolicy;

pub use crate::data_dir::{
    DataDir, DataDirError, DataDirLock, Identity, LOCK_FILE, MEMBER_FILE, NODE_FILE, SECRET_KEYS_FILE, SHARD,
    create_private, new_cluster_id,
};
pub use crate::daybook::Daybook;
pub use crate::error::OpenError;
pub use crate::fold::{
    FOLD_KEY_BYTES_MAX, FOLD_STATE_BYTES_MAX, FOLDS_MAX, Fold, FoldError, FoldFailure, FoldHandle, FoldStart,
    FoldState, FoldStatus,
};
pub use crate::follow_file::FollowFile;
pub use crate::install_snapshot::{COLUMN_CACHE_DIR, ROW_VERSIONS_DIR, incoming_snapshot_dir};
pub use crate::local_storage::{DAMAGED_PREFIX, EngineStorage};
pub use crate::open_shard::{OpenShard, ShardBudget, ShardStores};
pub use crate::options::{Options, TierConnection};
pub use crate::recover_replica::recover_replica;
pub use crate::replica_files::ReplicaFile;
