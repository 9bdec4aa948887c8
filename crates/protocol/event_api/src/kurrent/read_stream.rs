//! Answers a KurrentDB client that reads a number of events from one stream. It reads page after page from the store,
//! and sends each event as one message. A missing stream is reported in a message too, as in KurrentDB.
//!
//! A *revision* (or *version*) is the number of an event in its stream. `links::resolve` adds the target of a *link*,
//! an event that refers to another one. A *soft-deleted* stream can be written again, and counts as missing until then.

use daybook_event_store::{Direction, EventStore, ReadError, StreamFrom, StreamName};

use super::options::READ_PAGE_EVENTS;
use super::read::EventFormat;
use super::response_stream::{Answers, End};
use super::{error_code, ids, links};
use crate::proto::event_store::client::streams::ReadResp;
use crate::proto::event_store::client::streams::read_resp::{Content, StreamNotFound};

pub(super) async fn read(
    store: &EventStore,
    name: &StreamName,
    from: StreamFrom,
    direction: Direction,
    count: u64,
    how: EventFormat,
    answers: &Answers<ReadResp>,
) -> Result<(), End> {
    let mut left = count;
    let mut next = Some(from);
    let mut head = None;
    while let (Some(from), 1..) = (next, left) {
        let page = match store.read_stream(name, from, direction, page_events(left)).await {
            Ok(page) => page,
            Err(ReadError::NoStream { .. } | ReadError::SoftDeleted { .. }) if left == count => {
                return Ok(answers.send(not_found(name)).await?);
            }
            // The stream was deleted during the read, so the read ends.
            Err(ReadError::NoStream { .. } | ReadError::SoftDeleted { .. }) => return Ok(()),
            Err(error) => return Err(error_code::of_read(&error).into()),
        };
        for recorded in page.events {
            let resolved = links::resolve(store, recorded, how.follow_links).await;
            let resolved = resolved.map_err(|error| error_code::of_read(&error))?;
            answers.send(resolved.answer(how.id_form)).await?;
            left = left.saturating_sub(1);
        }
        next = page.next.map(StreamFrom::Version);
        head = Some(page.info.next_version.0);
    }
    match head {
        Some(head) if how.send_stream_bounds => send_stream_bounds(from, direction, left == count, head, answers).await,
        _ => Ok(()),
    }
}

/// The size of the next page, given the number of events left to read.
pub(super) fn page_events(left: u64) -> usize {
    usize::try_from(left).unwrap_or(usize::MAX).min(READ_PAGE_EVENTS)
}

pub(super) fn not_found(name: &StreamName) -> ReadResp {
    let not_found = StreamNotFound { stream_identifier: Some(ids::stream_identifier(name.as_str())) };
    ReadResp { content: Some(Content::StreamNotFound(not_found)) }
}

/// Sends the stream's last revision. Before that, a forward read that found no events, and did not begin at the end, is
/// told `next_revision` as the first revision, because that is the next one that it can read.
async fn send_stream_bounds(
    from: StreamFrom,
    direction: Direction,
    found_none: bool,
    next_revision: u64,
    answers: &Answers<ReadResp>,
) -> Result<(), End> {
    let began_elsewhere = match from {
        StreamFrom::Start => next_revision != 0,
        StreamFrom::Version(version) => version.0 != next_revision,
        StreamFrom::End => false,
    };
    if found_none && direction == Direction::Forwards && began_elsewhere {
        answers.send(ReadResp { content: Some(Content::FirstStreamPosition(next_revision)) }).await?;
    }
    if let Some(last) = next_revision.checked_sub(1) {
        answers.send(ReadResp { content: Some(Content::LastStreamPosition(last)) }).await?;
    }
    Ok(())
}
