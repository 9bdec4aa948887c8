//! The interface between the runtime of sinks and the *targets*, the systems to which sinks write.
//!
//! A kind of target declares a [`TargetKind`], and implements [`Target`] for one table or [`TargetGroup`] for several.
//! The runtime first *claims* the target, which then refuses older writers. It writes batches, and commits each group
//! of them with the *position* of the sink. A *load* sends all rows, and removes those that the input does not have:
//!
//! ```text
//! connect → claim → ( write* → commit )*
//!                   ( [scan*] → begin_load → ( write | commit )* → [remove*] → end_load → commit )
//! ```
//!
//! After any error the runtime drops the target and connects again, so a target repeats a request only while its system is busy. It also connects again
//! when columns or options change. It can drop a target in the middle of a call.
//!
//! - What a target receives and returns: `batch`, `refusals`, `position`, `error`
//! - Its options: `options`, `tls`; whether a member has a route to it: `reach_servers`
//! - Which sink and which cluster may write to it: `ownership`
//! - Sinks with several tables: `group`, `separate`
//! - The targets that a connection allows: `target_names`
//! - Renamed and replaced columns: `column_ids`
//! - Rows as text: `row_text`

pub mod row_text;
pub mod target_names;

mod batch;
mod column_ids;
mod error;
mod group;
mod options;
mod ownership;
mod position;
mod reach_servers;
mod refusals;
mod separate;
mod tls;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use bytes::Bytes;
use daybook_types::NodeId;
use daybook_value::JsonShape;
use futures::future::BoxFuture;
use uuid::Uuid;

pub use batch::{Origin, RefusedRow, SinkBatch, last_group_start, record_schema};
pub use column_ids::{ColumnIds, ColumnRename};
pub use daybook_connector_statements::options::{TLS_OPTIONS, is_loopback};
pub use daybook_connector_statements::sink::{
    ColumnDescription, PositionOption, SinkTableName, TAKE_OVER_OPTION, TableCounters, TableDescription,
};
pub use daybook_net::http::{exchange, with_causes};
pub use error::TargetError;
pub use group::{Delivery, RefusedRows, TargetGroup};
pub use options::TargetOptions;
pub use ownership::{SinkCluster, check_owner, sink_of_cluster};
pub use position::{Epoch, ParkedAppend, ParkedAppends, SinkPosition, WriteVersion};
pub use reach_servers::{ServerOption, reach_servers};
pub use refusals::BatchRefusals;
pub use separate::SeparateTargets;

/// The default of [`Target::load_commit_interval`].
pub const LOAD_COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// A connection that is being made.
pub type Connecting = BoxFuture<'static, Result<Box<dyn TargetGroup>, TargetError>>;

/// A check of the credentials that is running.
pub type SigningIn = BoxFuture<'static, Result<(), TargetError>>;

/// A kind of target, as in `INTO POSTGRES (…)`.
#[derive(Clone, Copy, Debug)]
pub struct TargetKind {
    /// The name and its synonyms, in lower case.
    pub names: &'static [&'static str],
    /// Whether the target can still have a row after the sink has updated or deleted it, as a Kafka topic or a file does.
    /// An erasure cannot clean such a target, so its report asks the user to remove the data there.
    pub keeps_earlier_rows: bool,
    /// The options that a sink with a connection can give, besides [`TAKE_OVER_OPTION`]. One that decides what is written
    /// must be reflected in `targets`.
    pub options: &'static [&'static str],
    /// Those of `options` that decide only how the target is written. A change of any other option can direct a stored
    /// secret to another location, so `ALTER SINK` then needs that secret again.
    pub tuning_options: &'static [&'static str],
    /// The options that decide which server is used, and as which user.
    pub address_options: &'static [&'static str],
    /// Those of `address_options` that name a server. While the sink fails, each member checks that it can reach them.
    pub server_options: &'static [ServerOption],
    /// The options that say where the rows are. If one of them changes, the sink no longer updates the earlier location,
    /// and erasures report it. The log stores a hash of their values in this order, so the list must not change.
    pub location_options: &'static [&'static str],
    /// The option that says where the position is stored, if a user can choose that.
    pub position_option: Option<PositionOption>,
    /// The options that hold secrets. They are hidden by a word in their names (`crates/sql/connector_statements/src/options/hide_secrets.rs`).
    pub secret_options: &'static [&'static str],
    /// For a sink with several tables, changes the options of one table so that they name its own target. The runtime calls
    /// it before the functions below, and refuses two tables that then have equal `targets`.
    pub name_target: fn(&mut TargetOptions, sink: &str, &SinkTableName) -> Result<(), TargetError>,
    /// The names of all that the sink writes, which its connection must allow. A name that ends with `*` is a prefix.
    /// Fails if the system could understand a name as another target.
    pub targets: fn(&TargetSpec) -> Result<Vec<String>, TargetError>,
    /// The path of the target, if its rows and its position are in the file system of the member. Another member can have
    /// other files at that path, so such a target must check [`TargetSpec::claimed_elsewhere`].
    pub local_path: fn(&TargetSpec) -> Option<&str>,
    /// Connects, checks the rights and the types, and creates a missing table or column. `CREATE SINK` also calls this, so
    /// it must not change rows or disturb a running writer. It gets one spec for each table, and at least one.
    pub connect: fn(Vec<TargetSpec>) -> Connecting,
    /// Checks that the system accepts this member's credentials. Members without the lease call it while the sink fails.
    /// They can have outdated definitions, so it must not create or alter anything. It gets the spec of the first table.
    pub sign_in: fn(TargetSpec) -> SigningIn,
}

