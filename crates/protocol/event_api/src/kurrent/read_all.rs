//! Answers a KurrentDB client that reads a number of events from `$all`, the sequence of all events. It reads page
//! after page from the store, and sends the events that pass the client's filter.
//!
//! The *virtual* streams `$ce-<category>` and `$et-<type>` are read here too, because they are not stored, but are
//! `$all` with a filter.
//!
//! A *position* is the number of an event in `$all`. One page scans at most `READ_LOOK_EVENTS` events, so it can be
//! empty before the end. `links::resolve` adds the target of a *link*, an event that refers to another one, and
//! `stream.show` presents an event as such a link.

use daybook_event_store::{AllFrom, Direction, EventStore, StreamFrom, StreamName};
use daybook_types::Position;

use super::category_and_type_streams::Virtual;
use super::error_code;
use super::filter::EventFilter;
use super::links;
use super::options::{READ_LOOK_EVENTS, READ_PAGE_EVENTS};
use super::read::EventFormat;
use super::read_stream::{not_found, page_events};
use super::response_stream::{Answers, End};
use crate::proto::event_store::client::streams::ReadResp;

pub(super) async fn read(
    store: &EventStore,
    mut from: AllFrom,
    wanted: &EventFilter,
    direction: Direction,
    count: u64,
    how: EventFormat,
    answers: &Answers<ReadResp>,
) -> Result<(), End> {
    let mut left = count;
    while left > 0 {
        // With a filter applied here, any number of events may have to be read for one match.
        let page_events = if wanted.is_applied_by_store() { page_events(left) } else { READ_PAGE_EVENTS };
        let page = store.read_all(from, direction, &wanted.filter, page_events, READ_LOOK_EVENTS).await;
        let page = page.map_err(|error| error_code::of_read(&error))?;
        for recorded in page.events {
            if left == 0 {
                break;
            }
            if !wanted.passes(&recorded)? {
                continue;
            }
            let resolved = links::resolve(store, recorded, how.follow_links).await;
            let resolved = resolved.map_err(|error| error_code::of_read(&error))?;
            answers.send(resolved.answer(how.id_form)).await?;
            left -= 1;
        }
        if page.at_end {
            break;
        }
        from = page.next;
    }
    Ok(())
}

#[allow(clippy::too_many_arguments)]
pub(super) async fn read_virtual(
    store: &EventStore,
    stream: &Virtual,
    name: &StreamName,
    from: StreamFrom,
    direction: Direction,
    count: u64,
    how: EventFormat,
    answers: &Answers<ReadResp>,
) -> Result<(), End> {
    let mut left = count;
    let mut next = all_from(from, direction);
    while left > 0 {
        let page = store.read_all(next, direction, &stream.filter, page_events(left), READ_LOOK_EVENTS).await;
        let page = page.map_err(|error| error_code::of_read(&error))?;
        for recorded in page.events {
            answers.send(stream.show(recorded, how.follow_links).answer(how.id_form)).await?;
            left = left.saturating_sub(1);
        }
        if page.at_end {
            break;
        }
        next = page.next;
    }
    // Only a read of the whole stream shows that it is missing: a read from a revision may just be past the end.
    let whole =
        matches!((from, direction), (StreamFrom::Start, Direction::Forwards) | (StreamFrom::End, Direction::Backwards));
    if left == count && count > 0 && whole {
        answers.send(not_found(name)).await?;
    }
    Ok(())
}

/// The revisions of a virtual stream are positions. A backward read of a stream includes the given revision, but one of
/// `$all` starts below it.
pub(super) fn all_from(from: StreamFrom, direction: Direction) -> AllFrom {
    match (from, direction) {
        (StreamFrom::Start, Direction::Forwards) => AllFrom::Start,
        // In KurrentDB, this read returns only the first event. The position of that event is unknown for a virtual
        // stream, so this reads backwards from position 0, which returns nothing.
        (StreamFrom::Start, Direction::Backwards) => AllFrom::Position(Position(0)),
        (StreamFrom::End, _) => AllFrom::End,
        (StreamFrom::Version(version), Direction::Forwards) => AllFrom::Position(Position(version.0)),
        (StreamFrom::Version(version), Direction::Backwards) => {
            AllFrom::Position(Position(version.0.saturating_add(1)))
        }
    }
}
