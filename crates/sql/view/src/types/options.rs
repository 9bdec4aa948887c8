//! The limits and intervals with which all tables and views of a node are maintained. The node fills them from its
//! settings, and passes them to `Views::start`. `OtherMembers` is how the node lets a view fetch the state of another
//! member.
//!
//! A *step* is one atomic update of a table or view. Its *history* is the recent changes that it keeps for `AS OF` and
//! for subscriptions. A *member* is a server of the cluster.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_kv::BlockCache;
use daybook_table::column_cache::ColumnCache;
use daybook_types::NodeId;
use daybook_world::{Clock, RealClock};
use tokio::sync::mpsc;

use crate::types::retain_option::Retain;

/// Limits that apply to each view.
#[derive(Clone, Debug)]
pub struct ViewOptions {
    /// The memory for the state, the history and the buffers of all stored relations together.
    pub memory_bytes_max: usize,
    /// Caches the stored state of all views.
    pub block_cache: BlockCache,
    /// Has the chunks of all relations. The default is off.
    pub column_cache: ColumnCache,
    /// A view's state is made durable this often if it changed.
    pub checkpoint_interval: Duration,
    /// The size of uncommitted state that triggers an immediate checkpoint.
    pub dirty_bytes_max: usize,
    /// The size of uncommitted state that triggers a checkpoint of a view that is readable. It must be small, because
    /// the view pauses during a checkpoint.
    pub live_dirty_bytes_max: usize,
    /// The maximum backlog, in LSNs with changes, that is processed one LSN per step. Beyond it, the view skips to the
    /// latest position.
    pub steps_behind_max: usize,
    /// A view also skips if single steps through its backlog would take longer than this.
    pub time_behind_max: Option<Duration>,
    /// Records read per chunk before the operators run.
    pub chunk_records: usize,
    /// The default history limits for views that do not set `retain`.
    pub retain: Retain,
    /// The default history limits for tables. A query of an earlier position replays the topic instead.
    pub table_retain: Retain,
    /// The changes that the views and sinks of one relation can hold on disk, beyond its history.
    pub held_bytes_max: usize,
    /// What the views of one user may take of the disk space and the open files that all others leave.
    pub user_share_percent: u64,
    /// The latest rejected records that are kept for each view.
    pub rejected_max: usize,
    /// The pause before retrying a temporary failure. It is ten times longer if an operator must act.
    pub retry_pause: Duration,
    /// How often the leader advances the watermarks of tables.
    pub watermark_interval: Duration,
    pub clock: Arc<dyn Clock>,
    /// Reaches the other members. Without it, a view neither compares its state with theirs nor copies one.
    pub other_members: Option<Arc<dyn OtherMembers>>,
    /// If false, all materialized views are suspended: they keep their state and can be dropped, but are not even planned.
    pub runs_views: bool,
    /// The ids of the views that are suspended because they ended the process, each with how it ended.
    pub suspended: BTreeMap<u64, String>,
    /// Says for the name of a kind of sink, such as `kafka`, whether its target can still have a row after the sink has
    /// updated or deleted it. The report of an erasure needs that. Each kind declares it in the connector layer.
    pub sink_keeps_earlier_rows: fn(&str) -> bool,
}

impl Default for ViewOptions {
    fn default() -> Self {
        Self {
            memory_bytes_max: 512 * 1024 * 1024,
            block_cache: BlockCache::default(),
            column_cache: ColumnCache::default(),
            checkpoint_interval: Duration::from_secs(10),
            dirty_bytes_max: 32 * 1024 * 1024,
            live_dirty_bytes_max: 1024 * 1024,
            steps_behind_max: 1000,
            time_behind_max: None,
            chunk_records: 16 * 1024,
            retain: Retain::default(),
            table_retain: Retain { bytes: 16 * 1024 * 1024, ..Retain::default() },
            held_bytes_max: 1024 * 1024 * 1024,
            user_share_percent: 75,
            rejected_max: 1000,
            retry_pause: Duration::from_secs(1),
            watermark_interval: Duration::from_secs(1),
            clock: Arc::new(RealClock),
            other_members: None,
            runs_views: true,
            suspended: BTreeMap::new(),
            sink_keeps_earlier_rows: |_| false,
        }
    }
}

/// Reaches the views of the other members.
pub trait OtherMembers: Debug + Send + Sync {
    /// Starts to fetch [`crate::Views::dump`] of one view. An empty page ends it, once this member has applied all that
    /// the dump reflects. Dropping the receiver cancels the transfer.
    fn fetch(&self, node: NodeId, name: String) -> mpsc::Receiver<Result<Bytes, String>>;
}
