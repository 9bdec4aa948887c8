//! Runs all checks in order.

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

use crate::linear::history::{Actual, Attempt, Event, History, Observation, Observed, Outcome, Request, TopicRecord};
use crate::linear::lanes::{Operation, is_linearizable};
use crate::linear::positions;
use crate::linear::promises::{StoredEvents, check, locate};
use crate::linear::stream_model::{StreamModel, StreamOp, StreamRet};
use crate::linear::tag_model::{After, TagModel, TagOp, TagRet};

/// A rule that was broken.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Violation {
    #[error("$all has position {found} where {expected} should be")]
    Position { found: u64, expected: u64 },
    #[error("event {id} appears at position {first} and again at {second}")]
    Doubled { id: String, first: u64, second: u64 },
    #[error("its version should be {expected:?}: {event:?}")]
    Version { event: Event, expected: Option<u64> },
    #[error("stream {stream} is in $all, but no client wrote to it")]
    UnknownStream { stream: String },
    #[error("stream {stream} read by itself differs from $all from version {version} on")]
    StreamDiffers { stream: String, version: u64 },
    #[error("{topic} partition {partition} has offset {found} where {expected} should be")]
    Offset { topic: String, partition: i32, found: i64, expected: i64 },
    #[error("a Kafka consumer reads {event:?} as {record:?}")]
    Record { event: Event, record: Option<TopicRecord> },
    #[error("$all has {events} events, the topics have {records} records")]
    Records { events: usize, records: usize },
    #[error("the event differs from the one sent: {event:?}")]
    Altered { event: Event },
    #[error("no client sent this event: {event:?}")]
    NeverSent { event: Event },
    #[error("request {request} is partially stored: {missing} is missing")]
    Torn { request: u32, missing: String },
    #[error("request {request} is not stored contiguously")]
    Scattered { request: u32 },
    #[error("request {request} was answered {answer:?} but is not stored")]
    Lost { request: u32, answer: Outcome },
    #[error("request {request} was answered {answer:?} but is stored at another position")]
    Elsewhere { request: u32, answer: Outcome },
    #[error("request {request} was refused but is stored")]
    RefusedButStored { request: u32 },
    #[error("request {later} was sent after {earlier} was answered, but is stored at {before}, before {at}")]
    RealTime { earlier: u32, at: u64, later: u32, before: u64 },
    #[error("the history of stream {stream} is not linearizable: {operations}")]
    Stream { stream: String, operations: String },
    #[error("the history of tag {tag} is not linearizable: {operations}")]
    Tag { tag: String, operations: String },
}

/// Statistics of a valid history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub events: usize,
    pub appended: usize,
    pub produced: usize,
    pub repeated: usize,
    pub refused: usize,
    pub unknown: usize,
    /// Unanswered requests from Kafka clients, which do not retry.
    pub unknown_produced: usize,
    /// Unanswered requests that were stored.
    pub unknown_found: usize,
    pub looks: usize,
    pub streams: usize,
    pub tags: usize,
    /// Operations on the stream that had the most.
    pub busiest_stream: usize,
    pub busiest_tag: usize,
}

/// The tick at which the final contents are read.
const FINAL_READ: u64 = u64::MAX - 1;

type StreamOperation = Operation<StreamOp, StreamRet>;
type TagOperation = Operation<TagOp, TagRet>;

/// Checks whether a sequential, durable store could have given these responses.
pub fn check_history(history: &History) -> Result<Summary, Violation> {
    positions::check(&history.found)?;
    let stored_events = locate(history)?;
    check(history, &stored_events)?;
    let mut summary = count(history, &stored_events);
    let mut objects = Objects::of_final_log(history, &stored_events);
    for attempt in &attempts_with_effect(history, &stored_events) {
        let request = &history.requests[attempt.request as usize];
        objects.add(attempt, request, &stored_events[attempt.request as usize]);
    }
    objects.add_looks(history);
    objects.add_ends();
    summary.streams = objects.streams.len();
    summary.tags = objects.tags.len();
    summary.busiest_stream = objects.streams.values().map(Vec::len).max().unwrap_or(0);
    summary.busiest_tag = objects.tags.values().map(Vec::len).max().unwrap_or(0);
    for (stream, operations) in objects.streams {
        if !is_linearizable::<StreamModel>(&operations) {
            let stream = stream.to_owned();
            return Err(Violation::Stream { stream, operations: listed(&operations) });
        }
    }
    for (tag, operations) in objects.tags {
        if !is_linearizable::<TagModel>(&operations) {
            return Err(Violation::Tag { tag: tag.to_owned(), operations: listed(&operations) });
        }
    }
    Ok(summary)
}

