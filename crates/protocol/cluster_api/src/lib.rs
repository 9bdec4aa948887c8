//! The requests between members, on both sides: joining, changes, reports, digests, snapshots, reads of data shards and
//! copies of views. Also the operator's routes below `/cluster`.
//!
//! The design is in `docs/design/replication.md` and `docs/design/regions.md`.
//!
//! `peer/` provides the connections, and `daybook-membership` decides about changes.
//!
//! Where to look:
//!
//! - The requests, and which handler answers each: `requests.rs`, `dispatch.rs`.
//! - This member and its shards: `local.rs`, `local_shard.rs`.
//! - Forming a cluster, joining it, and finding it at new addresses: `bootstrap.rs`, `join.rs`, `without_leader.rs`.
//! - Changes of the members: `cluster.rs`, `change.rs`, `can_stop.rs`.
//! - What members report to each other: `reports.rs`, `node_report.rs`, `replica_reports.rs`, `report_encoding.rs`.
//! - The keys of stored secrets: `secret_keys.rs`.
//! - Members with a full disk: `full_disks.rs`.
//! - Copying state: `snapshot.rs`, `view_copies.rs`, `send_rate.rs`.
//! - Finding and repairing damage: `digests.rs`, `repair.rs`, `recover_shard.rs`.
//! - Work for other members: `remote_reads.rs`, `forward_http.rs`, `forward_queries.rs`, `leader_sources.rs`,
//!   `verify_sink.rs`.
//! - Regions and standbys: `switchover.rs`, `promotion.rs`, `following.rs`.
//! - The operator's routes: `routes.rs`, `status.rs`, `shard_status.rs`, `placement_status.rs`, `job_status.rs`.

pub mod peer;

mod bootstrap;
mod can_stop;
mod change;
mod cluster;
mod digests;
mod dispatch;
mod following;
mod forward_http;
mod forward_queries;
mod full_disks;
mod job_status;
mod join;
mod leader_sources;
mod local;
mod local_shard;
mod node_report;
mod placement_status;
mod promotion;
mod recover_shard;
mod remote_reads;
mod repair;
mod replica_reports;
mod report_encoding;
mod reports;
mod requests;
mod routes;
mod secret_keys;
mod send_rate;
mod shard_pin;
mod shard_status;
mod snapshot;
mod status;
mod status_hints;
mod switchover;
mod verify_sink;
mod view_copies;
mod without_leader;

pub use bootstrap::{FirstStart, bootstrap};
pub use can_stop::{CanStop, StopRisk};
pub use cluster::Cluster;
pub use following::{BucketFollower, FollowStatus};
pub use forward_http::SharedRoutes;
pub use forward_queries::{OtherQueryServers, QueryServer};
pub use job_status::{JobRow, JobRowState};
pub use join::{JoinError, Joined, join};
pub use leader_sources::LeaderSources;
pub use local::Local;
pub use local_shard::{LocalShard, StoredReplica};
pub use placement_status::PlacementRow;
pub use promotion::{BucketLog, Later, OwnLog, PromoteRequest, PromotionReport, PromotionState, find_later_timeline};
pub use remote_reads::RemoteReader;
pub use repair::Repairs;
pub use routes::{routes, starting};
pub use secret_keys::UnreadableSecrets;
pub use send_rate::SendRate;
pub use shard_pin::ShardPin;
pub use shard_status::ShardRow;
pub use snapshot::SnapshotTarget;
pub use status::{ClusterStatus, MemberRole, MemberRow};
pub use verify_sink::{RemoteSinks, SinkVerifier};
pub use view_copies::ViewFetcher;
