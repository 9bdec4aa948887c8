//! Copies the rows of an already captured table again, on request or because a partition was attached with existing
//! rows.
//!
//! No change is skipped meanwhile. Rows are read in a snapshot and held back until the change stream reaches that
//! snapshot. At that point the rows are current, and later changes follow them.

use pg_walstream::LogicalReplicationMessage;
use serde::{Deserialize, Serialize};

use crate::copy_query::Rows;
use crate::replication_stream::Message;

/// The part of a table that remains to be copied again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recopy {
    /// Only rows of this partition, given as a quoted SQL name.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    /// Changes emitted before the request came from transactions below this id. The snapshot must see the end of all of
    /// them, because a change can be streamed shortly before it is visible to other sessions.
    #[serde(rename = "a", default)]
    pub after: u64,
    /// The key of the last row copied so far.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub upto: Option<Vec<String>>,
    #[serde(rename = "n", default)]
    pub rows: u64,
}

/// Rows that are held back until the change stream reaches their snapshot.
#[derive(Debug)]
pub(crate) struct HeldRows {
    pub oid: u32,
    pub rows: Rows,
}

impl HeldRows {
    /// Whether all changes visible in the snapshot of the rows have been emitted.
    pub fn is_reached(&self, emitted_lsn: u64) -> bool {
        emitted_lsn >= self.rows.seen.lsn
    }

    /// Whether the message begins a transaction that is not visible in the snapshot. A visible transaction may still
    /// follow it; that one changed different rows, and emitting it gives those rows their current values.
    pub fn is_overtaken_by(&self, message: &Message) -> bool {
        let Message::Change { change, .. } = message else { return false };
        matches!(**change, LogicalReplicationMessage::Begin { xid, .. } if !self.rows.seen.snapshot.sees(xid))
    }
}