/// The answered attempts, and for each stored request that none of them wrote, its first unanswered attempt.
///
/// That attempt can have taken effect at any time before the final reads, which includes the times of the later ones.
/// Other unanswered attempts had no effect, so any response that depends on them is a violation.
fn attempts_with_effect(history: &History, stored_events: &StoredEvents<'_>) -> Vec<Attempt> {
    let (mut unanswered, mut attempts): (Vec<_>, Vec<_>) =
        history.attempts.iter().cloned().partition(|attempt| attempt.outcome == Outcome::Unknown);
    let has_written = |attempt: &&Attempt| {
        matches!(attempt.outcome, Outcome::Appended { repeated: false, .. } | Outcome::Produced { .. })
    };
    let mut written: BTreeSet<_> = attempts.iter().filter(has_written).map(|attempt| attempt.request).collect();
    unanswered.sort_by_key(|attempt| attempt.begin);
    unanswered.retain(|attempt| !stored_events[attempt.request as usize].is_empty() && written.insert(attempt.request));
    attempts.extend(unanswered.into_iter().map(|attempt| Attempt { end: FINAL_READ - 1, ..attempt }));
    attempts
}

/// Operations by the object they are on.
#[derive(Default)]
struct Objects<'a> {
    streams: BTreeMap<&'a str, Vec<StreamOperation>>,
    tags: BTreeMap<&'a str, Vec<TagOperation>>,
    /// The version and the request of each event in the final log, in order.
    final_streams: BTreeMap<&'a str, Vec<(u64, u32)>>,
    /// The position of each event in the final log, in order.
    final_tags: BTreeMap<&'a str, Vec<u64>>,
}

impl<'a> Objects<'a> {
    fn of_final_log(history: &'a History, stored_events: &StoredEvents<'a>) -> Self {
        let mut objects = Self::default();
        for ((request, number), events) in history.requests.iter().zip(0_u32..).zip(stored_events) {
            for event in events {
                if let (Some(stream), Some(version)) = (&event.stream, event.version) {
                    objects.final_streams.entry(stream).or_default().push((version, number));
                }
                if let Some(tag) = &request.tag {
                    objects.final_tags.entry(tag).or_default().push(event.position);
                }
            }
        }
        objects.final_streams.values_mut().for_each(|events| events.sort_unstable());
        objects.final_tags.values_mut().for_each(|positions| positions.sort_unstable());
        objects
    }

    fn add(&mut self, attempt: &Attempt, request: &'a Request, events: &[&Event]) {
        let Attempt { begin, end, .. } = *attempt;
        let mut written = 0;
        for (stream_index, part) in request.streams.iter().enumerate() {
            let span = written;
            written += usize::from(part.events > 0);
            let found = events.get(request.first_number(stream_index) as usize).and_then(|event| event.version);
            let append = StreamOp::Append {
                request: attempt.request,
                expected: part.expected,
                events: part.events,
                knows_repeats: !request.by_kafka,
            };
            let op = if part.events > 0 { append } else { StreamOp::Check(part.expected) };
            let (op, ret) = match &attempt.outcome {
                // A duplicate gives no information about streams that were only checked.
                Outcome::Appended { repeated: true, .. } | Outcome::Unknown if part.events == 0 => continue,
                Outcome::Appended { .. } if part.events == 0 => (op, StreamRet::Fits),
                Outcome::Appended { spans, repeated, .. } => {
                    let first = spans.get(span).map(|span| span.first_version);
                    (op, StreamRet::Appended { first, repeated: *repeated })
                }
                Outcome::Produced { .. } | Outcome::Unknown => {
                    (op, StreamRet::Appended { first: found, repeated: false })
                }
                Outcome::Refused => (op, StreamRet::Conflict { next: None }),
                Outcome::Conflict(conflicts) => match conflicts.iter().find(|(stream, _)| *stream == stream_index) {
                    Some((_, actual)) => (op, StreamRet::Conflict { next: Some(events_of(*actual)) }),
                    // This stream was checked at the same moment and matched.
                    None => (StreamOp::Check(part.expected), StreamRet::Fits),
                },
                // It was refused for another reason.
                Outcome::ConditionFailed { .. } => continue,
            };
            self.streams.entry(&part.stream).or_default().push(Operation { begin, end, op, ret });
        }
        self.add_tag(attempt, request, events);
    }

