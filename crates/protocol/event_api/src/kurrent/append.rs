//! Handles KurrentDB's gRPC call `Append`, which adds events to one stream, all of them or none.
//!
//! The client sends the stream and the version that it expects, and then one message for each event. A wrong version is
//! reported in the response, not as an error of the call. `BatchAppend` uses the same functions for each of its
//! appends.
//!
//! The *version* (KurrentDB says *revision*) is the number of an event in its stream. `commit_position` converts
//! between the store's *positions*, which number all events from 0, and the client's, which start at 1. A
//! *soft-deleted* stream can be written again, and a *tombstoned* one is deleted permanently.

use daybook_auth::Operation;
use daybook_event_store::{
    Append, AppendError, Appended, Conflict, EventScope, EventStore, Expected, NewEvent, PendingAppend, StreamAppend,
    StreamName, StreamState,
};
use daybook_types::{Position, StreamVersion};
use tonic::{Status, Streaming};

use super::options::Options;
use super::proposed_event::Proposed;
use super::{commit_position, error_code, expected_revision, ids};
use crate::proto::event_store::client::Empty;
use crate::proto::event_store::client::streams::append_resp::success::{CurrentRevisionOption, PositionOption};
use crate::proto::event_store::client::streams::append_resp::wrong_expected_version as wrong;
use crate::proto::event_store::client::streams::append_resp::{self, Result as Answer, Success, WrongExpectedVersion};
use crate::proto::event_store::client::streams::{AppendReq, AppendResp, append_req};
use crate::uploads::append_sized;

pub(super) async fn append(
    store: &EventStore,
    options: &Options,
    mut requests: Streaming<AppendReq>,
) -> Result<AppendResp, Status> {
    let Some(append_req::Content::Options(head)) = requests.message().await?.and_then(|request| request.content) else {
        return Err(error_code::invalid("the first message of an append must be its options"));
    };
    let stream = ids::stream_name(head.stream_identifier.as_ref())?;
    let expected = expected_revision::of_append(head.expected_stream_revision)?;
    store.authorize_append_to(&stream).map_err(|denied| error_code::denied(&denied))?;

    let mut proposed = Proposed::default();
    while let Some(request) = requests.message().await? {
        let Some(append_req::Content::ProposedMessage(event)) = request.content else {
            return Err(error_code::invalid("after the options of an append only events may follow"));
        };
        proposed
            .push(options, event.id.as_ref(), event.metadata, event.custom_metadata, event.data)
            .map_err(|refused| refused.status(options))?;
    }
    match append_to(store, stream, expected, proposed.events).await {
        Ok(done) => Ok(AppendResp { result: Some(Answer::Success(success(done))) }),
        Err(AppendError::Conflict(conflicts)) if !conflicts.is_empty() => {
            let answer = wrong_expected_version(&conflicts[0]);
            Ok(AppendResp { result: Some(Answer::WrongExpectedVersion(answer)) })
        }
        Err(error) => Err(error_code::of_append("Append", &error)),
    }
}

/// The result of an append to one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AppendOutcome {
    /// The stream's last version; `None` if there is none.
    pub(super) version: Option<StreamVersion>,
    pub(super) position: Option<Position>,
}

/// Appends to one stream. An append is *partly repeated* if the stream already contains some of its events, but not
/// all. This protocol reports that as a conflict.
pub(super) async fn append_to(
    store: &EventStore,
    stream: StreamName,
    expected: Expected,
    events: Vec<NewEvent>,
) -> Result<AppendOutcome, AppendError> {
    begin(store, stream, expected, events).await?.done(store).await
}

/// An append to one stream that was submitted to the log, and whose result is not known yet.
pub(super) struct StartedAppend {
    stream: StreamName,
    expected: Expected,
    /// `None` if it has no events.
    pending: Option<PendingAppend>,
}

/// Begins an append: it is applied after those that were begun before.
pub(super) async fn begin(
    store: &EventStore,
    stream: StreamName,
    expected: Expected,
    events: Vec<NewEvent>,
) -> Result<StartedAppend, AppendError> {
    let pending = if events.is_empty() {
        None
    } else {
        let streams = vec![StreamAppend { stream: stream.clone(), expected, events }];
        Some(append_sized(Append { streams, ..Append::default() }, |append| store.begin_append(append)).await?)
    };
    Ok(StartedAppend { stream, expected, pending })
}

