//! The settings of the SQL engine that an operator chooses for a node, such as its limits on memory, and their
//! defaults. The settings that a client changes with `SET` are in `settings.rs`.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use daybook_connector_statements::options::SecretKeys;
use daybook_connector_statements::sink::{ConnectionKind, PositionOption};
use daybook_connector_statements::source::SourceKind;
use daybook_files::FileOptions;

/// The text that a client sends at once. Planning needs far more memory than that.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// The configuration of the engine.
#[derive(Clone, Debug)]
pub struct SqlOptions {
    /// Memory that all queries together may use for sorting, grouping and joining.
    pub memory_bytes_max: usize,
    /// A user who is not an administrator may use this share of the memory that other users leave.
    pub user_share_percent: usize,
    /// The maximum size of the query text in one message.
    pub statement_bytes_max: usize,
    /// How long a statement waits to see the write that its *token* names (read-your-writes) before it fails, unless
    /// the session says otherwise.
    pub wait_max: Duration,
    /// A statement that takes at least this long is logged. With `None`, no statement is.
    pub log_min_duration: Option<Duration>,
    /// Threads that one query may use.
    pub query_threads: usize,
    /// The running statements and open cursors of one user who is not an administrator, unless a role has a limit.
    pub statements_per_user_max: usize,
    /// The subscriptions of such a user. They do not count as statements.
    pub subscriptions_per_user_max: usize,
    /// The records in the temporary tables of such a user.
    pub temporary_bytes_per_user_max: usize,
    /// Where large transactions keep their records until they commit, and large queries their rows.
    pub temporary_directory: std::path::PathBuf,
    /// What `daybook.disk_usage` measures.
    pub data_directory: Option<std::path::PathBuf>,
    /// What `CREATE SOURCE … FROM` can name.
    pub source_kinds: Vec<SourceKind>,
    /// What `CREATE CONNECTION … TO` can name. A system can have one entry for sinks and one for sources.
    pub connection_kinds: Vec<ConnectionKind>,
    /// For the name of a kind of sink, the option that says where it stores its position.
    pub sink_position_option: fn(&str) -> Option<PositionOption>,
    /// For the name of a kind of sink, the options that decide only how its target is written.
    pub sink_tuning_options: fn(&str) -> &'static [&'static str],
    /// Whether only administrators may give the address of a sink.
    pub sinks_require_connection: bool,
    pub files: FileOptions,
    /// The users whose statements have ended an earlier SQL process (the child process that runs this engine), by the
    /// hashes of their names. Until the given time, those that are end users (the customers of an application, who sign
    /// in with a JWT) cannot send statements.
    pub suspended_users: BTreeMap<u64, SystemTime>,
}

impl SqlOptions {
    pub(crate) fn secret_keys(&self) -> &SecretKeys {
        &self.files.policy.keys
    }
}

impl Default for SqlOptions {
    fn default() -> Self {
        Self {
            memory_bytes_max: 1 << 30,
            user_share_percent: 75,
            statement_bytes_max: TEXT_BYTES_MAX,
            wait_max: Duration::from_secs(10),
            log_min_duration: Some(Duration::from_secs(1)),
            query_threads: std::thread::available_parallelism().map_or(1, usize::from).min(8),
            statements_per_user_max: 100,
            subscriptions_per_user_max: 500,
            temporary_bytes_per_user_max: 1 << 30,
            temporary_directory: std::env::temp_dir(),
            data_directory: None,
            source_kinds: Vec::new(),
            connection_kinds: Vec::new(),
            sink_position_option: |_| None,
            sink_tuning_options: |_| &[],
            sinks_require_connection: true,
            files: FileOptions::default(),
            suspended_users: BTreeMap::new(),
        }
    }
}