    fn add_tag(&mut self, attempt: &Attempt, request: &'a Request, events: &[&Event]) {
        let Some(tag) = &request.tag else { return };
        let after = match &request.condition {
            None => After::Unconditional,
            Some(condition) => condition.after.map_or(After::Nothing, After::Position),
        };
        let mut positions: Vec<u64> = events.iter().map(|event| event.position).collect();
        positions.sort_unstable();
        let ret = match &attempt.outcome {
            Outcome::Appended { repeated, .. } => TagRet::Appended { repeated: *repeated },
            Outcome::Produced { .. } | Outcome::Unknown => TagRet::Appended { repeated: false },
            Outcome::ConditionFailed { position } => TagRet::Refused { position: *position },
            // Refused before the tag was looked at.
            Outcome::Conflict(_) | Outcome::Refused => return,
        };
        let all = self.final_tags.get(tag.as_str()).map_or(&[][..], Vec::as_slice);
        let preceding = all.partition_point(|position| Some(position) < positions.first());
        let op = TagOp::Append { request: attempt.request, after, positions, preceding };
        self.tags.entry(tag).or_default().push(Operation { begin: attempt.begin, end: attempt.end, op, ret });
    }

    fn add_looks(&mut self, history: &'a History) {
        for &Observation { begin, end, ref at } in &history.looks {
            match at {
                Observed::Stream { stream, last_version } => {
                    let ret = StreamRet::Looked { next: last_version.map_or(0, |version| version + 1) };
                    self.streams.entry(stream).or_default().push(Operation {
                        begin,
                        end,
                        op: StreamOp::Observation,
                        ret,
                    });
                }
                Observed::Tag { tag, last_position } => {
                    let ret = TagRet::Looked { last: *last_position };
                    self.tags.entry(tag).or_default().push(Operation { begin, end, op: TagOp::Observation, ret });
                }
            }
        }
    }

    /// Adds the final contents as reads after all other operations.
    fn add_ends(&mut self) {
        let begin = FINAL_READ;
        let end = FINAL_READ + 1;
        for (stream, operations) in &mut self.streams {
            let log = self.final_streams.remove(stream).unwrap_or_default();
            let ret = StreamRet::All(log.into_iter().map(|(_, request)| request).collect());
            operations.push(Operation { begin, end, op: StreamOp::ReadAll, ret });
        }
        for (tag, operations) in &mut self.tags {
            let ret = TagRet::All(self.final_tags.remove(tag).unwrap_or_default());
            operations.push(Operation { begin, end, op: TagOp::ReadAll, ret });
        }
    }
}

fn events_of(actual: Actual) -> u64 {
    match actual {
        Actual::None => 0,
        Actual::At(version) => version + 1,
    }
}

/// Lists operations in start order, for diagnosis.
fn listed<Op: std::fmt::Debug, Ret: std::fmt::Debug>(operations: &[Operation<Op, Ret>]) -> String {
    let mut lines: Vec<_> = operations
        .iter()
        .map(|Operation { begin, end, op, ret }| {
            let answer = if *end == FINAL_READ - 1 { "no answer".to_owned() } else { format!("at {end} {ret:?}") };
            (*begin, format!("\n  at {begin} {op:?}: {answer}"))
        })
        .collect();
    lines.sort();
    lines.into_iter().map(|(_, line)| line).collect()
}

fn count(history: &History, stored_events: &StoredEvents<'_>) -> Summary {
    let mut summary = Summary { events: history.found.all.len(), looks: history.looks.len(), ..Summary::default() };
    let mut unknown = BTreeSet::new();
    for attempt in &history.attempts {
        match attempt.outcome {
            Outcome::Appended { repeated: true, .. } => summary.repeated += 1,
            Outcome::Appended { .. } => summary.appended += 1,
            Outcome::Produced { .. } => summary.produced += 1,
            Outcome::Unknown => {
                summary.unknown += 1;
                summary.unknown_produced += usize::from(history.requests[attempt.request as usize].by_kafka);
                unknown.insert(attempt.request);
            }
            _ => summary.refused += 1,
        }
    }
    summary.unknown_found = unknown.iter().filter(|request| !stored_events[**request as usize].is_empty()).count();
    summary
}
