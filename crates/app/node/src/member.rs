//! Starts a node as a member of a cluster: connects its settings, engine, tier, membership service and member port.
//!
//! Every server is a member. One that no other node has joined only listens on its member port, and writes nothing
//! about the cluster to its log.
//!
//! Files:
//! - Start and stop: `local_member`, `stop_reason`, `copied_directory`, `stopped_member` and `start_without_leader`.
//! - An empty directory: `open_directory` joins or founds a cluster, and `rejoin` empties that of a removed member.
//! - Applying the settings: `ports`, `transports` (TLS), `tier` and `own_info`.
//! - Without a leader: `stale_read_limit`.
//! - Data shards: `replicas` creates, reopens and deletes the replicas, and `replica` runs one.
//! - Damage: `scrub` finds it, and `replace_state` replaces an unusable checkpoint.
//!
//! The *engine* opens the data directory and runs the log. The *tier* keeps data in a bucket. The *member port* is
//! where the other members connect. A *data shard* is a further Raft group, which stores the records of some
//! partitions.

mod copied_directory;
mod local_member;
mod open_directory;
mod own_info;
mod ports;
mod rejoin;
mod replace_state;
mod replica;
mod replicas;
mod scrub;
mod stale_read_limit;
mod start_without_leader;
mod stop_reason;
mod stopped_member;
mod tier;
mod transports;

pub use daybook::{NODE_FILE, SHARD};
pub use daybook_cluster_api::{
    BucketFollower, CanStop, ClusterStatus, FollowStatus, JobRow, JobRowState, Later, LeaderSources, Local, LocalShard,
    MemberRole, MemberRow, OtherQueryServers, PromoteRequest, PromotionReport, PromotionState, QueryServer,
    RemoteSinks, ShardPin, ShardRow, SinkVerifier, StoredReplica, starting,
};
pub use daybook_membership::voters_of;
pub use local_member::{LocalMember, join_token};
pub(crate) use ports::resolve;
pub use ports::{Port, member_host};
pub(crate) use rejoin::empty_if_removed;
pub use scrub::repeat_scrub;
pub use stop_reason::Ending;
pub use stopped_member::StoppedMember;
pub use tier::{tier_directory, tier_options};
pub use transports::client_transport;
pub(crate) use transports::{check_client_tls, check_member_tls, end_user_transport};
