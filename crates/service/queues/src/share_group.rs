//! Kafka's share groups (KIP-932): members consume partitions together, and each record is held by one member at a
//! time.
//!
//! `core` is pure: members and assignments, share sessions, and the window of a share-partition, which uses the same
//! delivery state as persistent subscriptions (`delivery`). [`ShareCoordinator`] drives the members, on the
//! leader of the main shard. [`ShareDelivery`] drives the rest, on the leader of each partition: it reads available
//! records, stores persistent state in the log before it responds, and releases expired locks.
//!
//! A restart preserves the configs of groups and, per share-partition, the start offset, the settled records above it
//! and the delivery counts. Members, sessions and acquisition locks are not persistent:
//! after a restart a member receives `UnknownMember` and joins again, and acquired records become available again.
//!
//! Where to look:
//!
//! - Delivery of records: `core/in_flight_records.rs`, `driver/fetch.rs`, `driver/acknowledge.rs`.
//! - Members, assignments and sessions: `core/members.rs`, `core/assignor.rs`, `core/sessions.rs`.
//! - Dead letters: `driver/dead_letters.rs`.
//! - Configs of groups: `config.rs`, `settings.rs`.
//!
//! Differences from Apache Kafka 4.4: a start offset is stored as soon as it is determined, so a group that starts at
//! the end skips nothing if the server restarts before its first acknowledgement. An assignment is sent again if its
//! response was lost.

pub mod config;
pub mod core;
mod driver;
mod error;
mod ident;
mod settings;

pub use driver::{
    AcknowledgeAsk, AlterOutcome, Described, FetchAsk, Fetched, GroupInfo, MemberInfo, ShareCoordinator, ShareDelivery,
    ShareService, StoredShareOffset, Taken,
};
pub use error::ShareError;
pub use ident::MemberId;
pub use settings::Settings;
