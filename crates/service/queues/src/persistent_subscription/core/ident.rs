//! How the state machine of a persistent subscription identifies consumers and events.
//!
//! It knows an event only as an *item*: a number in one of two *lanes*. In the main lane, that is the event's version
//! or position. In the replay lane, it is the number of the event among the parked ones, which have failed before.

use std::fmt;

pub use crate::delivery::MonotonicMs;

/// Identifies a consumer. Never reused while the group exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConsumerId(pub u64);

/// The sequence that an item's number belongs to. The variants are in delivery order: replayed items come before new
/// ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Items that were parked and are to be tried again, by their number among the parked.
    Replay,
    /// The sequence that the group consumes.
    Main,
}

/// Identifies an item. Numbers ascend within a lane and may have gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ItemId {
    pub lane: Lane,
    pub number: u64,
}

impl ItemId {
    pub fn main(number: u64) -> Self {
        Self { lane: Lane::Main, number }
    }

    pub fn replay(number: u64) -> Self {
        Self { lane: Lane::Replay, number }
    }
}

impl fmt::Display for ItemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lane {
            Lane::Main => write!(f, "{}", self.number),
            Lane::Replay => write!(f, "r{}", self.number),
        }
    }
}
