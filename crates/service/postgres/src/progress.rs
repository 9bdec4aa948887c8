//! How far a capture has come: all it needs to go on. Kept as JSON with every step, so it is small.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::CaptureError;
use crate::copy_with_changes::Copying;
use crate::recopy::Again;
use crate::transaction_visibility::Snapshot;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The database cluster's identifier.
    pub system: String,
    /// The slot was made. Until then it is being made: if it is there, it is ours and has told nothing yet.
    pub has_slot: bool,
    /// Everything that was committed before this place in the database's log is taken.
    pub lsn: u64,
    /// By oid, so that a table that is dropped and made again is another one.
    pub tables: BTreeMap<u32, TableProgress>,
    /// Partitions whose attachment it has seen are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Snapshot>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableProgress {
    /// Of its name and columns as they were last told; 0: not yet.
    #[serde(rename = "c", default, skip_serializing_if = "is_zero")]
    pub described: u32,
    /// How it stands in the publication: taken out and put back, it stands there as another entry. 0: nobody has looked yet.
    #[serde(rename = "e", default, skip_serializing_if = "is_zero")]
    pub entry: u32,
    /// Only rows of which this is true are published.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// `None`: its rows are copied, or were not asked for.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub copying: Option<Copying>,
    /// What is to be told again once that is done.
    #[serde(rename = "g", default, skip_serializing_if = "Vec::is_empty")]
    pub again: Vec<Again>,
    /// How often a person has asked for that.
    #[serde(rename = "a", default, skip_serializing_if = "is_zero")]
    pub asked: u32,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Progress {
    /// Before the first step there is none.
    pub fn read(kept: &Bytes) -> Result<Self, CaptureError> {
        if kept.is_empty() {
            return Ok(Self::default());
        }
        serde_json::from_slice(kept).map_err(|error| {
            CaptureError::lost(
                format!("cannot read the stored progress of the source: {error}"),
                "If a newer version of Daybook wrote it, upgrade; otherwise run DROP SOURCE and create the source again.",
            )
        })
    }

    pub fn write(&self) -> Bytes {
        serde_json::to_vec(self).expect("maps of plain values become JSON").into()
    }
}
