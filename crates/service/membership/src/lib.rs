//! Decides who belongs to a cluster: admission, votes, removal, the rules version, and whose state is correct. It also
//! decides which members hold each data shard, and moves the replicas there.
//!
//! This crate opens no connection. `daybook-cluster-api` carries the requests between members.
//! `docs/decisions/0028-joining-and-snapshots.md` explains the design.
//!
//! Where to look:
//!
//! - Admission and removal: `leader.rs`, `change.rs`.
//! - Which members vote, and which one leads: `plan.rs`, `preferred_leader.rs`.
//! - Which members hold a data shard, and how it moves: `placement.rs`, `balance.rs`, `replicas.rs`.
//! - Whether a replica fits, and which data shards are down: `placement/room.rs`, `health.rs`.
//! - Deadlines and cancellation of moves and removals: `jobs.rs`.
//! - Whether a member is ready, and whether the cluster can do without it: `readiness.rs`, `safety.rs`.
//! - Regions: `switchover.rs`, `promotion.rs`, `placement/region.rs`.
//! - Comparing members: `compare_states.rs`, `lag.rs`.
//! - What a member stores outside the log: `member_file.rs`.

mod balance;
mod change;
mod compare_states;
mod health;
mod jobs;
mod lag;
mod leader;
mod member_file;
mod placement;
mod plan;
mod preferred_leader;
mod promotion;
mod readiness;
mod replicas;
mod safety;
mod switchover;

pub use balance::{BalanceService, abandon_shard, placement_problems};
pub use change::{Change, ChangeError, RETRY_PAUSE, Refusal};
pub use compare_states::{DigestService, OtherDigest, differing_majority};
pub use jobs::{Progress, job_progress};
pub use lag::LagHistory;
pub use leader::{Leader, MembershipService};
pub use member_file::{MemberFile, MemberFileError, Remembered, boot_id};
pub use plan::voters_of;
pub use promotion::{PROMOTIONS_MAX, Prefix, PromotionId, PromotionPlan, ReplicaEnd, TimelineChange};
pub use readiness::Readiness;
pub use replicas::{
    ReplicaAction, ReplicaService, ask_for_new_copy, avoid_leading_without_main, is_moving, needs_current_plan,
    replica_action,
};
pub use safety::{ReplicaAnswer, Risk, Safety};
pub use switchover::{Switchover, SwitchoverCheck, switching_shards};
