//! The server's settings for share groups (KIP-932): the defaults for groups that have no configs of their own, and the
//! limits on how many groups, sessions and partitions a node keeps in memory.

/// The server's settings for share groups. Times are in milliseconds. The comments give Kafka's names; the defaults are
/// Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `group.share.record.lock.duration.ms`
    pub lock_ms: u64,
    /// `group.share.min.record.lock.duration.ms`
    pub lock_ms_min: u64,
    /// `group.share.max.record.lock.duration.ms`
    pub lock_ms_max: u64,
    /// `group.share.delivery.count.limit`
    pub delivery_count_limit: u32,
    /// `group.share.partition.max.record.locks`
    pub locks_max: u64,
    /// `group.share.session.timeout.ms`
    pub session_timeout_ms: u64,
    /// `group.share.heartbeat.interval.ms`
    pub heartbeat_interval_ms: u64,
    /// `group.share.max.size`
    pub members_max: usize,
    /// `group.share.max.share.sessions`
    pub sessions_max: usize,
    /// The maximum number of groups with members.
    pub groups_max: usize,
    /// The maximum number of share-partitions in memory. Idle ones are evicted and later reloaded from the stored
    /// state.
    pub share_partitions_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            lock_ms: 30_000,
            lock_ms_min: 15_000,
            lock_ms_max: 60_000,
            delivery_count_limit: 5,
            locks_max: 2_000,
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            members_max: 200,
            sessions_max: 2_000,
            groups_max: 10_000,
            share_partitions_max: 100_000,
        }
    }
}