impl TargetKind {
    /// The options that belong to the connection, if the sink has one.
    pub fn connection_options(&self) -> Vec<&'static str> {
        [self.address_options, self.secret_options, TLS_OPTIONS].concat()
    }
}

/// What a sink writes to one table, and where.
#[derive(Clone, Debug)]
pub struct TargetSpec {
    /// Differs from that of an earlier sink with the same name.
    pub id: Uuid,
    pub name: String,
    /// Whether the sink has never claimed a target. No row there is its own, even if the target's owner has its name.
    pub is_new: bool,
    pub mode: SinkMode,
    pub schema: SchemaRef,
    /// For upserts, the columns that identify a row; without any, there is at most one row. For appends, the columns
    /// whose rows must stay in order, if any. They can contain NULL.
    pub key: Vec<usize>,
    /// Whether the input of upserts has no key. `key` then has all columns, and [`SinkBatch::counts`] says how many copies
    /// of a row the target must have.
    pub is_multiset: bool,
    pub table: TableDescription,
    /// What the query shows about the values of JSON columns, by their names.
    pub json_shapes: BTreeMap<String, JsonShape>,
    /// Whether the rows are the records of a topic, with the columns of [`record_schema`].
    pub is_records: bool,
    pub options: TargetOptions,
    /// Local files must stay below this directory. `None` forbids them.
    pub files_directory: Option<PathBuf>,
    /// For a local path that another member has claimed last: that member, and the epoch of its claim. If the path lacks
    /// this claim, the members do not share it, and the target must refuse to connect and to sign in.
    pub claimed_elsewhere: Option<(NodeId, Epoch)>,
    /// Whether S3 may be used with the server's own credentials.
    pub may_use_aws_role: bool,
    /// The names of the sinks of this cluster that are not paused.
    pub active_sinks: Vec<String>,
    pub cluster: SinkCluster,
    /// For caches of this table on this member, until the sink is dropped. The target creates it if needed.
    pub scratch_directory: PathBuf,
}

/// How rows change the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkMode {
    /// A row replaces or deletes the row with its key.
    Upsert,
    /// Every row is added.
    Append,
}

/// One connection of a sink to the target of one table.
#[async_trait]
pub trait Target: Send + Sync {
    /// Makes the target refuse the writers of all lower epochs, and then returns the last committed position. Fails with
    /// [`TargetError::Fenced`] if a higher epoch has claimed it. An epoch is repeated only if it has written nothing.
    ///
    /// Returns `None` if there is no position, or if the rows are known to be lost. The runtime then sends everything.
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError>;

    /// Writes all rows except those that it returns. They may become visible before the commit if writing them again is
    /// harmless. A later batch of the same commit can have the same keys.
    ///
    /// An append must not be written after a refused row with its key. [`BatchRefusals`] finds those.
    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError>;

    /// Makes the writes durable, and stores `position` with them or after them. There may be no writes.
    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError>;

    /// For upserts: the writes up to [`Self::end_load`] are the whole contents, and can be of any size. All earlier writes
    /// have a version below `version`. Parts of a load may become visible.
    ///
    /// Changes are sent in between, so keys repeat and are deleted. With [`Self::contents`], equal rows are left out.
    async fn begin_load(&mut self, _version: WriteVersion) -> Result<(), TargetError> {
        Ok(())
    }

