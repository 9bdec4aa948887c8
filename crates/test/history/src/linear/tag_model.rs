//! The sequential model of a tag: the positions of its events.

use crate::linear::lanes::Model;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TagModel {
    /// Of each event, its request and its position.
    log: Vec<(u32, u64)>,
}

#[derive(Clone, Debug)]
pub enum TagOp {
    /// `positions` holds the events' positions in the final log, and is empty if the append was refused.
    Append {
        request: u32,
        after: After,
        positions: Vec<u64>,
        /// The number of events that have the tag and precede these in the final log.
        preceding: usize,
    },
    Observation,
    ReadAll,
}

/// An append's condition on its tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    Unconditional,
    /// No event at all.
    Nothing,
    /// No event after this position.
    Position(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TagRet {
    Appended {
        repeated: bool,
    },
    /// An event at this position matches.
    Refused {
        position: u64,
    },
    Looked {
        last: Option<u64>,
    },
    All(Vec<u64>),
}

impl TagModel {
    fn last(&self) -> Option<u64> {
        self.log.last().map(|(_, position)| *position)
    }

    fn fits(&self, after: After) -> bool {
        match (after, self.last()) {
            (After::Unconditional, _) | (_, None) => true,
            (After::Nothing, Some(_)) => false,
            (After::Position(after), Some(last)) => last <= after,
        }
    }

    fn has(&self, request: u32) -> bool {
        self.log.iter().any(|(stored, _)| *stored == request)
    }
}

impl Model for TagModel {
    type Op = TagOp;
    type Ret = TagRet;

    fn is_valid_step(&mut self, op: &TagOp, ret: &TagRet) -> bool {
        match (op, ret) {
            (TagOp::Append { request, .. }, TagRet::Appended { repeated: true }) => self.has(*request),
            (TagOp::Append { request, after, positions, preceding }, TagRet::Appended { repeated: false }) => {
                let is_valid =
                    !positions.is_empty() && self.log.len() == *preceding && !self.has(*request) && self.fits(*after);
                self.log.extend(positions.iter().map(|position| (*request, *position)));
                is_valid
            }
            (TagOp::Append { request, after, .. }, TagRet::Refused { position }) => {
                let is_match = self.log.iter().any(|(_, stored)| stored == position);
                let is_after = match after {
                    After::Unconditional => false,
                    After::Nothing => true,
                    After::Position(after) => position > after,
                };
                !self.has(*request) && is_match && is_after
            }
            (TagOp::Observation, TagRet::Looked { last }) => self.last() == *last,
            (TagOp::ReadAll, TagRet::All(positions)) => self.log.iter().map(|(_, position)| position).eq(positions),
            _ => false,
        }
    }
}
