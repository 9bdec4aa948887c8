//! The settings of the Kafka listener, with their defaults. The node fills them from its configuration. Most are limits
//! on what one client can use, or have a counterpart among Kafka's broker configs.

use std::time::Duration;

use daybook_listen::Transport;

use crate::advertised_addresses::Advertised;

/// The settings of the Kafka listener. The comments give Kafka's name for a setting, if it has one, and Kafka's default
/// if it differs.
#[derive(Clone, Debug)]
pub struct Options {
    /// `advertised.listeners`: the address that clients of the main listener are given to connect to.
    pub advertised: Advertised,
    /// `node.id`
    pub node_id: i32,
    /// `cluster.id`
    pub cluster_id: String,
    /// `log.dirs`: the data directory that is reported to clients.
    pub log_dir: String,
    /// `auto.create.topics.enable`
    pub auto_create_topics: bool,
    /// `remote.log.storage.system.enable`
    pub has_bucket: bool,
    /// `num.partitions`
    pub default_partitions: i32,
    /// The most partitions a topic may have.
    pub topic_partitions_max: i32,
    /// `max.connections` (none by default)
    pub connections_max: usize,
    /// `socket.request.max.bytes`
    pub request_bytes_max: usize,
    /// Bytes of one connection's requests that were read and not yet answered; beyond it the socket isn't read. A larger request is
    /// taken when it is alone.
    pub connection_in_flight_bytes_max: usize,
    /// Requests of one connection that were read and not yet answered.
    pub connection_in_flight_requests_max: usize,
    /// `connections.max.idle.ms`: a connection is closed if the peer sends nothing, leaves a request incomplete or
    /// reads no response for this long.
    pub idle_timeout: Duration,
    /// A connection is closed if it must sign in and has not done so within this time.
    pub sign_in_timeout: Duration,
    /// How long requests in flight may continue after shutdown begins.
    pub shutdown_grace: Duration,
    /// TLS, and the limits before sign-in.
    pub transport: Transport,
    /// `max.incremental.fetch.session.cache.slots`
    pub fetch_sessions_max: usize,
    /// `fetch.max.bytes`: the most bytes of records in one answer, whatever the client asks.
    pub fetch_bytes_max: usize,
    /// The longest that a fetch waits for records, whatever the client asks.
    pub fetch_wait_max: Duration,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_bytes_max: usize,
    /// The settings of the group coordinator, which DescribeConfigs reports.
    pub groups: daybook_groups::Settings,
    /// `group.share.*`
    pub share: daybook_queues::share_group::Settings,
    /// `transaction.max.timeout.ms`
    pub transaction_timeout_max_ms: i32,
    /// `transactional.id.expiration.ms`
    pub transactional_id_expiration_ms: i64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            advertised: Advertised { host: "127.0.0.1".into(), port: 0, follows_arrival: false },
            node_id: 0,
            cluster_id: "daybook".into(),
            log_dir: "data".into(),
            auto_create_topics: true,
            has_bucket: false,
            default_partitions: 1,
            topic_partitions_max: 10_000,
            connections_max: 10_000,
            request_bytes_max: 100 * 1024 * 1024,
            connection_in_flight_bytes_max: 16 * 1024 * 1024,
            connection_in_flight_requests_max: 256,
            idle_timeout: Duration::from_secs(600),
            sign_in_timeout: Duration::from_secs(10),
            shutdown_grace: Duration::from_secs(2),
            transport: Transport::default(),
            fetch_sessions_max: 1_000,
            fetch_bytes_max: 55 * 1024 * 1024,
            fetch_wait_max: Duration::from_secs(300),
            offset_metadata_bytes_max: 4096,
            groups: daybook_groups::Settings::default(),
            share: daybook_queues::share_group::Settings::default(),
            transaction_timeout_max_ms: 900_000,
            transactional_id_expiration_ms: 604_800_000,
        }
    }
}

/// Sizes on the wire have 31 bits; this leaves room for framing overhead.
const WIRE_BYTES_MAX: usize = 1 << 30;

impl Options {
    /// Clamps the limits, so that none exceeds the protocol's maximum or blocks all requests.
    pub(crate) fn within_wire_limits(mut self) -> Self {
        self.request_bytes_max = self.request_bytes_max.min(WIRE_BYTES_MAX);
        self.fetch_bytes_max = self.fetch_bytes_max.min(WIRE_BYTES_MAX);
        self.connection_in_flight_requests_max = self.connection_in_flight_requests_max.max(1);
        self
    }
}
