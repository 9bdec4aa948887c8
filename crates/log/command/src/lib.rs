//! The commands of a shard, their answers, the entry that carries them through the log, and the channel for proposing
//! them.
//!
//! The design is in `docs/design/log.md`.
//!
//! A command's tag and layout are disk format (`docs/formats/entry.md`): tags are never reused, layouts only gain new tags.
//! The layout is derived from the type, so the order of its fields is disk format too.
//! Whatever can be refused is refused in apply, so a refusal is part of the answer and not of proposing.
//!
//! Files:
//! - `lib.rs`, `declare.rs`: the table of all commands, and its macro.
//! - `entry.rs`: the encoding of an entry.
//! - `proposal.rs`, `stage.rs`: proposing, and the stages of acknowledgement.
//! - `status.rs`, `member_status.rs`: what a shard reports about itself.
//! - `apply_gate.rs`: lets one shard wait for another.
//! - `append.rs`, `topic.rs`, `transaction.rs`: examples of the other files, which each have the commands and refusals
//!   of one subject.
//! - `state_machine`: the contract between a shard and the state that is derived from its log.

pub mod state_machine;

mod access;
mod acl;
mod advisory_lock;
mod append;
mod apply_gate;
mod batches;
mod compaction;
mod config;
mod data_shards;
mod decision;
mod declare;
mod definition;
mod derivation;
mod digest;
mod entry;
mod erase;
mod events;
mod group_membership;
mod jobs;
mod lease;
mod member_info;
mod member_status;
mod mirror;
mod offsets;
mod producer;
mod proposal;
mod register_columns;
mod role;
mod rules;
mod sequence;
mod share;
mod sink;
mod source;
mod spread;
mod stage;
mod status;
mod subject;
mod subscription;
mod time;
mod topic;
mod transaction;
mod trim;
mod writes;

pub use access::{
    AccessRefusal, ApiToken, AppendAudit, AuditRefusal, DeleteUser, PutApiToken, PutUser, ScramMechanism,
    ScramVerifier, SecretBytes, SetDecoyKey,
};
pub use acl::{Acl, AlterAcls, Operation, PatternType, Permission, ResourceType};
pub use advisory_lock::{
    ADVISORY_LOCK_EXPIRY_MS, AdvisoryLock, AdvisoryLockRefusal, CheckAdvisoryLocks, HoldAdvisoryLocks, LockHolder,
};
pub use append::{AppendBatch, AppendRefusal, Appended};
pub use apply_gate::ApplyGate;
pub use compaction::{CompactedTo, CompactionBounds, CompactionRefusal, ForgetAppends};
pub use config::{AlterConfigs, ConfigResource, ConfigsRefusal, ResourceKind};
pub use data_shards::{
    AbandonShard, DrainMember, LostOffsets, PlanShard, PutSpreadShare, REPLICAS, RecoverShard, ReportShard,
    ShardRefusal, SpreadShareRefusal,
};
pub use daybook_types::NodeRole;
pub use daybook_types::codec::DecodeError;
pub use decision::{Decision, Stamp};
pub use declare::Proposable;
pub use definition::{
    AlterDefinition, ChangeDefinitions, CreateDefinition, DefinitionChange, DefinitionId, DefinitionKind,
    DefinitionRefusal, DropDefinition,
};
pub use derivation::{Derivation, DerivedFrom, NoteDerivation};
pub use digest::TakeDigest;
pub use entry::Entry;
pub use erase::Erase;
pub use events::{
    ActualVersion, AppendCondition, AppendEvents, EventBatch, EventsAppended, EventsRefusal, ExpectedVersion,
    IndexRecords, StreamCheck, StreamConflict, StreamSpan, TermQuery,
};
pub use group_membership::{DeleteGroupMembership, PutGroupMembership};
pub use jobs::{ExtendJob, SetDownShards, StopJob};
pub use lease::{CheckLease, LeaseId, TakeLease};
pub use member_info::{
    DEFAULT_REGION, HostPort, Listeners, MemberInfo, MemberProfile, MemberRefusal, PutMember, RemoveMember,
    RequestScavenge, SetPrimaryRegion,
};
pub use member_status::{Member, MemberId, MemberStatus, Role, SnapshotNeeded};
pub use mirror::{AdvanceMirror, MirrorAppend, MirrorRefusal, ReleaseTopics};
pub use offsets::{
    CommitOffsets, CommittedOffset, DeleteGroup, DeleteOffsets, ExpireOffsets, GroupRefusal, OffsetToCommit,
};
pub use producer::{AllocateProducerId, ProducerIdAllocated};
pub use proposal::{Acknowledged, Applied, Inbox, Pending, Proposal, ProposalSender, ProposeError, Terms, Waiter};
pub use register_columns::{ColumnsRefusal, RegisterColumns};
pub use role::{AlterMembers, CreateRole, DeleteRole, Grantee, Limit, Privilege, SetLimits};
pub use rules::{RulesRefusal, UpgradeRules};
pub use sequence::{ReserveValues, ReservedValues, SequenceRefusal, SequenceValue};
pub use share::{
    AlterGroupConfigs, DeleteShareState, GroupConfigsRefusal, PutSharePartition, SharePartitionState, ShareRefusal,
    ShareRun, WriteDeadLetters,
};
pub use sink::{NeededRecords, SinkChange, SinkRefusal, UpdateSink};
pub use source::{AdvanceCopies, AdvanceRefusal, AdvanceSource, Advanced, ReadOnlyTopic, SOURCE_TRANSACTION_PREFIX};
pub use spread::{OrderBatches, Ordered, PlaceDecisions, StageBatch, StagedHeader, StagedTransaction};
pub use stage::{Stage, SyncLog, UnknownStage};
pub use status::{Leadership, ShardStatus, StatusWatch};
pub use subject::{
    ChangeSubject, Compatibility, NewVersion, RegistryRevision, SubjectChange, SubjectMode, SubjectRefusal,
    SubjectSettings, VersionAdded,
};
pub use subscription::{DeleteSubscription, PutSubscription, SubscriptionMustBe, SubscriptionRefusal};
pub use time::{AdvanceWatermark, ClockAhead, Tick, WatermarkId};
pub use topic::{AlterTopicConfigs, CreatePartitions, CreateTopic, DeleteTopic, SpreadConflict, TopicRefusal};
pub use transaction::{
    AddToTransaction, AppendToTransaction, CommitOffsetsInTransaction, EndTransaction, InitProducer, SweepTransaction,
    TransactionRefusal, TransactionalProducer,
};
pub use trim::{TrimPartition, TrimRefusal};
pub use writes::{CommitRefusal, CommitWrites, KeysUnchanged, LockedRows, ReserveTopics, SQL_TRANSACTION_PREFIX};

