//! Performs one atomic append to several streams, for KurrentDB's newer gRPC protocol (`v2`).
//!
//! The request has records, and *checks*, each of which expects a state of one stream. A stream can be checked without
//! being written. This file converts the request into one append of the event store. If that is refused, it reports all
//! failed checks by their index, as clients expect.
//!
//! A *soft-deleted* stream can be written again, and a *tombstoned* one is deleted permanently. The constants of
//! `expected_revision` are the protocol's negative numbers for these and other special states.

use std::collections::HashMap;

use daybook_event_store::{
    Append, AppendError, Appended, EventStore, Expected, ReadError, StreamAppend, StreamName, StreamState,
};
use tonic::Status;

use super::expected_revision;
use super::options::Options;
use super::streams_v2::stream_name;
use super::v2_error::{self, Violation};
use super::v2_record::{self, Sizes};
use crate::proto::kurrentdb::protocol::v2::streams::{AppendRecordsRequest, ConsistencyCheck, consistency_check};
use crate::uploads::append_sized;

/// Streams to check come first, in the order of their checks: by that order failures are numbered.
#[derive(Debug)]
pub(super) struct Transaction {
    streams: Vec<StreamAppend>,
    checks: Vec<Check>,
}

/// The check for one stream, kept while the transaction is in flight.
#[derive(Clone, Debug)]
struct Check {
    stream: StreamName,
    /// The protocol's number, because the store's type lacks one of the values.
    expected: i64,
    is_written: bool,
}

impl Transaction {
    pub(super) fn of(request: AppendRecordsRequest, options: &Options) -> Result<Self, Status> {
        if request.records.is_empty() {
            return Err(v2_error::bad_request("records", "Append records request must contain at least one record."));
        }
        let mut transaction = Self { streams: Vec::new(), checks: Vec::new() };
        let mut indexes = HashMap::new();
        for check in request.checks {
            let (stream, expected) = checked(check)?;
            if indexes.insert(stream.clone(), transaction.streams.len()).is_some() {
                return Err(v2_error::bad_request("checks", "Each stream can only appear once in consistency checks."));
            }
            transaction.add(stream, expected);
        }
        let mut sizes = Sizes::default();
        for record in request.records {
            let stream = stream_name(record.stream.as_deref().unwrap_or_default())?;
            let index = *indexes
                .entry(stream.clone())
                .or_insert_with(|| transaction.add(stream.clone(), expected_revision::ANY));
            let event = v2_record::event(record, stream.as_str(), options, &mut sizes)?;
            transaction.streams[index].events.push(event);
            transaction.checks[index].is_written = true;
        }
        Ok(transaction)
    }

    pub(super) async fn append(mut self, store: &EventStore) -> Result<Appended, Status> {
        self.leave_out_the_tombstoned(store).await?;
        let Self { streams, checks } = self;
        match append_sized(Append { streams, ..Append::default() }, |append| store.append(append)).await {
            Ok(appended) => Ok(appended),
            Err(AppendError::Conflict(conflicts)) => {
                let actual: HashMap<_, _> =
                    conflicts.into_iter().map(|conflict| (conflict.stream, conflict.actual)).collect();
                Err(v2_error::violations(&violations(&checks, |stream| actual.get(stream).copied())))
            }
            // The store reports only this violation, but clients expect all of them.
            Err(AppendError::Tombstoned { .. }) => Err(violations_now(store, &checks).await?),
            Err(error) => Err(v2_error::of_append(&error)),
        }
    }

    /// Adds a stream and returns its index.
    fn add(&mut self, stream: StreamName, expected: i64) -> usize {
        let store_expects = expected_revision::of_number(expected).unwrap_or(Expected::Any);
        self.checks.push(Check { stream: stream.clone(), expected, is_written: false });
        self.streams.push(StreamAppend { stream, expected: store_expects, events: Vec::new() });
        self.streams.len() - 1
    }

    /// A permanently deleted stream that is only checked counts as *no stream*, but the store refuses every append that
    /// names it. Such a deletion is final, so it can be checked here and left out of the append.
    async fn leave_out_the_tombstoned(&mut self, store: &EventStore) -> Result<(), Status> {
        let mut left_out = Vec::new();
        for (index, check) in self.checks.iter().enumerate() {
            if check.expected != expected_revision::TOMBSTONED
                && (check.is_written || check.expected != expected_revision::NO_STREAM)
            {
                continue;
            }
            let is_tombstoned = state(store, &check.stream).await? == StreamState::Tombstoned;
            if is_tombstoned && !check.is_written {
                left_out.push(index);
            } else if check.expected == expected_revision::TOMBSTONED {
                return Err(violations_now(store, &self.checks).await?);
            }
        }
        for index in left_out.into_iter().rev() {
            self.streams.remove(index);
        }
        Ok(())
    }
}

fn checked(check: ConsistencyCheck) -> Result<(StreamName, i64), Status> {
    let Some(consistency_check::Type::StreamState(check)) = check.r#type else {
        return Err(v2_error::bad_request("checks", "Each consistency check must specify a type."));
    };
    let stream = stream_name(&check.stream)?;
    match check.expected_state {
        0..
        | expected_revision::NO_STREAM
        | expected_revision::EXISTS
        | expected_revision::DELETED
        | expected_revision::TOMBSTONED => Ok((stream, check.expected_state)),
        _ => Err(v2_error::bad_request(
            "checks",
            "Expected state must be a revision, -1 (no stream), -4 (exists), -5 (deleted) or -6 (tombstoned).",
        )),
    }
}

/// The checks that fail for the current state of the streams.
async fn violations_now(store: &EventStore, checks: &[Check]) -> Result<Status, Status> {
    let mut actual = HashMap::new();
    for check in checks {
        let state = state(store, &check.stream).await?;
        if !holds(check, state) {
            actual.insert(check.stream.clone(), state);
        }
    }
    match violations(checks, |stream| actual.get(stream).copied()) {
        // A stream that was only checked was permanently deleted meanwhile, which satisfies the check.
        found if found.is_empty() => {
            Err(v2_error::not_ready("a checked stream was just deleted; try again".to_owned()))
        }
        found => Ok(v2_error::violations(&found)),
    }
}

fn violations(checks: &[Check], actual: impl Fn(&StreamName) -> Option<StreamState>) -> Vec<Violation> {
    let violation = |(index, check): (usize, &Check)| {
        Some(Violation {
            check: index,
            stream: check.stream.as_str().to_owned(),
            expected: check.expected,
            actual: expected_revision::actual_state(actual(&check.stream)?),
        })
    };
    checks.iter().enumerate().filter_map(violation).collect()
}

fn holds(check: &Check, actual: StreamState) -> bool {
    match (actual, expected_revision::of_number(check.expected)) {
        (StreamState::Tombstoned, _) => {
            !check.is_written && matches!(check.expected, expected_revision::NO_STREAM | expected_revision::TOMBSTONED)
        }
        (actual, Some(expected)) => expected_revision::met(expected, actual),
        (_, None) => false,
    }
}

async fn state(store: &EventStore, stream: &StreamName) -> Result<StreamState, Status> {
    match store.stream_info(stream).await {
        Ok(info) => Ok(info.state),
        Err(ReadError::Denied(denied)) => Err(v2_error::of_append(&denied.into())),
        Err(error) => Err(v2_error::malfunction(error.to_string())),
    }
}
