//! The events that a subscription sends to its client, and the options that choose among them.
//!
//! A subscription sends the rows of a query, and then *changes*, which add or remove rows. *Progress* says that the
//! result is complete as of an LSN. A *reset* tells the client to discard its rows, because the current ones follow.

use datafusion::arrow::array::RecordBatch;
use daybook_query::SqlError;
use daybook_types::Lsn;
use futures::stream::BoxStream;
use tokio::sync::watch;

use crate::context::notices::Notices;

/// What a subscriber receives.
#[derive(Debug)]
pub enum LiveEvent {
    /// The subscriber must discard its rows and its position. The current rows follow, possibly with other columns.
    Reset,
    /// Each row is added as often as its diff says, or removed if that is negative.
    Changes {
        lsn: Lsn,
        rows: RecordBatch,
        diffs: Vec<i64>,
    },
    /// The changes so far make the result at `lsn`. A later subscription can continue from `position`.
    Progress {
        lsn: Lsn,
        position: String,
    },
    Notice(SqlError),
}

pub(crate) type Events = BoxStream<'static, Result<LiveEvent, SqlError>>;

/// How a subscription reports to its client.
#[derive(Clone)]
pub(crate) struct Reporting {
    pub notices: Notices,
    /// Each notification asks for a progress event, up to the LSN that is applied then.
    pub progress_requests: watch::Receiver<()>,
    /// Whether it also reports progress once a second.
    pub has_periodic_progress: bool,
    /// Whether the client understands [`LiveEvent::Reset`].
    pub is_resumable: bool,
}
