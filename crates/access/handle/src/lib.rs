//! The only way to reach a shard from above the log.
//!
//! The design is in `docs/design/log.md`, `docs/design/data-shards.md` and `docs/design/regions.md`.
//!
//! [`Shards`] finds the shard of a topic, group or transaction. Its [`ShardHandle`] proposes commands, reads applied state and
//! records, and reports whether this node leads. Reads return only committed and applied data, which never changes later.
//! Work that only a leader may do is a [`Service`]. Code that can run in another process uses a [`ShardClient`].
//!
//! The batches of a spread partition are in a data shard. The handle of the main shard reads them from there, and the
//! [`Relay`] connects the two logs.
//!
//! Files:
//! - `routing.rs`, `handle.rs`: finding a shard, proposing, and the lowest stage of a write.
//! - `client.rs`: the interface for SQL; a new read is one row in `client/query.rs`.
//! - `leader_service.rs`, `leases.rs`, `abilities.rs`: work that only one member may do, and which members can do it.
//! - `applied_state.rs`, `statistics.rs`, `replication.rs`, `member_reports.rs`: reads of metadata.
//! - `records.rs`, `records_by_offset.rs`, `watch.rs`, `decoding_threads.rs`: reading records, waiting for them, and where they are
//!   decoded.
//! - `aborted_records.rs`, `visible.rs`, `cut.rs`, `past_cuts.rs`: which records are visible, now or at an earlier LSN.
//! - `append_lsns.rs`: the order of records in different partitions.
//! - `token.rs`: reading one's own writes.
//! - `data_shards.rs`, `partition_leader.rs`, `relay.rs`, `spread_read.rs`: writes and reads of spread partitions.
//! - `consistent_prefix.rs`: what a standby may apply.
//! - `hidden_events.rs`, `event_topic_conversion.rs`: which events a stream has, and which topics can get streams.
//! - `erasures.rs`: when an erasure counts as done.
//! - `table_checks.rs`: whether new records fit the tables that read their topic.

mod abilities;
mod aborted_records;
mod append_lsns;
mod applied_state;
mod client;
mod consistent_prefix;
mod cut;
mod data_shards;
mod decoding_threads;
mod erasures;
mod event_topic_conversion;
mod handle;
mod hidden_events;
mod leader_service;
mod leases;
mod member_reports;
mod partition_leader;
mod past_cuts;
mod records;
mod records_by_offset;
mod relay;
mod repeated_errors;
mod replication;
mod routing;
mod spread_read;
mod statistics;
mod stored_form;
mod table_checks;
mod token;
mod visible;
mod watch;

pub use abilities::{Abilities, Ability, AbilityChecks, Work, WorkCheck, WorkKind};
pub use aborted_records::Isolation;
pub use applied_state::PartitionEnds;
pub use client::{Answer, ProposalTerms, Query, QueryError, ShardClient, ShardConnection};
pub use consistent_prefix::ConsistentPrefix;
pub use cut::Cut;
pub use data_shards::{PartitionLeader, Replica};
pub use daybook_catalog::{Job, JobKind, JobState, MemberRoles, Members, SPREAD_CONFIG, ShardInfo, ShardMap};
pub use daybook_command::{DefinitionId, WatermarkId};
pub use daybook_record::erasure_rule::{
    Erasure, ErasureRule, Erasures, RecordChange, Selector, SelectorKind, earlier_origin_header,
};
pub use daybook_segment::FileSlice;
pub use daybook_state::apply::{CLOCK_TOPIC, Digest, KeptStep, KeptSteps, OrderProgress, RecoveryPlan, StageProgress};
pub use daybook_state::consumer_group::{ConfigsOfGroup, GroupOffsets, Membership, Memberships, SharePartitions};
pub use daybook_state::definition::{
    Definition, DefinitionKind, Definitions, Dependency, HISTORY_KEY, KEPT_TOPIC_KEY, OWN_TOPIC_KEY, PUBLIC_SCHEMA,
    SKIPPED_RECORDS_KEY, SQL_ONLY_TOPIC_KEY, SequencesOfDefinition, SinkRequest, SinkRequests, StoredLease,
    StoredParkedRow, StoredSink, StoredSource, connection_name, policy_name, property_key,
};
pub use daybook_state::event_stream::{
    EventLocation, FirstEvent, InMemory, Located, Order, PositionGaps, STREAM_OF_STREAMS, StoreEpoch, Stream, StreamId,
    StreamIndex, StreamWatch,
};
pub use daybook_state::partition::{AbortedTransaction, OffsetGaps, PartitionCut, Placement, ProducerWindow};
pub use daybook_state::transaction::{Open, Phase, Transactional, Transactions};
pub use decoding_threads::{BLOCKING_BYTES_MAX, INLINE_BYTES_MAX, on_decoding_thread, report_invalid};
pub use erasures::{ErasureLocation, LocationReport, LocationState};
pub use event_topic_conversion::ConversionRefusal;
pub use handle::{Proposed, ShardHandle};
pub use hidden_events::{HidingCut, HidingCuts, VisibleEvents};
pub use leader_service::{Service, ServiceHandle, Services, StopSignal};
pub use leases::{HeldLease, LeaseKeeper};
pub use member_reports::{MemberReport, MissedOffsets, Presence, ReplicaReport, Scavenged, ViewReport};
pub use partition_leader::LeadingTerm;
pub use past_cuts::{NearestCut, PastPosition, TopicHistory};
pub use records::{BatchRange, Fetched, Piece, ReadError};
pub use records_by_offset::{PickedRecord, RecordPicker};
pub use relay::{Relay, Stager, Staging};
pub use repeated_errors::is_new_error;
pub use replication::{Outdated, voters_of};
pub use routing::Shards;
pub use spread_read::{RemoteReplicas, ReplicaAnswer, ReplicaRead};
pub use statistics::{BatchSummary, PartitionLayout};
pub use stored_form::{Rewrite, StoredForm};
pub use table_checks::{InvalidRecord, TableCheck, TableChecker, TableReaders, TableScope};
pub use token::Token;
pub use visible::{VisibleError, VisibleRecords};
pub use watch::Watch;

#[cfg(test)]
mod tests;
