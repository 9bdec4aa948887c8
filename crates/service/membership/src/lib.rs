//! Decides who belongs to a cluster: admission, votes, removal, the rules version, and whose state is correct. It also
//! decides which members hold each data shard, and moves the replicas there.
//!
//! This crate opens no connection. `daybook-cluster-api` carries the requests between members. The design is in
//! `docs/design/replication.md`, `docs/design/data-shards.md` and `docs/design/regions.md`.
//!
//! Where to look:
//!
//! - Admission and removal: `change_members.rs`, `change.rs`.
//! - Which members vote, and which one leads: `choose_voters.rs`, `preferred_leader.rs`.
//! - Which members hold a data shard, and how it moves: `shard_placement.rs`, `balance.rs`, `replicas.rs`.
//! - Whether a replica fits, and which data shards are down: `shard_placement/room.rs`, `shard_health.rs`.
//! - Deadlines and cancellation of moves and removals: `jobs.rs`.
//! - Whether a member is ready, and whether the cluster can do without it: `readiness.rs`, `can_stop.rs`.
//! - Regions: `switchover.rs`, `promotion.rs`, `shard_placement/region.rs`.
//! - Comparing members: `compare_states.rs`, `lag.rs`.
//! - What a member stores outside the log: `member_file.rs`.

mod balance;
mod can_stop;
mod change;
mod change_members;
mod choose_voters;
mod compare_states;
mod jobs;
mod lag;
mod member_file;
mod preferred_leader;
mod promotion;
mod readiness;
mod replicas;
mod shard_health;
mod shard_placement;
mod switchover;

pub use balance::{BalanceService, abandon_shard, placement_problems};
pub use can_stop::{ReplicaAnswer, Risk, Safety};
pub use change::{Change, ChangeError, RETRY_PAUSE, Refusal};
pub use change_members::{Leader, MembershipService};
pub use compare_states::{DigestService, OtherDigest, differing_majority};
pub use daybook_handle::voters_of;
pub use jobs::{JobProgress, job_progress};
pub use lag::LagHistory;
pub use member_file::{MemberFile, MemberFileError, Remembered, boot_id};
pub use promotion::{PROMOTIONS_MAX, Prefix, PromotionId, PromotionPlan, ReplicaEnd, TimelineChange};
pub use readiness::Readiness;
pub use replicas::{
    ReplicaAction, ReplicaService, ask_for_new_copy, avoid_leading_without_main, is_moving, needs_current_plan,
    replica_action,
};
pub use switchover::{Switchover, SwitchoverCheck, switching_shards};
