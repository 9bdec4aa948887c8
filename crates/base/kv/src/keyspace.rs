//! The list of the *spaces* of the index store, in which checkpoints save the state of a shard.
//!
//! A space is like a table: each kind of state, such as topics or committed offsets, has its own, so their keys cannot
//! collide. On disk, a key begins with the tag of its space. A new kind of state adds a variant here.

use std::fmt;

/// Every key belongs to one space, and spaces are independent. The tags are part of the disk format: never change or
/// reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Space {
    /// The LSN of the checkpoint, format versions and other single values.
    Meta,
    Topics,
    Partitions,
    Producers,
    Groups,
    Subscriptions,
    /// Per-partition state of share groups.
    ShareGroups,
    /// Configs of groups.
    GroupConfigs,
    /// Members, generations and assignments, by group.
    Memberships,
    /// Event topics: their numbers and indexing progress.
    EventTopics,
    /// Streams by topic and name.
    Streams,
    /// Where the events of a stream are, by stream and version.
    Versions,
    /// Where the events of the store are, by position.
    Positions,
    /// Positions of the events that have a type, a tag, or an id.
    Terms,
    /// Configs of resources other than topics, by kind and name.
    Configs,
    /// Transactional ids, each with its producer and its open transaction.
    Transactions,
    /// Offsets that open transactions will commit for groups.
    PendingOffsets,
    /// Aborted transactions, by partition and the offset of their marker.
    Aborted,
    /// SQL definitions, by name.
    Definitions,
    /// Progress of sources, by name.
    Sources,
    /// Users, API tokens and access rules.
    Access,
    /// The watermarks of tables, by table and LSN.
    Watermarks,
    /// The ends of the partitions at earlier LSNs, for queries with `AS OF`.
    History,
    /// The schemas and subjects of the registry.
    Schemas,
    /// Where each partition ended when schemas were registered.
    SchemaMarks,
    /// The keys that the latest SQL transactions wrote, by partition.
    RecentKeys,
    /// The rows that the latest SQL transactions locked, by topic.
    RowLocks,
    /// The progress and the parked rows of sinks.
    Sinks,
    /// The decisions of shard 0, such as the offsets of a batch, that a data shard may not have applied yet, by shard
    /// and number.
    Decisions,
    /// The batches of a data shard that wait for their decisions, by number. A *data shard* is a further Raft group
    /// that stores records, while shard 0 decides their order.
    Staged,
    /// Erasures, numbered in the order of the log.
    Erasures,
    /// The counters of identity columns, by the id of their definition.
    Sequences,
    /// The schema versions of captured tables, by topic.
    SchemaHistories,
    /// The LSNs at which records were appended, by partition and offset.
    AppendLsns,
    /// The commits of the topics whose tables keep all versions, by topic and LSN.
    KeptSteps,
}

impl Space {
    pub const ALL: [Self; 35] = [
        Self::Meta,
        Self::Topics,
        Self::Partitions,
        Self::Producers,
        Self::Groups,
        Self::Subscriptions,
        Self::ShareGroups,
        Self::GroupConfigs,
        Self::Memberships,
        Self::EventTopics,
        Self::Streams,
        Self::Versions,
        Self::Positions,
        Self::Terms,
        Self::Configs,
        Self::Transactions,
        Self::PendingOffsets,
        Self::Aborted,
        Self::Definitions,
        Self::Sources,
        Self::Access,
        Self::Watermarks,
        Self::History,
        Self::Schemas,
        Self::SchemaMarks,
        Self::RecentKeys,
        Self::RowLocks,
        Self::Sinks,
        Self::Decisions,
        Self::Staged,
        Self::Erasures,
        Self::Sequences,
        Self::SchemaHistories,
        Self::AppendLsns,
        Self::KeptSteps,
    ];

    /// Spaces that grow with the number of events.
    pub(crate) fn is_of_streams(self) -> bool {
        matches!(self, Self::Streams | Self::Versions | Self::Positions | Self::Terms)
    }

    /// The byte that identifies the space on disk. It is below 128.
    pub fn tag(self) -> u8 {
        match self {
            Self::Meta => 1,
            Self::Topics => 2,
            Self::Partitions => 3,
            Self::Producers => 4,
            Self::Groups => 5,
            Self::Subscriptions => 6,
            Self::EventTopics => 7,
            Self::Streams => 8,
            Self::Versions => 9,
            Self::Positions => 10,
            Self::Terms => 11,
            Self::ShareGroups => 20,
            Self::GroupConfigs => 21,
            Self::Memberships => 40,
            Self::Configs => 22,
            Self::Transactions => 14,
            Self::PendingOffsets => 15,
            Self::Aborted => 16,
            Self::Definitions => 23,
            Self::Sources => 24,
            Self::Access => 50,
            Self::Watermarks => 51,
            Self::History => 52,
            Self::Schemas => 60,
            Self::SchemaMarks => 61,
            Self::RecentKeys => 55,
            Self::RowLocks => 56,
            Self::Sinks => 70,
            Self::Decisions => 80,
            Self::Staged => 81,
            Self::Erasures => 90,
            Self::Sequences => 91,
            Self::SchemaHistories => 92,
            Self::AppendLsns => 93,
            Self::KeptSteps => 94,
        }
    }
}

impl fmt::Display for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Meta => "meta",
            Self::Topics => "topics",
            Self::Partitions => "partitions",
            Self::Producers => "producers",
            Self::Groups => "groups",
            Self::Subscriptions => "subscriptions",
            Self::ShareGroups => "share groups",
            Self::GroupConfigs => "group configs",
            Self::Memberships => "memberships",
            Self::EventTopics => "event topics",
            Self::Streams => "streams",
            Self::Versions => "versions",
            Self::Positions => "positions",
            Self::Terms => "terms",
            Self::Configs => "configs",
            Self::Transactions => "transactions",
            Self::PendingOffsets => "pending offsets",
            Self::Aborted => "aborted",
            Self::Definitions => "definitions",
            Self::Sources => "sources",
            Self::Access => "access",
            Self::Watermarks => "watermarks",
            Self::History => "history",
            Self::Sinks => "sinks",
            Self::Schemas => "schemas",
            Self::SchemaMarks => "schema marks",
            Self::SchemaHistories => "schema histories",
            Self::RecentKeys => "recent keys",
            Self::RowLocks => "row locks",
            Self::Decisions => "decisions",
            Self::Staged => "staged",
            Self::Erasures => "erasures",
            Self::Sequences => "sequences",
            Self::AppendLsns => "append lsns",
            Self::KeptSteps => "kept steps",
        })
    }
}
