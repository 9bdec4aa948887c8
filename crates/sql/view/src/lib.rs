//! Stored relations, which are materialized views and tables with a key: their incremental maintenance, reads at an
//! LSN, and subscriptions. The design is described in `docs/design/views.md` and `docs/design/time.md`, and for tables
//! in `docs/design/tables.md`.
//!
//! [`Views`] runs every relation that is defined, on a pool of threads in which none can block another. A *cut*
//! ([`daybook_handle::Cut`]) says where each partition ended at one LSN, and a *step* takes a relation from one cut to
//! a later one. It reads the records that became visible, decodes them ([`daybook_table`]), runs its operators
//! ([`daybook_dataflow`]), and applies their changes to its stored rows. A [`ViewHandle`] reads these rows as of an
//! LSN, and follows their changes.
//!
//! Invariants: a read at an LSN equals the batch query over the log at that LSN. State, result and their cut are
//! written to disk in one batch. A view that cannot stay correct stops in a named state and refuses reads.
//!
//! # Files
//!
//! The set of views starts a runner for each relation. A runner publishes a state, and handles read it. ARCHITECTURE.md
//! has the order of the folders.
//!
//! | Folder | To find | Look in |
//! |---|---|---|
//! | `set/` | Start and stop | `views.rs`, `views/lifecycle.rs` |
//! | | What a changed definition does | `draft/` before it is in the log, `views/follow.rs` afterwards |
//! | | Checking a new view | `check.rs` |
//! | | Which members keep a relation, and how it moves | `placement/`, `views/presence.rs`, `views/moves.rs` |
//! | | Which member runs a sink or a watermark | `placement/leases.rs` |
//! | | How watermarks advance | `watermarks.rs` |
//! | | What an erasure does to views, changelogs and sinks | `erasure/` |
//! | | Which records retention keeps | `input_retention.rs` |
//! | | What a sink reads, and whether that is its own output | `sink_input/`, `cycles.rs` |
//! | | Migrations of the data directory | `offline.rs` |
//! | `maintain/` | One running relation | `runner.rs`, `run_context.rs`; its input, state and output in `live/` |
//! | | How it advances, skips ahead or stalls | `live/pass.rs`, `live/pace.rs`, `live/advance.rs` |
//! | | How it retracts the events of a deleted stream | `live/hidden_events.rs`, `live/input/events.rs` |
//! | | How it reads another view or a stored table | `upstream/` |
//! | | When its state is rebuilt, kept or copied | `rebuild.rs`, `other_members.rs` |
//! | | What a migration does to a table, and to its views | `table/migration.rs`, `table/rewrite.rs`, `earlier_run.rs` |
//! | | What an erasure does to a table | `table/erasure.rs` finds the rows, and `live/erasure.rs` cleans the files |
//! | `switch/` | How readers continue when a state is replaced | `job.rs`, `compare.rs`; started in `set/views/switches.rs` |
//! | `read/` | Rows at an LSN | `handle.rs`, `snapshot.rs`, `pins.rs`, `index_range.rs`; parallel scans in `scan.rs` |
//! | | Tables with keys, and `row_versions` | `table_handle.rs`, `row_versions.rs` |
//! | | Subscriptions | `subscription/` |
//! | | Why a relation is slow, and what has failed | `cost.rs`, `delay.rs`, `recent_errors.rs` |
//! | | A state in a backup, or for another member | `state_transfer.rs` |
//! | `relation/` | What readers share with the runner | `relation.rs`, `links.rs` |
//! | | Whether a reader can continue, and which changes stay for it | `cursor.rs`, `holds.rs` |
//! | | What queries read during a large step | `states.rs` |
//! | | Which writes wake a subscription | `router.rs` |
//! | `state/` | The rows and their indexes | `state.rs`, `result.rs`, `index/` |
//! | | Chunks in the column cache | `chunks/` |
//! | | The unsent rows of a result that only grows | `sink_outbox.rs`, `sink_batch_marks.rs` |

mod history;
mod maintain;
mod plan;
mod read;
mod relation;
mod resources;
mod set;
mod state;
mod store;
mod switch;
mod types;

pub use daybook_query::STACK_BYTES;
pub use daybook_sql_catalog::SqlCatalog;
pub use history::{Change, Shortened, ShortenedBy};
pub use read::cost::CostPart;
pub use read::delay::Delay;
pub use read::handle::{IndexStatus, TemporaryView, ViewHandle};
pub use read::held_bytes::HeldBytes;
pub use read::index_range::{FirstRows, KeyRange, RangeRows};
pub use read::inputs::ViewInputs;
pub use read::pins::Pins;
pub use read::row_versions::RowVersions;
pub use read::scan::{ColumnRows, ExplainError, ResumableRows, ScanParts, ScannedRows};
pub use read::snapshot::SnapshotRows;
pub use read::state_transfer::{DumpPages, import_dump};
pub use read::subscription::selected_rows::SelectedRows;
pub use read::subscription::{ChangeFilter, Subscription, SubscriptionEvent};
pub use read::table_handle::TableHandle;
pub use relation::changelog::{
    ChangelogProgress, LSN_HEADER, POSITION_HEADER, changelog_of, create_output_topic, is_changelog_record,
};
pub use relation::selection::RowSelection;
pub use resources::log_chunks::LogChunks;
pub use resources::version_indexes::TableHistory;
pub use resources::wake_ups::TopicWatch;
pub use set::check::{Checked, Checker};
pub use set::cycles::{refuse_cycle, refuse_new_cycles};
pub use set::draft::{Draft, DraftError, Replacement, table_option_change};
pub use set::erasure;
pub use set::input_retention::{
    Copies, HeldOffsets, RetentionHolds, StoredOffsets, held_for_correction, stored_offsets,
};
pub use set::offline::{OfflinePlans, OfflineRelation, StateWriter};
pub use set::placement::location::{Location, Locator};
pub use set::placement::{Assignment, PlacedCopy, Placement, PlacementReason};
pub use set::replay_table::replay_table;
pub use set::scrub::scrub;
pub use set::sink_input::{
    ChangedKeys, GrowingView, KeyRows, KeyedView, LaterKeys, NextBatch, RecordQuery, RecordRows, RowKey, RowKeys,
    SinkFeed, SinkPlan, SinkPlanner,
};
pub use set::view_states::ViewStates;
pub use set::views::Views;
pub use set::watermarks::SlowestPartition;
pub use state::failing_rows::{FailingRecord, FailingRow};
pub use state::index::{IndexKey, KeyPart, LOOKUP_ROWS_MAX, PlannedIndex, index_error};
pub use state::sink_batch_marks::{MarkedBatch, MarkedInput};
pub use state::sink_outbox::{BatchCursor, RowsDigest};
pub use store::checkpoint::is_table_before;
pub use types::definition::ViewDefinition;
pub use types::error::{SnapshotError, SubscriptionError, ViewsError};
pub use types::invalid_and_late_records::{RejectedRecord, RejectedSummary};
pub use types::options::{OtherMembers, ViewOptions};
pub use types::owner_check::{LimitedOwner, OwnerCheck, OwnerVerdict};
pub use types::retain_option::Retain;
pub use types::status::{ViewState, ViewStatus};

#[cfg(test)]
mod tests;
