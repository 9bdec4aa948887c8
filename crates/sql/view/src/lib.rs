//! Stored relations, which are materialized views and tables with keys: incremental maintenance, reads at an LSN and
//! subscriptions.
//!
//! [`Views`] runs every materialized view that is defined, on a pool of threads in which no view can stall another
//! view. A view goes from cut to cut of the log ([`daybook_shards::Cut`]): it reads what became visible, decodes it
//! ([`daybook_relation`]), steps its dataflow ([`daybook_dataflow`]) and keeps the result as rows with their multiplicity. A
//! [`ViewHandle`] reads the result as of an LSN and follows its changes.
//!
//! Invariants: a read at an LSN equals the batch query over the log at that LSN. State, result and their cut are
//! written to disk in one batch. A view that cannot stay correct stops in a named state and refuses reads.

mod change_history;
mod changelog;
mod checkpoint;
mod chunks;
mod compiled;
mod definition;
mod difference;
mod draft;
mod dump;
mod error;
mod failing_rows;
mod failure_history;
mod handle;
mod holds;
mod index;
mod inputs;
mod links;
mod live;
mod log_chunks;
mod marks;
mod memory_budget;
mod names;
mod options;
mod other_members;
mod outbox;
mod owner_check;
mod placement;
mod planner;
mod pool;
mod position;
mod rebuild;
mod rejected;
mod removed_input;
mod result;
mod retain;
mod retention;
mod row_codec;
mod runner;
mod scrub;
mod shared;
mod sink_input;
mod snapshot;
mod status;
mod step;
mod subscription;
mod table;
mod unavailable_input;
mod upstream;
mod views;
mod wake_ups;
mod watermarks;

pub use change_history::{Change, Shortened, ShortenedBy};
pub use changelog::{
    ChangelogProgress, LSN_HEADER, POSITION_HEADER, changelog_of, create_output_topic, is_changelog_record,
};
pub use checkpoint::is_table_before;
pub use chunks::{ColumnRows, ExplainError, ResumableRows, ScanParts, ScannedRows};
pub use daybook_sql_catalog::SqlCatalog;
pub use definition::ViewDefinition;
pub use draft::{Draft, DraftError, Replacement, table_option_change};
pub use dump::{DumpPages, ViewStates, import_dump};
pub use error::{SnapshotError, SubscriptionError, ViewsError};
pub use failing_rows::{FailingRecord, FailingRow};
pub use handle::{TemporaryView, ViewHandle};
pub use holds::HeldBytes;
pub use index::{FirstRows, IndexKey, KeyPart, KeyRange, LOOKUP_ROWS_MAX, comparable_form};
pub use inputs::ViewInputs;
pub use log_chunks::LogChunks;
pub use marks::{MarkedBatch, MarkedInput};
pub use options::ViewOptions;
pub use other_members::OtherMembers;
pub use outbox::{BatchCursor, RowsDigest};
pub use owner_check::{OwnerCheck, OwnerVerdict};
pub use placement::{Assignment, PlacedCopy, Placement, PlacementReason};
pub use rejected::{RejectedRecord, RejectedSummary};
pub use retain::Retain;
pub use retention::{Copies, HeldOffsets, RetentionHolds, StoredOffsets};
pub use sink_input::{
    ChangedKeys, GrowingView, KeyRows, KeyedView, LaterKeys, NextBatch, RecordQuery, RecordRows, RowKey, RowKeys,
    SinkFeed, SinkPlan,
};
pub use snapshot::Snapshot;
pub use status::{ViewState, ViewStatus};
pub use subscription::{ChangeFilter, RowSelection, SelectedRows, Subscription, SubscriptionEvent};
pub use table::{RowVersions, TableHandle, VERSION_COLUMNS};
pub use views::{Checked, ErasurePlan, ErasureRequest, FollowUps, Location, StoredMatches, Views, required_columns};

#[cfg(test)]
mod tests;
