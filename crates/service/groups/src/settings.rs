//! Settings and memory limits of the coordinator of Kafka's groups, which tracks their members and committed offsets.

/// The settings of the group coordinator. Times are in milliseconds. The comments give Kafka's name for a setting, if
/// it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `group.initial.rebalance.delay.ms`: how long a group's first rebalance waits for further members, so that a burst of
    /// them makes one generation (KIP-134). Kafka waits 3,000; a single consumer need not be kept waiting that long.
    pub initial_rebalance_delay_ms: u64,
    /// `group.min.session.timeout.ms`
    pub session_timeout_min_ms: i32,
    /// `group.max.session.timeout.ms`
    pub session_timeout_max_ms: i32,
    /// `group.max.size`: the maximum number of members of a group, and of its pending members.
    pub group_size_max: usize,
    /// How long the first join of a member may wait. Such a member cannot heartbeat, so without a limit, clients that
    /// time out and retry would fill the group with stale members.
    pub new_member_join_timeout_ms: u64,
    /// `offsets.retention.minutes`: how long offsets are kept after their group stops using them.
    pub offsets_retention_ms: u64,
    /// `offsets.retention.check.interval.ms`: the time between searches for expired offsets and unused groups.
    pub offsets_retention_check_interval_ms: u64,
    /// The maximum number of groups in memory, including empty ones.
    pub groups_max: usize,
    /// The maximum size of the member metadata and assignments of one group.
    pub group_bytes_max: usize,
    /// The maximum size of the member metadata and assignments of all groups together.
    pub total_bytes_max: usize,
    /// Settings for the consumer group protocol.
    pub consumer: ConsumerSettings,
}

/// Settings for groups of the consumer group protocol (KIP-848).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerSettings {
    /// `group.consumer.session.timeout.ms`
    pub session_timeout_ms: u64,
    /// `group.consumer.heartbeat.interval.ms`: the heartbeat interval of a stable group.
    pub heartbeat_interval_ms: u64,
    /// The heartbeat interval during a rebalance. Kafka has no separate interval, but partitions move only with
    /// heartbeats.
    pub rebalance_heartbeat_interval_ms: u64,
    /// `group.consumer.assignment.interval.ms`: the least time between two target assignments of a group, so that a burst of
    /// members makes one.
    pub assignment_interval_ms: u64,
    /// `group.consumer.max.size`
    pub group_size_max: usize,
    /// `group.consumer.migration.policy`
    pub migration_policy: MigrationPolicy,
}

/// Whether a group with members may change from the classic protocol to the new one, and back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MigrationPolicy {
    Disabled,
    Upgrade,
    Downgrade,
    #[default]
    Bidirectional,
}

impl MigrationPolicy {
    pub fn allows_upgrade(self) -> bool {
        matches!(self, Self::Upgrade | Self::Bidirectional)
    }

    pub fn allows_downgrade(self) -> bool {
        matches!(self, Self::Downgrade | Self::Bidirectional)
    }
}

impl Default for ConsumerSettings {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            rebalance_heartbeat_interval_ms: 500,
            assignment_interval_ms: 1_000,
            group_size_max: 2_147_483_647,
            migration_policy: MigrationPolicy::default(),
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 500,
            session_timeout_min_ms: 6_000,
            session_timeout_max_ms: 1_800_000,
            group_size_max: 2_147_483_647,
            new_member_join_timeout_ms: 300_000,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            offsets_retention_check_interval_ms: 600_000,
            groups_max: 10_000,
            group_bytes_max: 16 * 1024 * 1024,
            total_bytes_max: 64 * 1024 * 1024,
            consumer: ConsumerSettings::default(),
        }
    }
}