// Every command: its tag on disk, its name in `daybook log dump`, its type, and the answer of apply.
declare::commands! {
    1 "append_batch" AppendBatch -> Result<Appended, AppendRefusal>;
    2 "create_topic" CreateTopic -> Result<(), TopicRefusal>;
    3 "delete_topic" DeleteTopic -> Result<(), TopicRefusal>;
    4 "alter_topic_configs" AlterTopicConfigs -> Result<(), TopicRefusal>;
    5 "create_partitions" CreatePartitions -> Result<(), TopicRefusal>;
    6 "allocate_producer_id" AllocateProducerId -> ProducerIdAllocated;
    7 "commit_offsets" CommitOffsets -> ();
    8 "delete_group" DeleteGroup -> Result<(), GroupRefusal>;
    9 "delete_offsets" DeleteOffsets -> Result<(), GroupRefusal>;
    10 "append_events" AppendEvents -> Result<EventsAppended, EventsRefusal>;
    11 "index_records" IndexRecords -> ();
    12 "put_subscription" PutSubscription -> Result<(), SubscriptionRefusal>;
    13 "delete_subscription" DeleteSubscription -> Result<(), SubscriptionRefusal>;
    14 "append_to_transaction" AppendToTransaction -> Result<Appended, AppendRefusal>;
    15 "init_producer" InitProducer -> Result<ProducerIdAllocated, TransactionRefusal>;
    16 "add_to_transaction" AddToTransaction -> Result<(), TransactionRefusal>;
    17 "commit_offsets_in_transaction" CommitOffsetsInTransaction -> Result<(), TransactionRefusal>;
    /// The id and epoch that the producer must use next.
    18 "end_transaction" EndTransaction -> Result<ProducerIdAllocated, TransactionRefusal>;
    19 "sweep_transaction" SweepTransaction -> Result<(), TransactionRefusal>;
    /// The start offset of the partition after the command.
    20 "trim_partition" TrimPartition -> Result<daybook_types::Offset, TrimRefusal>;
    /// The bounds after the command. They never move back.
    21 "compacted_to" CompactedTo -> Result<CompactionBounds, CompactionRefusal>;
    27 "put_share_partition" PutSharePartition -> Result<(), ShareRefusal>;
    28 "delete_share_state" DeleteShareState -> Result<(), ShareRefusal>;
    29 "alter_group_configs" AlterGroupConfigs -> Result<(), GroupConfigsRefusal>;
    30 "alter_configs" AlterConfigs -> Result<(), ConfigsRefusal>;
    31 "create_definition" CreateDefinition -> Result<(), DefinitionRefusal>;
    /// The names of all dropped definitions.
    32 "drop_definition" DropDefinition -> Result<Vec<String>, DefinitionRefusal>;
    33 "alter_definition" AlterDefinition -> Result<(), DefinitionRefusal>;
    34 "advance_source" AdvanceSource -> Result<Advanced, AdvanceRefusal>;
    35 "upgrade_rules" UpgradeRules -> Result<(), RulesRefusal>;
    36 "put_group_membership" PutGroupMembership -> ();
    37 "delete_group_membership" DeleteGroupMembership -> ();
    38 "expire_offsets" ExpireOffsets -> ();
    45 "put_member" PutMember -> Result<(), MemberRefusal>;
    46 "remove_member" RemoveMember -> ();
    47 "put_user" PutUser -> Result<(), AccessRefusal>;
    48 "delete_user" DeleteUser -> Result<(), AccessRefusal>;
    49 "put_api_token" PutApiToken -> Result<(), AccessRefusal>;
    50 "alter_acls" AlterAcls -> Result<(), AccessRefusal>;
    51 "set_decoy_key" SetDecoyKey -> ();
    52 "append_audit" AppendAudit -> Result<(), AuditRefusal>;
    56 "sync_log" SyncLog -> ();
    57 "request_scavenge" RequestScavenge -> ();
    58 "take_digest" TakeDigest -> ();
    64 "change_definitions" ChangeDefinitions -> Result<(), DefinitionRefusal>;
    65 "tick" Tick -> ();
    /// Whether the watermark has advanced.
    66 "advance_watermark" AdvanceWatermark -> bool;
    75 "commit_writes" CommitWrites -> Result<(), CommitRefusal>;
    80 "change_subject" ChangeSubject -> Result<Option<VersionAdded>, SubjectRefusal>;
    90 "update_sink" UpdateSink -> Result<u64, SinkRefusal>;
    91 "write_dead_letters" WriteDeadLetters -> Result<(), ShareRefusal>;
    100 "advance_mirror" AdvanceMirror -> Result<(), MirrorRefusal>;
    101 "release_topics" ReleaseTopics -> ();
    111 "advance_copies" AdvanceCopies -> Result<Advanced, AdvanceRefusal>;
    120 "stage_batch" StageBatch -> daybook_types::BatchNumber;
    /// The decision that the data shard expects next.
    121 "place_decisions" PlaceDecisions -> daybook_types::DecisionNumber;
    122 "order_batches" OrderBatches -> Result<Ordered, ShardRefusal>;
    123 "plan_shard" PlanShard -> Result<(), ShardRefusal>;
    124 "report_shard" ReportShard -> Result<(), ShardRefusal>;
    125 "drain_member" DrainMember -> ();
    126 "abandon_shard" AbandonShard -> Result<LostOffsets, ShardRefusal>;
    127 "put_spread_share" PutSpreadShare -> Result<(), SpreadShareRefusal>;
    /// The LSN at which the erasure was first applied.
    130 "erase" Erase -> daybook_types::Lsn;
    131 "note_derivation" NoteDerivation -> ();
    132 "recover_shard" RecoverShard -> Result<(), ShardRefusal>;
    136 "extend_job" ExtendJob -> ();
    /// Whether the job was running.
    137 "stop_job" StopJob -> bool;
    138 "set_down_shards" SetDownShards -> ();
    148 "clock_ahead" ClockAhead -> ();
    150 "create_role" CreateRole -> Result<(), AccessRefusal>;
    151 "delete_role" DeleteRole -> Result<(), AccessRefusal>;
    152 "alter_members" AlterMembers -> Result<(), AccessRefusal>;
    153 "reserve_values" ReserveValues -> Result<ReservedValues, SequenceRefusal>;
    154 "set_limits" SetLimits -> Result<(), AccessRefusal>;
    160 "set_primary_region" SetPrimaryRegion -> Result<(), MemberRefusal>;
    /// Whether the member has got the lease.
    180 "take_lease" TakeLease -> bool;
    /// Whether the lease is still held.
    181 "check_lease" CheckLease -> bool;
    190 "register_columns" RegisterColumns -> Result<daybook_types::TableVersion, ColumnsRefusal>;
    195 "forget_appends" ForgetAppends -> ();
    /// The entry that granted the holder its first lock.
    200 "hold_advisory_locks" HoldAdvisoryLocks -> Result<daybook_types::Lsn, AdvisoryLockRefusal>;
    /// Whether the locks are still held.
    201 "check_advisory_locks" CheckAdvisoryLocks -> bool;
}
