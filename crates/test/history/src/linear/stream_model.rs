//! The sequential model of a stream: the requests whose events it contains, in order.

use crate::linear::history::Expected;
use crate::linear::lanes::Model;

/// The number of trailing events searched for a duplicate when no exact version is expected; see `docs/reference/event-store.md`.
const IDEMPOTENCE_WINDOW: usize = 512;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamModel {
    /// The request of each event.
    log: Vec<u32>,
}

#[derive(Clone, Debug)]
pub enum StreamOp {
    Append {
        request: u32,
        expected: Expected,
        events: u32,
        /// Whether duplicates are detected by event id.
        knows_repeats: bool,
    },
    /// The expectation alone.
    Check(Expected),
    Observation,
    ReadAll,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamRet {
    /// `first` is the version of the first event. An append without one is never valid.
    Appended {
        first: Option<u64>,
        repeated: bool,
    },
    /// It is as expected.
    Fits,
    /// The expectation failed. Includes the stream's event count if it was reported.
    Conflict {
        next: Option<u64>,
    },
    Looked {
        next: u64,
    },
    All(Vec<u32>),
}

impl StreamModel {
    fn next(&self) -> u64 {
        self.log.len() as u64
    }

    fn fits(&self, expected: Expected) -> bool {
        match expected {
            Expected::Any => true,
            Expected::NoStream => self.log.is_empty(),
            Expected::Exact(version) => self.next() == version + 1,
        }
    }

    /// The version at which the request's events already exist, if the expectation allows it.
    fn repeat(&self, request: u32, expected: Expected) -> Option<u64> {
        let is_at = |version: u64| self.log.get(version as usize) == Some(&request);
        match expected {
            Expected::Any => {
                let begin = self.log.len().saturating_sub(IDEMPOTENCE_WINDOW);
                self.log[begin..].iter().position(|stored| *stored == request).map(|at| (begin + at) as u64)
            }
            Expected::NoStream => is_at(0).then_some(0),
            Expected::Exact(version) => is_at(version + 1).then_some(version + 1),
        }
    }
}

impl Model for StreamModel {
    type Op = StreamOp;
    type Ret = StreamRet;

    fn is_valid_step(&mut self, op: &StreamOp, ret: &StreamRet) -> bool {
        match (self.step(op), ret) {
            (StreamRet::Conflict { next: is_next }, StreamRet::Conflict { next }) => next.is_none() || *next == is_next,
            (is, ret) => is == *ret,
        }
    }
}

impl StreamModel {
    fn step(&mut self, op: &StreamOp) -> StreamRet {
        match *op {
            StreamOp::Append { request, expected, events, knows_repeats } => {
                let fits = self.fits(expected);
                let may_repeat = knows_repeats && (!fits || expected == Expected::Any);
                if let Some(first) = self.repeat(request, expected).filter(|_| may_repeat) {
                    return StreamRet::Appended { first: Some(first), repeated: true };
                }
                if !fits {
                    return StreamRet::Conflict { next: Some(self.next()) };
                }
                let first = self.next();
                self.log.extend((0..events).map(|_| request));
                StreamRet::Appended { first: Some(first), repeated: false }
            }
            StreamOp::Check(expected) if self.fits(expected) => StreamRet::Fits,
            StreamOp::Check(_) => StreamRet::Conflict { next: Some(self.next()) },
            StreamOp::Observation => StreamRet::Looked { next: self.next() },
            StreamOp::ReadAll => StreamRet::All(self.log.clone()),
        }
    }
}
