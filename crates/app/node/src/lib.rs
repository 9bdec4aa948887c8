//! One node: starts the engine and its listeners, and stops them in order. It also has the tools that work on the
//! data directory of a stopped node.
//!
//! The design is in `docs/design/replication.md`, `docs/design/backups.md` and `docs/design/regions.md`.
//!
//! Files:
//! - Start and stop: `node` starts the services and listeners; `serve` has the signals and the ready line, and
//!   `systemd` reports the state to systemd. Before all that, `migrate` converts a directory of an older format.
//! - Applying the settings: `engine_options`, `kafka_listeners`, `issuer_settings`, `access_at_startup` (the first administrator)
//!   and `connector_settings` (the lists of the kinds of sources and sinks). `setting_problems` checks them before a start.
//! - SQL in a child process: `sql_process`. Its `supervisor` restarts the child, and `child` is the child's main
//!   function.
//! - HTTP: `backup_routes`, `erasure_routes`, `event_routes`, `webhook_routes` and `console`.
//! - Metrics and readers: `node_metrics`, `sql_process/child_metrics` (views and sinks), `distances` and
//!   `retention_holds`.
//! - A stopped node: `inspect` (verification), `repair`, `export`, `offline_user` and `stopped_shard`.
//! - Restoring: `restore`, `restored_erasures`, and `follow_bucket` for a server that follows a bucket.
//! - After the loss of a majority or a region: `recover`, `promotion`, `lost_writes` and `new_history`.
//! - The node as a member of a cluster: `member` has its replicas, its TLS settings, the scrub and the member port.

pub mod member;

mod access_at_startup;
mod backup_routes;
mod connector_settings;
mod console;
mod distances;
mod earlier_tables;
mod engine_options;
mod erasure_routes;
mod event_routes;
pub mod export;
mod follow_bucket;
pub mod inspect;
mod issuer_settings;
mod kafka_listeners;
pub mod lost_writes;
mod migrate;
mod new_history;
mod node;
mod node_metrics;
mod offline_user;
mod promotion;
mod recover;
pub mod repair;
mod restore;
mod restore_choices;
mod restored_erasures;
mod retention_holds;
mod serve;
mod setting_problems;
mod sql_process;
mod stopped_shard;
mod systemd;
mod webhook_routes;

pub use connector_settings::TARGET_KINDS;
pub use daybook::FollowFile;
pub use daybook_state::apply::{Mismatch, MismatchKind};
pub use erasure_routes::{EraseAnswer, EraseRequest, ErasureReport, HeaderSelector, OffsetSelector};
pub use follow_bucket::begin_following;
pub use new_history::UNRECOGNIZED_READERS;
pub use node::Node;
pub use offline_user::put_user_offline;
pub use recover::{Recovery, RecoveryOptions, recover};
pub use restore::{Restored, refuse_outdated_backup, restore, restore_from_bucket};
pub use restore_choices::RestoreChoices;
pub use restored_erasures::{ExportedErasures, RepeatedErasures};
pub use serve::{AfterServe, ServeOptions, serve, stop_requested};
pub use setting_problems::setting_problems;
pub use sql_process::run_sql_process;
pub use systemd::Notifier;
