//! The requests between members, on both sides: joining, changes, reports, digests, snapshots, reads of data shards and
//! copies of views. Also the operator's routes below `/cluster`.
//!
//! `requests.rs` lists the requests. `daybook-peer` provides the connections, and `daybook-membership` decides about changes.

mod bootstrap;
mod change;
mod cluster;
mod digests;
mod dispatch;
mod following;
mod forward_http;
mod forward_queries;
mod full_members;
mod hints;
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
mod safety;
mod send_rate;
mod shard_pin;
mod shard_status;
mod snapshot;
mod status;
mod switchover;
mod verify_sink;
mod view_copies;
mod without_leader;

pub use bootstrap::{FirstStart, bootstrap};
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
pub use promotion::{Later, PromoteRequest, PromotionReport, PromotionState, find_later_timeline};
pub use remote_reads::RemoteReader;
pub use repair::Repairs;
pub use routes::{routes, starting};
pub use safety::{CanStop, StopRisk};
pub use send_rate::SendRate;
pub use shard_pin::ShardPin;
pub use shard_status::ShardRow;
pub use snapshot::SnapshotTarget;
pub use status::{ClusterStatus, MemberRole, MemberRow};
pub use verify_sink::{RemoteSinks, SinkVerifier};
pub use view_copies::ViewFetcher;
