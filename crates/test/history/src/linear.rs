//! A checker for event store histories: requests, their timing and responses, and the final contents.
//!
//! The tests record a [`History`] of many clients while the server is killed. [`check_history`] decides, without I/O,
//! whether a sequential store could have given these responses:
//! - per stream and per tag, the answers must be linearisable; stateright's tester decides that, over models of a stream and of a tag;
//! - positions and versions are gapless, and positions follow the order of real time;
//! - every acknowledged event appears once in its stream, in `$all` and in its topic; refused events appear nowhere; an
//!   unanswered request is stored completely and once, or not at all.
//!
//! Files:
//! - `history` is the input, and `checker` runs all checks.
//! - The checks: `positions`, `promises` (responses), and `lanes` with `stream_model` and `tag_model`
//!   (linearizability).

// A violation carries all diagnostic data, and there is at most one per run.
#![allow(clippy::result_large_err)]

mod checker;
mod history;
mod lanes;
mod positions;
mod promises;
mod stream_model;
mod tag_model;

pub use checker::{Summary, Violation, check_history};
pub use history::{
    Actual, Attempt, Condition, Event, Expected, Found, History, Observation, Observed, Outcome, Request, Span,
    StreamPart, TopicRecord, event_data, event_id, topic_of,
};

#[cfg(test)]
mod tests;
