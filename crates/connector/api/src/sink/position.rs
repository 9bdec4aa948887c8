//! What a target stores besides the rows: which connection of the sink may write, and how far the sink is.
//!
//! The *epoch* numbers the connections of a sink. A target refuses writers with a lower epoch, such as a former leader.
//! The *position* is committed with the rows, so that the next connection knows where to continue, and notices if the
//! target has lost a commit. It also lists the *parked* appends, which the target has refused and which wait for a
//! retry.
//!
//! The *target* is the other system. A sink that sends *appends* only adds rows there, and an `Origin` identifies such
//! a row by the partition and the offset of its record. An *LSN* is the number of an entry in Daybook's log.

use std::collections::BTreeMap;
use std::ops::Range;

use daybook_types::Lsn;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::sink::{Origin, TargetError};

/// The fencing token of one connection, below 2³¹. Only the member that holds the lease to run the sink can obtain one,
/// and it is higher than all earlier ones, also after a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Epoch(pub u32);

/// Orders all writes of a sink: the epoch in the upper half, and a counter in the lower half. Below 2⁶³.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WriteVersion(pub u64);

/// How far a sink is. A target stores the text of [`Self::encode`] and need not interpret it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkPosition {
    pub sink: Uuid,
    /// Increases with each *load*, which sends all rows again, and after a restore.
    pub generation: u64,
    /// The version of the commit that stored this position. Each commit has another one.
    pub version: WriteVersion,
    /// Every change up to here is written or parked.
    pub lsn: Lsn,
    /// The next offset of each partition, if the sink reads records.
    pub offsets: Vec<i64>,
    /// Whether a load had not ended at this commit, so that rows are missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_loading: bool,
    /// Only in the copy that a target stores.
    #[serde(default, skip_serializing_if = "ParkedAppends::is_empty")]
    pub parked: ParkedAppends,
}

/// The appended rows before a position that the target lacks. The log has them too, but a restore can lose those entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParkedAppends {
    /// The rows that were parked last, oldest first.
    pub latest: Vec<ParkedAppend>,
    /// For each partition with further rows, offsets that include all of them.
    pub earlier: BTreeMap<i32, Range<i64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParkedAppend {
    pub origin: Origin,
    /// A hash of its key, if its order matters. It is a UUID because JSON's numbers are too small.
    pub order_key: Option<Uuid>,
    /// Whether it only waits for an earlier row with its key.
    pub is_waiting: bool,
}

impl ParkedAppends {
    pub fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }
}

impl WriteVersion {
    /// The version before the first write of `epoch`.
    pub fn start_of(epoch: Epoch) -> Self {
        Self(u64::from(epoch.0) << 32)
    }

    pub fn epoch(self) -> Epoch {
        Epoch((self.0 >> 32) as u32)
    }
}

impl SinkPosition {
    /// One line of JSON.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("a position has only numbers and strings")
    }

    pub fn decode(text: &str) -> Result<Self, TargetError> {
        serde_json::from_str(text).map_err(|error| {
            TargetError::Invalid(format!(
                "the position in the target is damaged: {error}; delete it to send all rows again"
            ))
        })
    }
}