impl StartedAppend {
    pub(super) async fn done(self, store: &EventStore) -> Result<AppendOutcome, AppendError> {
        let Self { stream, expected, pending } = self;
        let Some(pending) = pending else { return look_at(store, stream, expected).await };
        match store.finish_append(pending).await {
            Ok(appended) => Ok(done(&appended)),
            Err(AppendError::PartlyRepeated { stream }) => Err(match store.stream_info(&stream).await {
                Ok(info) => AppendError::Conflict(vec![Conflict { stream, expected, actual: info.state }]),
                Err(_) => AppendError::PartlyRepeated { stream },
            }),
            Err(error) => Err(error),
        }
    }
}

/// An append without events only checks the expected version.
async fn look_at(store: &EventStore, stream: StreamName, expected: Expected) -> Result<AppendOutcome, AppendError> {
    store.authorize(Operation::Write, EventScope::Stream(&stream))?;
    // The answer comes from a local read, so first wait until this member has applied all acknowledged writes.
    store.shard().catch_up().await?;
    let Ok(info) = store.stream_info(&stream).await else { return Err(AppendError::Empty) };
    match info.state {
        StreamState::Tombstoned => Err(AppendError::Tombstoned { stream }),
        actual if !expected_revision::met(expected, actual) => {
            Err(AppendError::Conflict(vec![Conflict { stream, expected, actual }]))
        }
        StreamState::At(version) | StreamState::SoftDeleted(version) => {
            Ok(AppendOutcome { version: Some(version), position: None })
        }
        StreamState::None => Ok(AppendOutcome { version: None, position: None }),
    }
}

fn done(appended: &Appended) -> AppendOutcome {
    let stream = appended.streams.first();
    AppendOutcome {
        version: stream.map(|stream| stream.last_version),
        position: stream.map(|stream| stream.last_position).or(appended.last_position),
    }
}

fn success(done: AppendOutcome) -> Success {
    Success {
        current_revision_option: Some(match done.version {
            Some(version) => CurrentRevisionOption::CurrentRevision(version.0),
            None => CurrentRevisionOption::NoStream(Empty {}),
        }),
        position_option: Some(match done.position {
            Some(position) => PositionOption::Position(append_resp::Position {
                commit_position: commit_position::of(position.0),
                prepare_position: commit_position::of(position.0),
            }),
            None => PositionOption::NoPosition(Empty {}),
        }),
    }
}

/// Fills both sets of fields, because clients of release 20.6.0 read their own.
fn wrong_expected_version(conflict: &Conflict) -> WrongExpectedVersion {
    let current = u64::try_from(expected_revision::actual_version(conflict.actual)).ok();
    let (old_expected, new_expected) = match conflict.expected {
        Expected::Any => {
            (wrong::ExpectedRevisionOption2060::Any2060(Empty {}), wrong::ExpectedRevisionOption::ExpectedAny(Empty {}))
        }
        Expected::Exists | Expected::SoftDeleted => (
            wrong::ExpectedRevisionOption2060::StreamExists2060(Empty {}),
            wrong::ExpectedRevisionOption::ExpectedStreamExists(Empty {}),
        ),
        Expected::NoStream => (
            wrong::ExpectedRevisionOption2060::ExpectedRevision2060(u64::MAX),
            wrong::ExpectedRevisionOption::ExpectedNoStream(Empty {}),
        ),
        Expected::Exact(version) => (
            wrong::ExpectedRevisionOption2060::ExpectedRevision2060(version.0),
            wrong::ExpectedRevisionOption::ExpectedRevision(version.0),
        ),
    };
    WrongExpectedVersion {
        current_revision_option_20_6_0: Some(match current {
            Some(version) => wrong::CurrentRevisionOption2060::CurrentRevision2060(version),
            None => wrong::CurrentRevisionOption2060::NoStream2060(Empty {}),
        }),
        expected_revision_option_20_6_0: Some(old_expected),
        current_revision_option: Some(match current {
            Some(version) => wrong::CurrentRevisionOption::CurrentRevision(version),
            None => wrong::CurrentRevisionOption::CurrentNoStream(Empty {}),
        }),
        expected_revision_option: Some(new_expected),
    }
}
