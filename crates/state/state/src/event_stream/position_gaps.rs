//! The positions, in the order of all events, that were skipped after the restore of a backup, or a failover to another
//! region, had lost events.
//!
//! Suppose that a subscriber has read up to position 30, and that a restore keeps only 10 events. If new events got the
//! positions from 10 on, the subscriber would miss 20 of them. So they get positions beyond any that a lost event can have.
//! These are the only positions that never had an event. Code that counts or enumerates positions must leave them out.

use std::ops::Range;

use daybook_types::Position;
use daybook_types::codec::Codec;

/// Half-open ranges of positions, in ascending order. There is an event between any two of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct PositionGaps {
    gaps: Vec<(Position, Position)>,
}

impl PositionGaps {
    /// The first position from `position` on that was not skipped.
    pub fn first_from(&self, position: Position) -> Position {
        self.around(position).map_or(position, |(_, end)| end)
    }

    /// The last position before `end` that was not skipped.
    pub fn last_before(&self, end: Position) -> Option<Position> {
        let last = Position(end.0.checked_sub(1)?);
        self.around(last).map_or(Some(last), |(start, _)| start.0.checked_sub(1).map(Position))
    }

    /// How many of `positions` were not skipped.
    pub fn events_in(&self, positions: Range<Position>) -> u64 {
        let shared = |&(start, end): &(Position, Position)| {
            end.min(positions.end).0.saturating_sub(start.max(positions.start).0)
        };
        positions.end.0.saturating_sub(positions.start.0) - self.gaps.iter().map(shared).sum::<u64>()
    }

    pub(crate) fn push(&mut self, skipped: Range<Position>) {
        let adjacent = self.gaps.pop_if(|(_, end)| *end == skipped.start);
        assert!(self.gaps.last().is_none_or(|(_, end)| *end < skipped.start), "the gaps ascend");
        self.gaps.push((adjacent.map_or(skipped.start, |(start, _)| start), skipped.end));
    }

    fn around(&self, position: Position) -> Option<(Position, Position)> {
        self.gaps.iter().copied().find(|(start, end)| (*start..*end).contains(&position))
    }
}
