//! The interface through which the runtime writes all tables of one sink.
//!
//! A sink such as `FROM SOURCE shop` sends many tables. Readers of the target see whole transactions only if these
//! tables commit together, and foreign keys can require an order of writes. So the runtime talks to one
//! [`TargetGroup`].
//!
//! A system that can commit several tables together implements it. Any other system implements [`crate::sink::Target`] for one
//! table, and [`crate::sink::SeparateTargets`] combines those.
//!
//! A connection first *claims* the target with its *epoch*, a number that makes the target refuse older writers. Each
//! commit stores the *position* up to which the sink has read its input. A *load* sends all rows of a table.

use std::time::Duration;

use async_trait::async_trait;

use crate::sink::{
    ColumnIds, Contents, Epoch, RefusedRow, SinkBatch, SinkPosition, TableCounters, TargetError, WriteVersion,
};

/// One connection of a sink to the targets of all its tables.
///
/// `table` is an index into the specs with which the group was connected. A method without a description does for that
/// table what the same method of [`crate::sink::Target`] does.
#[async_trait]
pub trait TargetGroup: Send + Sync {
    /// Claims all tables, and returns the last committed position of each.
    async fn claim(&mut self, epoch: Epoch) -> Result<Vec<Option<SinkPosition>>, TargetError>;

    /// The tables that `table` refers to by a constraint that the target enforces. Unless they form a cycle, the runtime
    /// loads and writes them before `table`.
    fn referenced_tables(&self, _table: usize) -> Vec<usize> {
        Vec::new()
    }

    /// Accepts rows. It can return before they are written, so that the runtime reads the next batch meanwhile, and it can
    /// delay rows until [`Self::flush`]. Of several rows with one key, the last one must take effect.
    ///
    /// Returns the refusals that have become known since the last call. They can belong to earlier batches.
    async fn write(&mut self, table: usize, batch: &SinkBatch) -> Result<Vec<RefusedRows>, TargetError>;

    /// Completes all writes and removals, and returns the remaining refusals. For upserts, it is called only when the rows
    /// that were sent are those of one LSN. Further writes can follow before the commit.
    async fn flush(&mut self) -> Result<Vec<RefusedRows>, TargetError> {
        Ok(Vec::new())
    }

    /// Makes the flushed writes durable, and stores these positions. They include every table that was written.
    async fn commit(&mut self, positions: &[(usize, SinkPosition)]) -> Result<(), TargetError>;

    /// For upserts: the writes up to [`Self::end_load`] are the whole contents of the table.
    async fn begin_load(&mut self, table: usize, version: WriteVersion) -> Result<(), TargetError>;

    /// Removes the rows that the load did not write, except those of the `parked` keys, whose new rows were refused.
    async fn end_load(&mut self, table: usize, version: WriteVersion, parked: &SinkBatch) -> Result<(), TargetError>;

    /// The same as [`crate::sink::Target::load_commit_interval`]. A group also returns `None` while it delays rows that refer to
    /// rows that the load has not reached.
    fn load_commit_interval(&self, table: usize) -> Option<Duration>;

    async fn check_idle(&mut self) -> Result<(), TargetError>;

    /// For upserts: the indexes of the rows whose keys the target lacks. `None` if it cannot tell.
    async fn missing_rows(&mut self, table: usize, batch: &SinkBatch) -> Result<Option<Vec<usize>>, TargetError>;

    fn repeated_rows(&mut self, _table: usize, _batch: &SinkBatch) -> Result<Vec<usize>, TargetError> {
        Ok(Vec::new())
    }

    async fn is_empty(&mut self, table: usize) -> Result<bool, TargetError>;

    /// Says why committed rows are missing, if the target has noticed that.
    fn take_loss(&mut self, _table: usize) -> Option<String> {
        None
    }

    /// The interface that reads the rows back from the target, if it has one.
    fn contents(&mut self, table: usize) -> Option<&mut dyn Contents>;

    fn column_ids(&self, _table: usize) -> Option<ColumnIds> {
        None
    }

    /// Whether the target gives `table` the new name of its input, and asks for a load by itself if it cannot.
    fn renames_table(&self, _table: usize) -> bool {
        false
    }

    /// Whether the existing rows of `table` have followed the migrations of its input: each column has its present type,
    /// and each added column has its value for older rows. Otherwise a change of the columns needs a load.
    fn migrates_rows(&self, _table: usize) -> bool {
        false
    }

    /// Prepares the tables for the writes of an application, as `ALTER SINK … FINISH` requests. It is called on a connection
    /// without a claim. Returns notices for the user.
    async fn finish(&mut self, _counters: &TableCounters) -> Result<Vec<String>, TargetError> {
        Ok(Vec::new())
    }

    /// What the user who creates or alters the sink should know about its target.
    fn notices(&self) -> Vec<String> {
        Vec::new()
    }

    fn delivery(&self) -> Delivery {
        Delivery::default()
    }

    fn commit_interval(&self) -> Duration {
        Duration::ZERO
    }

    fn is_full(&self) -> bool {
        false
    }
}

/// Rows of one table that the target has not written.
#[derive(Clone, Debug)]
pub struct RefusedRows {
    pub table: usize,
    /// A batch that was written, or a [selection](SinkBatch::select) of its rows.
    pub batch: SinkBatch,
    pub rows: Vec<RefusedRow>,
}

/// How a target wants to receive rows. It does not change during a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// If false, the runtime ignores the result of a claim, and continues from the position in the log.
    pub stores_position: bool,
    /// The largest number of rows in a batch.
    pub batch_rows_max: usize,
    /// Whether the target gets the row of a key for each LSN at which it has changed, and not only the latest one.
    pub needs_every_change: bool,
    /// Whether it publishes the rows of a long load by itself, without a position, because its transactions have a time
    /// limit. The runtime must then commit the changes of the other tables at intervals, or a fault would repeat them.
    pub publishes_long_loads: bool,
    /// For a result that only grows: whether the position must follow new records of the input even if they add no rows.
    pub needs_recent_position: bool,
    /// For a result that only grows: a column whose adjacent rows with equal values belong in one commit. They are
    /// divided only if they fill a whole batch.
    pub group_column: Option<&'static str>,
    /// The columns that a parked row is shown without.
    pub secret_columns: &'static [&'static str],
}

impl Default for Delivery {
    fn default() -> Self {
        Self {
            stores_position: true,
            batch_rows_max: 16_384,
            needs_every_change: false,
            publishes_long_loads: false,
            needs_recent_position: false,
            group_column: None,
            secret_columns: &[],
        }
    }
}