    /// How often a running load should commit. After a fault, the load then continues at its last commit: the next connection
    /// gets the remaining rows and [`Self::end_load`], but no [`Self::begin_load`]. Asked after each batch.
    ///
    /// `None` if a commit would now hide rows that readers need. A load that compares its rows with the [`Self::contents`] of
    /// a target that was not empty commits only at its end.
    fn load_commit_interval(&self) -> Option<Duration> {
        Some(LOAD_COMMIT_INTERVAL)
    }

    /// Removes the rows that the load did not write. If the target has [`Self::contents`], the runtime has done that.
    ///
    /// `parked` has the keys whose current rows the target has refused, and can be empty. These keep their earlier
    /// rows.
    async fn end_load(&mut self, _version: WriteVersion, _parked: &SinkBatch) -> Result<(), TargetError> {
        Ok(())
    }

    /// Checks that an idle target still has its data. Called about once a second while there is nothing to write or
    /// commit. An error makes the runtime connect again, and so notice that the target has lost rows.
    async fn check_idle(&mut self) -> Result<(), TargetError> {
        Ok(())
    }

    /// For upserts: the indexes of the rows whose keys the target lacks. It is called directly after a commit, and must not
    /// read the whole table. `None` if the target cannot look up keys, or if its rows expire.
    async fn missing_rows(&mut self, _batch: &SinkBatch) -> Result<Option<Vec<usize>>, TargetError> {
        Ok(None)
    }

    /// For appends: the indexes, in ascending order, of the rows that [`Self::write`] would omit because the target has
    /// got them earlier. The runtime asks before it parks new rows behind a refused one, and does not park these.
    fn repeated_rows(&mut self, _batch: &SinkBatch) -> Result<Vec<usize>, TargetError> {
        Ok(Vec::new())
    }

    /// For appends: whether the target has no committed row at all. It is also called before each commit, so it must be
    /// cheap. False if that is not known now, or if the rows expire.
    async fn is_empty(&mut self) -> Result<bool, TargetError> {
        Ok(false)
    }

    /// Says why committed rows are missing, if a target that cannot look for rows has noticed that. It is a clause, such as
    /// "the file x was deleted". The target keeps it with its position until a commit follows this call, or a load begins.
    fn take_loss(&mut self) -> Option<String> {
        None
    }

    /// Returns the interface that reads the target's rows, for loads and verifications, or `None` if the rows cannot be
    /// read back.
    fn contents(&mut self) -> Option<&mut dyn Contents> {
        None
    }

    /// What the target stores about its columns, if it has renamed them like those of the input when it connected. With
    /// `None`, the runtime loads all rows again after a rename.
    fn column_ids(&self) -> Option<ColumnIds> {
        None
    }

    fn delivery(&self) -> Delivery {
        Delivery::default()
    }

    /// How long after its first write a commit is due. Asked after each write, so a full target can return zero.
    fn commit_interval(&self) -> Duration {
        Duration::ZERO
    }

    /// For a *changelog*, which writes the changes of a view to a topic: whether it must commit before it writes the
    /// changes of the next LSN, so that those are not divided between two commits.
    fn is_full(&self) -> bool {
        false
    }
}

/// Reads the rows of an upsert target, to verify them and to remove stale ones.
#[async_trait]
pub trait Contents: Send {
    /// The next rows in any order, or `None` at the end. `restart` begins a new scan. If an id occurs again, its last
    /// occurrence counts. All copies of a row in a multiset are one item, whose value includes their number. No other
    /// method is called during a scan.
    async fn scan(&mut self, restart: bool) -> Result<Option<Vec<StoredRow>>, TargetError>;

    /// For each row, what a scan would return after it was written. `None` if the target cannot represent the row.
    async fn expected(&mut self, batch: &SinkBatch) -> Result<Vec<Option<StoredRow>>, TargetError>;

    /// For each row, the id of the stored row that it would replace. Only its key is read. `None` if the target cannot
    /// represent the key, and optionally if the row does not exist.
    ///
    /// This finds the earlier version of a row that [`Self::expected`] cannot describe, or whose key has another spelling.
    async fn ids(&mut self, batch: &SinkBatch) -> Result<Vec<Option<Bytes>>, TargetError>;

    /// Deletes rows that a scan has returned. A commit follows.
    async fn remove(&mut self, ids: &[Bytes], version: WriteVersion) -> Result<(), TargetError>;

    /// Whether the target removes rows by itself after some time. A missing row is then not a difference.
    fn rows_expire(&self) -> bool {
        false
    }
}

/// A row in a notation that the target chooses. Equal rows have equal bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRow {
    /// Shown to the user as text.
    pub id: Bytes,
    /// `None` for a tombstone.
    pub value: Option<Bytes>,
}
