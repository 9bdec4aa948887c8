//! Declares all settings of the server in one table. The name of a setting, such as `kafka.listen`, is its *key*.
//!
//! A row has a description (as a comment), the key, its type, its default as text and, for numbers, an inclusive range.
//! To add a key, add a row.
//!
//! Some keys exist only so that a test can reach a mechanism with little data or in little time. Begin the description of
//! such a key with "For tests." It then works like any other, but the reference and `daybook config --keys` omit it.
//!
//! The SQL process, which is the child process that runs queries, views and sinks, receives only the keys and sections
//! that are marked `for sql_process`, and sees the defaults of all others. A secret cannot have this mark, because its
//! value is hidden in the entries that are sent.

#[macro_use]
mod declare;

use std::path::PathBuf;

use daybook_types::NodeRole;

use crate::bucket::{BucketUrl, Encryption, Endpoint, SigningText};
use crate::extra_listeners::ExtraListener;
use crate::key::{Entry, KeyInfo, accepted, read};
use crate::member::{Labels, RegionName};
use crate::secret::{ClusterSecret, JoinToken, Password};
use crate::value::{Address, ByteSize, GroupMigration, LogFilter, SettingValue, WalSync};

settings! {
    root {
        /// Directory for all data of this node; created if it does not exist.
        data: PathBuf = "./data", for sql_process;
    }

    /// This node.
    node: NodeSettings {
        /// Role with which this node joins a cluster. A voter can vote and lead. A serving member only answers clients and
        /// computes views. A standby keeps a copy of all data in another region. Do not change it after a switchover or a
        /// promotion.
        role: NodeRole = "voter";
        /// Region of this node, which cannot change after it has joined. Only members of the primary region vote. If
        /// empty, it is "second" for a standby and "first" for other roles.
        region: Option<RegionName> = "";
        /// Labels of this node. A table, view, index or sink can name a label in its option `members`, and then runs on the
        /// nodes that have this label.
        labels: Labels = "";
        /// Rack or availability zone of this node; Kafka's broker.rack.
        rack: Option<String> = "";
        /// Number of this node; Kafka's broker id. Written into the data directory at the first start. A node that
        /// joins a cluster gets its number from the leader instead.
        id: u32 = "1" in 0 ..= 2147483647;
        /// For tests. The process kills itself before this step of a migration of its data directory, counted from 1.
        kill_migration_at_step: Option<u32> = "" in 1 ..= 1000000;
        /// Whether this node connects to the databases of sources. Disable it for a copy of the files, which would
        /// otherwise take over the replication slots of the original.
        run_sources: bool = "true";
        /// Whether this node connects to the targets of sinks. Disable it for a copy of the files, which would otherwise
        /// overwrite the targets of the original.
        run_sinks: bool = "true", for sql_process;
        /// Whether this node maintains materialized views. If not, they keep their state and can be dropped, but not read.
        run_views: bool = "true", for sql_process;
    }

    /// Replication to other nodes.
    cluster: ClusterSettings {
        /// Address on which this node accepts the other members; port 0 picks a free one. If you change the HTTP port but not
        /// this one, a free port is used too, so that several nodes can run on one machine.
        listen: Address = "127.0.0.1:2114";
        /// Address that other members should connect to. If empty, the listen address is used.
        advertised: Option<Address> = "";
        /// Members of the cluster that a node with an empty data directory joins. A member without a leader also looks for
        /// the others at these addresses.
        join: Option<JoinToken> = "";
        /// Lets all nodes start with identical settings: if all nodes in cluster.join are running and have no data, they form a
        /// new cluster. This also needs a shared secret.
        bootstrap: bool = "false";
        /// In a cluster with standbys, a starting voter waits until a standby or a running voter answers, because the other
        /// region may have been promoted meanwhile. This setting skips the wait. Set it only if no standby was promoted.
        start_without_standbys: bool = "false";
        /// Secret that all members share. If empty, the first member generates one; see `daybook cluster token`.
        secret: Option<ClusterSecret> = "";
        /// The secret that cluster.secret replaces. While it is set, this member also works with members that have only the
        /// old one. Remove it when all members have the new one.
        previous_secret: Option<ClusterSecret> = "";
        /// A node that was removed from its cluster refuses to start. If this text has changed since the node last worked as a
        /// member, it instead deletes its data and joins again. The Helm chart sets it to the id of the pod.
        rejoin_id: Option<String> = "";
        /// Rack whose voters lead all shards while they are in sync; see node.rack. If empty, any voter can lead.
        leader_rack: Option<String> = "";
        /// A leader that is silent for two to three times this many milliseconds is replaced.
        election_timeout_ms: u64 = "1000" in 100 ..= 60000;
        /// A member without a leader does not learn that rights were revoked. After this many milliseconds, it refuses all
        /// requests except those that show or repair the cluster.
        stale_reads_ms_max: u64 = "300000" in 5000 ..= 3153600000000;
        /// Replaces cluster.stale_reads_ms_max outside the primary region, and on a server that follows a bucket. Choose the
        /// time for which reads must continue after the loss of that region. A restart does not begin it again.
        standby_stale_reads_ms_max: u64 = "86400000" in 5000 ..= 3153600000000;
        /// Members regularly compare their states, to detect bugs and faulty hardware. These are the milliseconds between two
        /// comparisons.
        compare_interval_ms: u64 = "600000" in 500 ..= 31536000000;
        /// Holds back an upgrade. The rules by which members apply the log have a version, which an upgrade raises. While this
        /// is set, the version is not raised above it. If empty, there is no limit.
        rules_max: Option<u32> = "" in 7 ..= 4294967295;
        /// If a voter is unreachable for this many milliseconds, a learner (a member that has the log but no vote) takes over
        /// its vote. This needs a learner that has caught up.
        replace_after_ms: u64 = "1800000" in 1000 ..= 9223372036854775807;
        /// Milliseconds after which a move of a replica, or the removal of a member, is stopped if it makes no progress.
        job_timeout_ms: u64 = "300000" in 1000 ..= 31536000000;
        /// Bytes of log kept for members that are behind. A member that is further behind pulls a snapshot.
        log_keep_bytes: ByteSize = "1GiB" in 1048576 ..= 1099511627776;
        /// Maximum bytes per second at which this member sends snapshots and copies of views to others. It must exceed the rate
        /// of writes, or the receiver cannot catch up.
        snapshot_bytes_per_second_max: ByteSize = "512MiB" in 1048576 ..= 1099511627776;
    }

    /// Limits that apply to each listener.
    listen: ListenSettings for sql_process {
        /// Maximum connections from one remote address that have not signed in yet. In addition, such connections can use at
        /// most half of the connection limit of a listener.
        pending_per_address_max: u32 = "1000" in 1 ..= 1000000;
        /// Milliseconds in which a new connection must complete its TLS handshake.
        handshake_timeout_ms: u64 = "10000" in 100 ..= 600000;
    }

    /// Encryption. All files are in PEM format, and are reloaded when they change.
    tls: TlsSettings for sql_process {
        /// File with the certificate of this node, followed by any intermediate ones. Enables TLS for Kafka, HTTP and SQL.
        certificate: Option<PathBuf> = "";
        /// File with the private key of the certificate, without a passphrase.
        key: Option<PathBuf> = "";
        /// Whether ports with TLS refuse plain text. Disable it while clients and members are changing to TLS.
        required: bool = "true";
        /// File with the CAs whose client certificates identify users.
        client_ca: Option<PathBuf> = "";
        /// Whether clients without a certificate are refused.
        require_client_certificate: bool = "false";
        /// How the subject of a client certificate becomes a user name; Kafka's ssl.principal.mapping.rules. If empty, the
        /// common name is used.
        user_rules: Option<String> = "";
        /// File with the CAs of the members' certificates. Enables mutual TLS between members.
        cluster_ca: Option<PathBuf> = "";
        /// File with the certificate for connections between members. If empty, tls.certificate is used.
        cluster_certificate: Option<PathBuf> = "";
        /// File with the private key of tls.cluster_certificate.
        cluster_key: Option<PathBuf> = "";
    }

    /// The Kafka listener.
    kafka: KafkaSettings {
        /// Address on which Kafka clients are served; port 0 picks a free one.
        listen: Address = "127.0.0.1:9092";
        /// Address that Kafka clients are instructed to connect to. If empty, kafka.listen is used. If its host is 0.0.0.0, a
        /// single node names the address that the client connected to, and a cluster names the host of cluster.advertised.
        advertised: Option<Address> = "";
        /// Further listeners for clients on other networks, each with its own advertised address; see docs/reference/kafka.md.
        extra_listeners: Vec<ExtraListener> = "";
        /// Whether a missing topic is created when a client requests it and allows automatic creation.
        auto_create_topics: bool = "true";
        /// Number of partitions of a new topic if the client does not specify one.
        default_partitions: u32 = "1" in 1 ..= 10000;
        /// Maximum concurrent connections; additional ones are closed immediately.
        connections_max: u32 = "10000" in 1 ..= 1000000;
        /// Maximum request size; a larger request closes its connection.
        request_bytes_max: ByteSize = "100MiB" in 1024 ..= 536870912;
        /// Maximum bytes of unanswered requests per connection; at this limit the socket is not read.
        in_flight_bytes_max: ByteSize = "16MiB" in 1024 ..= 1073741824;
        /// Milliseconds without a request after which a connection is closed.
        idle_timeout_ms: u64 = "600000" in 1000 ..= 2147483647;
    }

    /// The HTTP listener: the event store, health, readiness and metrics.
    http: HttpSettings {
        /// Address on which HTTP is served; port 0 picks a free one.
        listen: Address = "127.0.0.1:2113";
        /// HTTP address of this node that other members give to clients. If empty, http.listen is used. If its host is 0.0.0.0,
        /// the host of kafka.advertised or else of cluster.advertised replaces it.
        advertised: Option<Address> = "";
        /// To keep web pages from using the node, it refuses anonymous requests without TLS whose Host header is an unknown
        /// public domain name. List further names of this node here, separated by commas, or * for any name.
        allowed_hosts: Option<String> = "";
        /// Origins of the web applications that may call this port from a browser, separated by commas, such as
        /// `https://shop.example.com`. See docs/guides/web-application.md.
        allowed_origins: Option<String> = "";
        /// Address of a second listener, which serves only end users with a JWT, and only the routes that web pages need.
        end_user_listen: Option<Address> = "";
        /// Maximum open requests of one client address on that listener. Each open page has one.
        end_user_requests_per_address_max: u32 = "1000" in 1 ..= 1000000;
        /// Addresses or networks of reverse proxies, separated by commas, such as `10.0.0.0/24`. For their requests, the
        /// header X-Forwarded-For gives the client's address for limits, access rules and the audit topic.
        trusted_proxies: Option<String> = "";
        /// Maximum concurrent connections. Further connections are closed.
        connections_max: u32 = "20000" in 1 ..= 1000000;
        /// Maximum connections of one user, unless its role has a limit. See docs/reference/sql/limits.md.
        connections_per_user_max: u32 = "5000" in 1 ..= 1000000;
    }

    /// The SQL listener: PostgreSQL's wire protocol.
    sql: SqlSettings for sql_process {
        /// Address on which SQL clients are served; port 0 picks a free one.
        listen: Address = "127.0.0.1:5433";
        /// SQL address of this node that other members give to clients. If empty, sql.listen is used. If its host is 0.0.0.0,
        /// the host of kafka.advertised or else of cluster.advertised replaces it.
        advertised: Option<Address> = "";
        /// Maximum concurrent connections. Further connections receive an error and are closed.
        connections_max: u32 = "1000" in 1 ..= 100000;
        /// How many of sql.connections_max only administrators may use.
        reserved_connections: u32 = "3" in 0 ..= 100000;
        /// Keeps one user from taking all connections, all of sql.memory_bytes_max, or all disk space and open files for views.
        /// Of the amount that other users are not using, one user may take this percentage. It does not apply to
        /// administrators or a node without users.
        user_share_percent: u32 = "75" in 1 ..= 100;
        /// Maximum running statements and open cursors of one user, unless its role has a limit. See docs/reference/sql/limits.md.
        statements_per_user_max: u32 = "100" in 1 ..= 100000;
        /// Maximum subscriptions of one user, also over HTTP, unless its role has a limit. See docs/reference/sql/limits.md.
        subscriptions_per_user_max: u32 = "500" in 1 ..= 100000;
        /// Maximum size of the temporary tables of one user on one member, unless its role has a limit. See docs/reference/sql/limits.md.
        temporary_bytes_per_user_max: ByteSize = "1GiB" in 0 ..= 1099511627776;
        /// A statement that takes at least this many milliseconds is logged, without its constants. If empty, no statement is
        /// logged. See docs/guides/slow.md.
        log_min_duration_statement_ms: Option<u32> = "1000" in 0 ..= 86400000;
        /// A thread may continue to compute after its statement was cancelled or its view was dropped. If it uses this many
        /// further milliseconds of processor time, the SQL process is restarted, which closes all SQL connections.
        cancelled_cpu_ms_max: u64 = "30000" in 100 ..= 86400000;
        /// Maximum message size; a larger message closes its connection.
        message_bytes_max: ByteSize = "16MiB" in 1024 ..= 1073741824;
        /// Milliseconds without a statement after which a connection is closed.
        idle_timeout_ms: u64 = "86400000" in 1000 ..= 2147483647;
        /// Memory that all queries together may use for sorting, grouping and joining. A statement also fails if its total
        /// memory exceeds about twice this amount. A value above an eighth of sql.process_memory_bytes_max is reduced to that.
        memory_bytes_max: ByteSize = "1GiB" in 16777216 ..= 1099511627776;
        /// SQL sessions and views run in a separate process. If it uses more memory than this, it is restarted. If empty, the
        /// limit is half of the memory of the machine or container.
        process_memory_bytes_max: Option<ByteSize> = "";
        /// If one operation needs more memory than is left, the rest comes from temporary files of up to this size, so that its
        /// statement can fail alone. Beyond that, the SQL process is restarted.
        overflow_bytes_max: ByteSize = "12GiB" in 0 ..= 1099511627776;
        /// Memory for all materialized views and tables with keys, of which a quarter caches their files. When they need more,
        /// the largest remove data from memory that is also on disk. A value above a quarter of sql.process_memory_bytes_max is
        /// reduced to that.
        view_memory_bytes_max: ByteSize = "512MiB" in 1048576 ..= 1099511627776;
        /// A materialized view normally processes each change as a separate step. If the waiting changes would take longer
        /// than this many milliseconds, it processes them together, and omits the results in between.
        view_behind_ms_max: u64 = "500" in 1 ..= 86400000;
        /// For tests. If more than this number of changes wait for a table or a materialized view, it processes them together,
        /// however fast its steps are.
        view_steps_behind_max: u32 = "1000" in 1 ..= 100000;
        /// For tests. Milliseconds between checkpoints of a changed materialized view; roughly the work repeated at startup.
        view_checkpoint_interval_ms: u64 = "10000" in 10 ..= 86400000;
        /// When a view or a sink is behind, the table or view that it reads keeps the unread changes on disk, up to this size.
        /// If there are more, the reader must load its whole input again.
        held_changes_bytes_max: ByteSize = "1GiB" in 0 ..= 1099511627776;
        /// Disk space for the column cache, which speeds up scans; 0 turns it off. See docs/reference/sql/column-cache.md.
        column_cache_bytes_max: ByteSize = "10GiB" in 0 ..= 1125899906842624;
        /// Memory for the columns of that cache that queries read often. A value above an eighth of
        /// sql.process_memory_bytes_max is reduced to that.
        column_memory_bytes_max: ByteSize = "1GiB" in 0 ..= 1099511627776;
        /// For tests. If not 0, chunks of the column cache have this many rows, and a query writes them before it runs.
        column_cache_test_rows: u32 = "0" in 0 ..= 1000000;
        /// Maximum concurrent subscriptions over HTTP.
        subscribers_max: u32 = "20000" in 1 ..= 1000000;
    }

    /// The endpoint for AI agents (Model Context Protocol); see docs/guides/agents.md.
    mcp: McpSettings {
        /// Whether agents get the tools that write. The rights of their user still apply.
        allow_writes: bool = "false";
        /// Maximum rows in the result of a tool.
        rows_max: u32 = "1000" in 1 ..= 1000;
        /// Size of the result of a tool, as JSON, above which its last rows are omitted.
        result_bytes_max: ByteSize = "64KiB" in 1024 ..= 4194304;
        /// Milliseconds after which a call of a tool is cancelled.
        timeout_ms: u64 = "30000" in 100 ..= 3600000;
    }

    /// Memory use; see docs/guides/operations.md.
    memory: MemorySettings for sql_process {
        /// Memory for all caches together: recent records, events, and blocks of indexes.
        cache_bytes_max: ByteSize = "240MiB" in 16777216 ..= 1099511627776;
    }

    /// A shard: one totally ordered log and the state derived from it.
    shard: ShardSettings {
        /// Maximum bytes of writes per shard that were received but are not applied yet. At this limit, the server stops
        /// reading from clients until there is room.
        in_flight_bytes_max: ByteSize = "64MiB" in 1048576 ..= 8589934592;
    }

    /// The write-ahead log of a shard.
    wal: WalSettings {
        /// When a write is acknowledged: "always", after fsync; "os", once the operating system has it, so a power
        /// failure may lose the latest writes.
        sync: WalSync = "always", for sql_process;
        /// For tests. Size to which a file of the log is preallocated.
        segment_bytes: ByteSize = "64MiB" in 1048576 ..= 1073741824;
        /// To keep the write-ahead log on another device, name an existing directory there. The next start moves the log to it.
        /// If empty, the log stays where it is.
        dir: Option<PathBuf> = "", for sql_process;
    }

    /// Checkpoints make the derived state durable, so that older log entries can be removed.
    checkpoint: CheckpointSettings {
        /// A checkpoint starts when the write-ahead log has grown by this size, so a restart replays about this much. A value
        /// above a fifth of memory.cache_bytes_max is reduced to that.
        wal_bytes: ByteSize = "48MiB" in 1048576 ..= 68719476736;
        /// Milliseconds after which a checkpoint is taken if anything was written.
        interval_ms: u64 = "60000" in 100 ..= 86400000;
    }

    /// Object storage for closed segments, restore points and the log.
    tier: TierSettings {
        /// An existing bucket for old records, with an optional prefix; the same on all members. If empty, none is used.
        url: Option<BucketUrl> = "";
        /// Whether a server that was restored with --copy may write to tier.url. One start with this setting allows it
        /// permanently.
        use_in_copy: bool = "false";
        /// URL of a server other than that of Amazon, Google or Azure.
        endpoint: Option<Endpoint> = "";
        /// Region of the bucket. If empty, AWS_REGION or us-east-1 is used.
        region: Option<SigningText> = "";
        /// Access key for S3. If empty, credentials come from AWS_ACCESS_KEY_ID and related variables, or from the role of the
        /// machine.
        access_key_id: Option<SigningText> = "";
        /// The secret that belongs to tier.access_key_id.
        secret_access_key: Option<SigningText> = "";
        /// Server-side encryption of new objects. If empty, the default of the bucket applies.
        encryption: Option<Encryption> = "";
        /// Id or ARN of the key for aws:kms and aws:kms:dsse. If empty, the default key of the account is used.
        kms_key_id: Option<SigningText> = "";
        /// For gs://, the JSON key of a service account. If empty, GOOGLE_ variables or the account of the machine are used.
        google_credentials_file: Option<PathBuf> = "";
        /// For az://, the storage account. If empty, AZURE_STORAGE_ACCOUNT_NAME is used.
        azure_account: Option<SigningText> = "";
        /// The key of tier.azure_account. If empty, AZURE_ variables or the identity of the machine are used.
        azure_account_key: Option<SigningText> = "";
        /// Local disk space for closed segments, which are the files of records that no longer grow. When they need more, the
        /// oldest are kept only in the bucket.
        local_bytes_max: ByteSize = "10GiB" in 0 ..= 1125899906842624;
        /// Disk space for data that was read from the bucket.
        cache_bytes_max: ByteSize = "1GiB" in 67108864 ..= 1099511627776;
        /// Milliseconds between uploads. If all disks are lost, a restore from the bucket can miss the writes of about this
        /// time.
        interval_ms: u64 = "10000" in 50 ..= 3600000;
        /// Milliseconds between restore points, which are the copies of the state from which a restore begins. Unneeded objects
        /// are deleted at the same interval.
        restore_point_interval_ms: u64 = "3600000" in 100 ..= 604800000;
        /// How many milliseconds into the past a restore can go. Deleted data stays in the bucket for this time.
        restore_window_ms: u64 = "86400000" in 0 ..= 3153600000000;
        /// A restore point uploads only patches for the earlier rows of tables and views. After this many milliseconds, it
        /// uploads the patched rows again, so that deleted rows can leave the bucket.
        patch_age_ms_max: u64 = "604800000" in 0 ..= 3153600000000;
        /// Set it after you have turned off soft delete for a bucket of Google Cloud Storage. Until then, an erasure
        /// reports that the bucket can keep the deleted objects.
        soft_delete_is_off: bool = "false";
    }

    /// The background verification of all files.
    scrub: ScrubSettings for sql_process {
        /// Milliseconds between the starts of two passes. The first begins at most a minute after the server.
        interval_ms: u64 = "86400000" in 100 ..= 31536000000;
        /// Maximum bytes per second that a pass reads. The state of views is read separately, at the same rate.
        bytes_per_second_max: ByteSize = "8MiB" in 65536 ..= 1099511627776;
    }

    /// Measuring how far readers are behind.
    distance: DistanceSettings {
        /// For tests. Milliseconds between samples. Rates are averages over 12 samples.
        interval_ms: u64 = "5000" in 100 ..= 3600000;
        /// Milliseconds without progress after which a reader or a transaction counts as stuck.
        stall_ms: u64 = "300000" in 100 ..= 604800000;
        /// Daybook predicts when a slow reader will lose records that it has not read. A prediction gives the reader the status
        /// `at_risk` only if the loss is at most this many milliseconds away.
        warning_ms: u64 = "86400000" in 1000 ..= 31536000000;
    }

    /// Retention and compaction of topics.
    cleaner: CleanerSettings {
        /// For tests. Milliseconds between retention checks, and before the first check.
        retention_interval_ms: u64 = "300000" in 100 ..= 86400000;
        /// For tests. Milliseconds until the next compaction check if no partition needed compaction.
        compaction_interval_ms: u64 = "15000" in 10 ..= 86400000;
        /// Maximum bytes per second that compaction reads and writes.
        bytes_per_second_max: ByteSize = "64MiB" in 65536 ..= 1099511627776;
        /// Memory for the keys of one compaction pass; more keys need several passes.
        key_map_bytes_max: ByteSize = "128MiB" in 1048576 ..= 68719476736;
    }

    /// Consumer groups.
    group: GroupSettings {
        /// Milliseconds that the first rebalance of an empty group waits for more members.
        initial_rebalance_delay_ms: u32 = "3000" in 0 ..= 600000;
        /// Shortest session timeout a member may ask for.
        session_timeout_min_ms: u32 = "6000" in 1 ..= 2147483647;
        /// Longest session timeout a member may ask for.
        session_timeout_max_ms: u32 = "1800000" in 1 ..= 2147483647;
        /// Maximum members of a classic group; Kafka's group.max.size.
        size_max: u32 = "2147483647" in 1 ..= 2147483647;
        /// Minutes for which offsets are kept after their last commit and after their group becomes empty; Kafka's
        /// offsets.retention.minutes.
        offsets_retention_minutes: u32 = "10080" in 1 ..= 2147483647;
        /// Milliseconds between checks for expired offsets and unused groups; Kafka's offsets.retention.check.interval.ms.
        offsets_retention_check_interval_ms: u32 = "600000" in 100 ..= 2147483647;
        /// Milliseconds without a heartbeat after which a member of a consumer group (KIP-848) is removed; Kafka's
        /// group.consumer.session.timeout.ms.
        consumer_session_timeout_ms: u32 = "45000" in 1000 ..= 2147483647;
        /// Milliseconds between heartbeats in a stable consumer group; Kafka's group.consumer.heartbeat.interval.ms.
        consumer_heartbeat_interval_ms: u32 = "5000" in 100 ..= 2147483647;
        /// Milliseconds between heartbeats during a rebalance; partitions are reassigned through heartbeats.
        consumer_rebalance_heartbeat_interval_ms: u32 = "500" in 50 ..= 2147483647;
        /// Minimum milliseconds between assignments of a consumer group, so that many joins cause one assignment;
        /// Kafka's group.consumer.assignment.interval.ms.
        consumer_assignment_interval_ms: u32 = "1000" in 0 ..= 15000;
        /// Maximum members of a consumer group; Kafka's group.consumer.max.size.
        consumer_size_max: u32 = "2147483647" in 1 ..= 2147483647;
        /// Whether groups with members may change from the classic protocol to the new one ("upgrade"), back ("downgrade"), both ("bidirectional") or neither ("disabled"); Kafka's group.consumer.migration.policy.
        consumer_migration_policy: GroupMigration = "bidirectional";
        /// Default milliseconds that a member of a share group may hold a record before it is delivered again; Kafka's
        /// group.share.record.lock.duration.ms.
        share_record_lock_duration_ms: u64 = "30000" in 1000 ..= 3600000;
        /// Minimum lock duration that a share group may set; Kafka's group.share.min.record.lock.duration.ms.
        share_record_lock_duration_min_ms: u64 = "15000" in 1000 ..= 30000;
        /// Maximum lock duration that a share group may set; Kafka's group.share.max.record.lock.duration.ms.
        share_record_lock_duration_max_ms: u64 = "60000" in 30000 ..= 3600000;
        /// Default maximum delivery attempts per record in a share group; Kafka's group.share.delivery.count.limit.
        share_delivery_count_limit: u32 = "5" in 2 ..= 10;
        /// Maximum members of a share group; Kafka's group.share.max.size.
        share_size_max: u32 = "200" in 1 ..= 1000;
    }

    /// Transactions.
    transaction: TransactionSettings {
        /// Longest time in milliseconds that a producer may ask to keep a transaction open.
        timeout_max_ms: u32 = "900000" in 1 ..= 2147483647;
        /// Milliseconds after which an unused transactional id expires.
        id_expiration_ms: u64 = "604800000" in 1 ..= 9223372036854775807;
    }

    /// Signing in and auditing; see docs/reference/security.md.
    security: SecuritySettings {
        /// Whether clients that do not sign in are served on every address. Without users they may do everything; with users
        /// they may do what the rules allow the user ANONYMOUS.
        allow_anonymous: bool = "false";
        /// Name of the administrator who is created at the start if a password is set and no administrator exists.
        admin_user: String = "admin";
        /// Password of that first administrator. Has no effect once an administrator exists.
        admin_password: Option<Password> = "";
        /// File that contains that password, instead of security.admin_password.
        admin_password_file: Option<PathBuf> = "";
        /// Names, separated by semicolons, that are administrators on this node, however they sign in; Kafka's super.users.
        administrators: Option<String> = "";
        /// Whether denied requests and administrative changes are recorded in the topic _audit, once there are users.
        audit: bool = "true";
        /// Whether the topic _audit also records accepted sign-ins.
        audit_sign_ins: bool = "false";
        /// Whether the topic _audit also records the text of every SQL statement, including the values in it.
        audit_statements: bool = "false";
        /// Wrong passwords per minute for one user from one address. For all users together, an address gets ten times as many.
        sign_in_failures_max: u32 = "30" in 1 ..= 1000000;
        /// Milliseconds after which a Kafka client must sign in again; 0 for no limit. Kafka's connections.max.reauth.ms.
        session_max_ms: u64 = "0" in 0 ..= 31536000000;
        /// File or URL with the public keys (JWKS) that verify JSON Web Tokens. Further issuers each have a section
        /// `[issuer.NAME]`; see docs/reference/security/tokens.md.
        jwks: Option<String> = "";
        /// Required value of the claim iss.
        jwt_issuer: Option<String> = "";
        /// Value that the claim aud must contain.
        jwt_audience: Option<String> = "";
        /// Value that the claim scope or scp must contain, if any.
        jwt_scope: Option<String> = "";
        /// Claim that contains the user name.
        jwt_user_claim: String = "sub";
        /// Claim that lists the groups of the user, such as groups or realm_access.roles. For each group, the user gets the
        /// rights of the role with the same name. If empty, groups are ignored.
        jwt_groups_claim: Option<String> = "";
        /// Roles that those groups can give, separated by commas. A name that ends with * is a prefix. Required with
        /// security.jwt_groups_claim.
        jwt_roles: Option<String> = "";
        /// Whether a token signs in as the user that it names, even an administrator. If not, its holder is an end user.
        jwt_stored_users: bool = "false";
    }

    /// Signing in to the console by OpenID Connect; see docs/reference/security/single-sign-on.md.
    oidc: OidcSettings {
        /// URL of the provider, exactly as in the claim iss. If empty, the console does not offer single sign-on.
        issuer: Option<String> = "";
        /// Id with which Daybook is registered at the provider.
        client_id: Option<String> = "";
        /// Secret of that registration. Empty for a public client.
        client_secret: Option<Password> = "";
        /// Addresses at which people open the console, separated by commas. Register them as redirect URIs at the provider.
        console_urls: Option<String> = "";
        /// Scopes that are requested in addition to openid, separated by commas.
        scopes: Option<String> = "profile,email";
        /// Claim that identifies a person. People must not be able to choose its value.
        user_claim: String = "sub";
        /// Claim that lists the groups of a person, such as groups or realm_access.roles.
        groups_claim: String = "groups";
        /// Roles that groups of the same name give, separated by commas. A name that ends with * is a prefix.
        roles: Option<String> = "";
        /// Whether a person signs in as the stored user that oidc.user_claim names, even an administrator.
        stored_users: bool = "false";
        /// Milliseconds after which a person must sign in again.
        session_ms: u32 = "28800000" in 1000 ..= 43200000;
    }

    /// Where sources and sinks may read secrets, and how stored secrets are encrypted.
    secrets: SecretSettings for sql_process {
        /// Directory of the files that options such as password_file can name. Empty: no file is allowed.
        directory: Option<PathBuf> = "";
        /// Environment variables that options such as password_env can name, separated by commas. A name that ends
        /// with * is a prefix.
        environment: Option<String> = "";
        /// File with the key that encrypts the secrets in definitions, as `openssl rand -base64 32` prints it. Keys on
        /// further lines only decrypt. Empty: the server creates secrets.key in its data directory.
        key_file: Option<PathBuf> = "";
    }

    /// All sinks.
    sinks: SinkSettings for sql_process {
        /// Directory of the local files of sinks, of COPY TO, and of functions such as read_parquet. Empty: no file is allowed.
        directory: Option<PathBuf> = "";
        /// Whether a sink without credentials uses this server's identity at AWS, Google Cloud or Azure. It also lets a source
        /// sign in to Amazon RDS in that way. Every user who may create a sink can then write to the buckets and databases of
        /// that identity.
        use_aws_role: bool = "false";
        /// Whether users other than administrators need a connection (CREATE CONNECTION) for a sink into another system.
        /// If not, every user who may create a sink can make the server send requests to any address.
        require_connection: bool = "true";
    }

    /// Diagnostic logging to standard error.
    log: LogSettings for sql_process {
        /// Log filter: a level, or a list of target=level.
        level: LogFilter = "info";
    }
}
