//! One node: starts the engine and its listeners, and stops them in order. Wiring only.

mod access;
mod backup_routes;
mod connector_settings;
mod console;
mod declare_connectors;
mod distances;
mod erasure_routes;
mod event_routes;
pub mod export;
mod follow;
pub mod inspect;
mod kafka_listeners;
pub mod lost_writes;
mod new_history;
mod node;
mod node_metrics;
mod promotion;
mod recover;
pub mod repair;
mod restore;
mod restored_erasures;
mod retention_holds;
mod serve;
mod sql_process;
mod stopped_shard;

pub use access::put_user_offline;
pub use daybook::FollowFile;
pub use daybook_apply::{Mismatch, MismatchKind};
pub use erasure_routes::{EraseAnswer, EraseRequest, ErasureReport, HeaderSelector, OffsetSelector};
pub use follow::begin_following;
pub use node::Node;
pub use recover::{Recovery, recover};
pub use restore::{restore, restore_from_bucket};
pub use restored_erasures::{ExportedErasures, RepeatedErasures};
pub use serve::{AfterServe, ServeOptions, serve, stop_requested};
pub use sql_process::run_sql_process;
