//! Decides who belongs to a cluster: admission, votes, removal, the rules version, and whose state is correct.
//!
//! This crate opens no connection. `daybook-cluster-api` carries the requests between members.
//! `docs/decisions/0028-joining-and-snapshots.md` explains the design.

mod change;
mod compare_states;
mod leader;
mod member_file;
mod plan;
mod readiness;

pub use change::{Change, ChangeError, RETRY_PAUSE, Refusal};
pub use compare_states::{DigestService, OtherDigest, differing_majority};
pub use leader::{Leader, MembershipService};
pub use member_file::{MemberFile, MemberFileError, Remembered, boot_id};
pub use plan::voters_of;
pub use readiness::awaited_vote;
