//! `State`: everything that readers see of an open table or view. It has the store, the rows with their indexes and
//! chunks, the recent changes (`window`) and the failing rows. The files in `state/` have these parts.
//!
//! The runner of the relation changes it under one write lock (`relation/states.rs`), so all parts that a reader sees
//! belong to the same LSN.
//!
//! A *step* is one atomic update of the relation. An *erasure* removes chosen records, usually those of one person, and
//! a table must not be read until it has applied it. The `codec` encodes the rows, and its address also tells whether
//! the store was opened again.

pub(crate) mod chunks;
pub(crate) mod contained_events;
mod event_counts;
pub(crate) mod failing_rows;
pub(crate) mod index;
pub(crate) mod result;
pub(crate) mod sink_batch_marks;
pub(crate) mod sink_outbox;
pub(crate) mod step;
pub(crate) mod table;
pub(crate) mod wide_ranges;

use std::sync::Arc;

use daybook_handle::ShardClient;
use daybook_kv::Tables;
use daybook_types::Lsn;

use crate::history::{HeldStore, Window};
use crate::state::chunks::RelationChunks;
use crate::state::failing_rows::FailingRows;
use crate::state::index::Indexes;
use crate::state::result::ResultRows;
use crate::state::sink_outbox::Outbox;
use crate::state::table::StoredTable;
use crate::state::wide_ranges::WideRanges;
use crate::store::row_codec::RowCodec;
use crate::types::run_error::RunError;

/// The result and its history, updated under the lock one whole step at a time.
pub(crate) struct State {
    pub tables: Tables,
    pub codec: Arc<RowCodec>,
    pub result: ResultRows,
    /// Takes all rows instead of `result` if the view belongs to a sink that appends.
    pub outbox: Option<Outbox>,
    pub indexes: Indexes,
    pub wide_ranges: WideRanges,
    /// The copy of the rows in the column cache.
    pub chunks: Arc<RelationChunks>,
    pub window: Window,
    /// The changes that have left the window, and that a view or a sink which is behind still needs.
    pub held: HeldStore,
    /// How much of one held step a subscription may combine in memory.
    pub combined_bytes_max: usize,
    pub failing: FailingRows,
    /// The LSN of the result. Only valid while `is_exact` is true.
    pub lsn: Lsn,
    /// Whether the result is as of one LSN, and not somewhere between two.
    pub is_exact: bool,
    /// The id of a view's sequence of changes. A table has its own: see [`Self::history`].
    pub view_history: u64,
    /// `None` for a view.
    pub table: Option<StoredTable>,
}

/// The store of a state that is stored completely, and those of its rows that are in memory. The next run of the
/// relation continues with them, so a change of its columns or options does not open the store again.
pub(crate) struct OpenStore {
    pub tables: Tables,
    pub rows: ResultRows,
}

impl State {
    pub fn into_open_store(self) -> OpenStore {
        assert_eq!(self.result.dirty_bytes(), 0, "the next run continues from the checkpoint");
        OpenStore { tables: self.tables, rows: self.result }
    }

    /// A copy for queries, which later steps do not change. It lacks what only views and sinks read.
    pub fn frozen(&self) -> Result<Self, RunError> {
        let tables = self.tables.snapshot();
        Ok(Self {
            codec: Arc::clone(&self.codec),
            result: self.result.frozen(),
            outbox: None,
            indexes: self.indexes.frozen(),
            wide_ranges: WideRanges::default(),
            chunks: self.chunks.without_chunks(self.result.count()),
            window: self.window.frozen(),
            held: HeldStore::open(&tables, &self.codec)?,
            failing: self.failing.frozen(),
            table: self.table.clone(),
            tables,
            ..*self
        })
    }

    /// Identifies an uninterrupted sequence of changes, also after a restart.
    pub fn history(&self) -> u64 {
        self.table.as_ref().map_or(self.view_history, |table| table.identity.history)
    }

    /// Like [`Self::history`], for a reader of these columns. It also changes if a migration gives one of them other values.
    pub fn history_of(&self, columns: impl IntoIterator<Item = usize>) -> u64 {
        let Some(table) = &self.table else { return self.view_history };
        let of_columns = columns.into_iter().map(|column| table.identity.column_histories[column]);
        of_columns.fold(table.identity.history, u64::wrapping_add).max(1)
    }

    /// Whether a scan that has begun with `codec` may continue. The relation gets a new codec whenever it opens or
    /// applies an erasure. After an erasure, earlier scans may still finish until the files are cleaned.
    pub fn allows_scan(&self, codec: &Arc<RowCodec>) -> bool {
        let mut earlier = self.table.iter().flat_map(|table| &table.earlier_codecs);
        Arc::ptr_eq(&self.codec, codec) || earlier.any(|(_, earlier)| std::ptr::eq(earlier.as_ptr(), &**codec))
    }

    pub fn is_readable(&self, shard: &ShardClient) -> bool {
        self.is_exact && !self.awaits_erasure(shard)
    }

    /// Whether it is a table that has not applied all erasures of its topic.
    pub fn awaits_erasure(&self, shard: &ShardClient) -> bool {
        self.table.as_ref().is_some_and(|table| table.identity.awaits_erasure(shard))
    }
}
