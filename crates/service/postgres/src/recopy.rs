//! Rows of a table that is told already are told again: because somebody asked for it, or because a partition came with rows in it.
//!
//! No change is left out meanwhile. Rows are read in a snapshot and held back until the changes have come to what it has seen: there they
//! are as they stand, and whatever changed them later comes after them.

use pg_walstream::LogicalReplicationMessage;
use serde::{Deserialize, Serialize};

use crate::copy_query::Rows;
use crate::replication_stream::Message;

/// What is still to be told again of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Again {
    /// Only rows of this partition, named as SQL has it.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    /// What was told before this was asked for came from transactions below this id. The rows must have seen how all of them ended: a change
    /// may be told a moment before others see it.
    #[serde(rename = "a", default)]
    pub after: u64,
    /// The key of the last row that was.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub upto: Option<Vec<String>>,
    #[serde(rename = "n", default)]
    pub rows: u64,
}

/// Rows whose turn comes when the changes have come to them.
#[derive(Debug)]
pub(crate) struct Held {
    pub oid: u32,
    pub rows: Rows,
}

impl Held {
    /// Everything that the rows have seen is told.
    pub fn is_reached(&self, told_lsn: u64) -> bool {
        told_lsn >= self.rows.seen.lsn
    }

    /// The message begins a transaction that the rows haven't seen. One that they have seen may still come after it: then it touched other
    /// rows than this one, and telling it makes them what they are.
    pub fn is_overtaken_by(&self, message: &Message) -> bool {
        let Message::Change { change, .. } = message else { return false };
        matches!(**change, LogicalReplicationMessage::Begin { xid, .. } if !self.rows.seen.snapshot.sees(xid))
    }
}
