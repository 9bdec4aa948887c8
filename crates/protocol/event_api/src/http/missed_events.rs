//! Adds the events that a writer has missed to the error of a refused append.
//!
//! Suppose that a client expects version 3 of a stream, but another writer has added versions 4 and 5. The client must
//! read those before it can decide again. With `missed_events=true`, the error already contains them, which saves a
//! request.
//!
//! An append can also have a *condition*: that no event after a given position matches a query on types and tags. If
//! that fails, the missed events are those that match. `stage` says how far the append must have come before the
//! answer. At an early stage, the result can be `None`, because the outcome is not known yet.

use daybook_command::Stage;
use daybook_event_store::{
    AllFrom, Append, AppendError, Appended, Condition, Conflict, Direction, EventStore, Expected, Filter, ReadError,
    Recorded, StreamFrom, StreamState,
};
use daybook_listen::route::Problem;
use daybook_types::{Position, StreamVersion};

use super::limits::{PAGE_BYTES_MAX, PAGE_EVENTS_DEFAULT, PAGE_SCANNED_EVENTS_MAX};
use super::parameters::Parameters;

pub const PARAMETER: &str = "missed_events";

/// The first page of the events that a writer has not seen.
#[derive(Default)]
struct Missed {
    events: Vec<Recorded>,
    has_more: bool,
}

/// Appends. If the request has `missed_events=true`, a conflict or a failed condition includes the missed events.
pub async fn append(
    store: &EventStore,
    append: Append,
    stage: Stage,
    parameters: &Parameters,
) -> Result<Option<Appended>, Problem> {
    if !parameters.flag(PARAMETER, false)? {
        return Ok(store.append_until(append, stage).await?);
    }
    let condition = append.condition.clone();
    let error = match store.append_until(append, stage).await {
        Ok(appended) => return Ok(appended),
        Err(error) => error,
    };
    let missed = match (&error, condition) {
        (AppendError::Conflict(conflicts), _) => of_streams(store, conflicts).await,
        (AppendError::ConditionFailed { .. }, Some(condition)) => of_condition(store, condition).await,
        _ => return Err(error.into()),
    };
    // A failed read must not hide the refusal. The client's own read reports it.
    let missed = missed.unwrap_or(Missed { events: Vec::new(), has_more: true });
    let mut events = Vec::new();
    super::write_json::events(&mut events, &missed.events);
    Err(Problem::from(error).with_events(&events).with("more_events", missed.has_more))
}

async fn of_streams(store: &EventStore, conflicts: &[Conflict]) -> Result<Missed, ReadError> {
    let mut missed = Missed::default();
    for conflict in conflicts.iter().filter(|conflict| matches!(conflict.actual, StreamState::At(_))) {
        let room = PAGE_EVENTS_DEFAULT - missed.events.len();
        if room == 0 || missed.events.iter().map(Recorded::bytes).sum::<usize>() > PAGE_BYTES_MAX {
            return Ok(Missed { has_more: true, ..missed });
        }
        let from = match conflict.expected {
            Expected::Exact(version) => StreamFrom::Version(StreamVersion(version.0.saturating_add(1))),
            _ => StreamFrom::Start,
        };
        let page = store.read_stream(&conflict.stream, from, Direction::Forwards, room).await?;
        missed.has_more |= page.next.is_some();
        missed.events.extend(page.events);
    }
    Ok(missed)
}

async fn of_condition(store: &EventStore, condition: Condition) -> Result<Missed, ReadError> {
    let from = condition.after.map(Position::next).map_or(AllFrom::Start, AllFrom::Position);
    // `without_hidden` omits the events that a deletion or a limit of their stream has hidden.
    let filter = Filter { query: condition.unless, without_hidden: true, ..Filter::default() };
    let page = store.read_all(from, Direction::Forwards, &filter, PAGE_EVENTS_DEFAULT, PAGE_SCANNED_EVENTS_MAX).await?;
    Ok(Missed { events: page.events, has_more: !page.at_end })
}
