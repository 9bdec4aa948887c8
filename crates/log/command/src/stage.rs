//! The acknowledgement stages: how far a write must have come before its client gets an answer.
//!
//! By default, a write is answered when it is applied. A client can choose an earlier stage for a lower latency, for
//! example with the header `daybook-ack: written`. It then accepts that the write can still be lost or refused. All
//! protocols use these names.

use std::str::FromStr;

use daybook_types::codec::Codec;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

/// The progress of a write. Each stage implies those before it, except that with `wal.sync=os` a write is durable only
/// if it asks for that stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// In this process.
    Accepted,
    /// In the leader's operating system.
    Written,
    /// Fsynced on a quorum.
    Durable,
    /// On as many members as the proposal requires.
    Replicated,
    /// A quorum has it; this LSN can't change.
    Committed,
    /// Applied to the state and visible to readers.
    Applied,
}

/// Makes each member fsync the entry before it acknowledges it, under any sync policy. It changes no state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub struct SyncLog;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{0:.40} is not a stage; use one of {names}", names = Stage::ALL.map(Stage::name).join(", "))]
pub struct UnknownStage(String);

impl Stage {
    pub const ALL: [Self; 6] =
        [Self::Accepted, Self::Written, Self::Durable, Self::Replicated, Self::Committed, Self::Applied];
    /// The header that requests a stage, in HTTP and in Kafka records.
    pub const HEADER: &str = "daybook-ack";

    /// The name in all protocols.
    pub fn name(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Written => "written",
            Self::Durable => "durable",
            Self::Replicated => "replicated",
            Self::Committed => "committed",
            Self::Applied => "applied",
        }
    }

    /// The stage to wait for if one answer covers both. An answer for `Durable` also waits for apply.
    pub fn and(self, other: Self) -> Self {
        if self == Self::Durable || other == Self::Durable { Self::Durable } else { self.max(other) }
    }
}

impl FromStr for Stage {
    type Err = UnknownStage;

    fn from_str(text: &str) -> Result<Self, UnknownStage> {
        Self::ALL
            .into_iter()
            .find(|stage| stage.name().eq_ignore_ascii_case(text))
            .ok_or_else(|| UnknownStage(text.to_owned()))
    }
}

impl EstimatedSize for SyncLog {}
