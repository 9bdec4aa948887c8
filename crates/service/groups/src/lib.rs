//! The coordinator of Kafka's classic, consumer and streams groups. A group is a set of clients that divide partitions
//! among themselves. This crate decides who is a member, who reads what, and who may commit offsets.
//! `docs/design/kafka.md` explains the design.
//!
//! `classic` is the classic protocol as a pure state machine, one [`Group`] a group: events and a time go in, effects and a next
//! deadline come out. `consumer` is the same for the new protocol (KIP-848), one [`ConsumerGroup`] a group. `streams` is
//! the protocol of Kafka Streams (KIP-1071). `kind.rs` joins them and lets a group change its protocol.
//! [`Coordinator`] drives them: it holds all groups of a node, keeps the waiting requests and runs the one timer.
//!
//! Membership and offsets go through the log in the order in which the coordinator decided them. A member learns an
//! assignment only after it is stored. Each term starts from the stored groups, with fresh timeouts. Kafka message types are
//! not in this crate.
//!
//! Where to look:
//!
//! - Classic groups: `classic/rebalance.rs`, `classic/session_timeout.rs`; tests in `tests/scripts`.
//! - Consumer groups: `consumer/`; tests in `tests/consumer_scripts`.
//! - Streams groups: `streams/`.
//! - Partition assignment by the server: `assignment/assignor/`.
//! - Storing membership (`docs/formats/groups.md`): `stored.rs`, `driver/write_queue.rs`.
//! - Offsets and their expiry: `driver/offsets.rs`, `driver/offsets_retention.rs`.
//!
//! The rules are Apache Kafka 4.x's (KIP-62 rebalance timeout, KIP-134 initial delay, KIP-345 static members, KIP-394
//! member id first, KIP-389 largest group, KIP-559 protocol in sync, KIP-814 skip assignment). Where this crate goes further:
//!
//! - Every waiting request is answered. A join or sync that is replaced by a newer request of the same member receives
//!   `RebalanceInProgress`; the sync of a member that leaves or expires receives `UnknownMemberId`. Kafka leaves them
//!   unanswered.
//! - A group without members is Empty at once, even during the initial delay.
//! - A static member that comes back with other topics causes a rebalance; one that comes back with the same does not.
//! - A static member that comes back is let into a group that is full, since the group doesn't grow.
//! - A pending member (one that has an id and has not joined with it yet) leaving doesn't cause a rebalance.
//! - Sync and join requests of a known member always count as a heartbeat.
//!
//! And for groups of the new protocol:
//!
//! - During a rebalance, members are asked to heartbeat more often.
//! - A static member that was fenced or missed a response may rejoin with its own id; Kafka refuses it until its
//!   session times out.
//! - Heartbeats of classic members also detect topic changes.
//! - A consumer group whose last member of the new protocol goes, or becomes classic, always rebalances as a classic group.

mod answer;
pub mod assignment;
pub mod classic;
pub mod consumer;
mod driver;
mod error;
mod ident;
mod kind;
mod request;
mod settings;
mod stored;
pub mod streams;
mod subscribed_topics;
mod timers;

pub use answer::{
    GroupDescription, GroupKind, JoinRefused, Joined, JoinedMember, Left, ListedGroup, MemberDescription, Synced,
};
pub use classic::{Group, GroupState};
pub use consumer::{
    CommitPermit, ConsumerDescription, ConsumerGroup, ConsumerGroupState, ConsumerHeartbeat, ConsumerMemberDescription,
    HeartbeatAnswer,
};
pub use driver::{Coordinator, GroupService, Propose, TopicsNow};
pub use error::GroupError;
pub use ident::{Generation, InstanceId, MemberId, MonotonicMs};
pub use request::{JoinRequest, Leaver, MemberClaim, Protocol, SyncRequest};
pub use settings::{ConsumerSettings, MigrationPolicy, Settings};
pub use subscribed_topics::subscribed_topics;
pub use timers::Timers;
