//! Converts the number of an event in the global order to KurrentDB's form and back. The store's positions start at 0,
//! and the *commit positions* that clients get start at 1.
//!
//! Clients use commit position 0 for "before the first event", and a subscription begins *after* its position. No event
//! may therefore have commit position 0. The prepare position always equals the commit position.

use daybook_types::Position;

/// The commit position of the event at this position of the store.
pub(super) fn of(position: u64) -> u64 {
    position.saturating_add(1)
}

/// The position in the store; `None` for the commit position before the first event.
pub(super) fn in_store(commit_position: u64) -> Option<Position> {
    commit_position.checked_sub(1).map(Position)
}
