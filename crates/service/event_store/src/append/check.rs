//! Validates an append of events before it is proposed to the log: its streams, its events and their metadata.
//!
//! These checks need no state, so they can run on the caller's thread. They also limit the size of an append, because
//! all other writers wait while apply processes it.
//!
//! *Apply* is the step in which every member executes a command of the log. It checks the expected versions, and adds
//! an index entry for each event and each of its *tags*, the labels by which events can be queried.

use std::collections::HashSet;

use daybook_record::event::{INDEX_ENTRIES_MAX, NewEvent, StreamSettings, header};

use super::{Append, AppendError, StreamAppend, new_event_id};

/// The number of streams in one append is limited, because apply looks up each of them in the index store.
const STREAMS_MAX: usize = 10_000;

/// Also assigns ids to events that have none.
pub(super) fn check(append: &mut Append) -> Result<(), AppendError> {
    let events = append.streams.iter().flat_map(|stream| &stream.events).chain(&append.events);
    let entries: usize = events.map(|event| 1 + event.tags.len()).sum();
    for (what, count, max) in
        [("streams", append.streams.len(), STREAMS_MAX), ("events and tags", entries, INDEX_ENTRIES_MAX)]
    {
        if count > max {
            return Err(AppendError::TooMany { what, count, max });
        }
    }
    let mut names = HashSet::new();
    for StreamAppend { stream, events, .. } in &mut append.streams {
        if !names.insert(stream.clone()) {
            return Err(AppendError::RepeatedStream { stream: stream.clone() });
        }
        check_events(events)?;
        // A metadata stream, such as `$$order-17`, describes another stream. Its events have that stream's settings.
        if stream.described().is_some() {
            for event in events.iter().filter(|event| event.event_type == header::METADATA_TYPE) {
                let settings = StreamSettings::parse(&event.data)
                    .map_err(|fault| AppendError::Metadata { cause: fault.to_string() })?;
                if settings.is_deleted() {
                    refuse_accidental_deletion(&event.data)?;
                }
                StreamSettings::refuse_access_list(stream.as_str().as_bytes(), &event.data)
                    .map_err(|fault| AppendError::Metadata { cause: fault.to_string() })?;
            }
        }
    }
    check_events(&mut append.events)
}

/// The metadata of a soft deletion stays the latest one when its stream is written again. A client that reads it,
/// changes another field and writes the result would delete the new events too. The field `$tb` (truncate before) has a
/// special value in that metadata.
fn refuse_accidental_deletion(metadata: &[u8]) -> Result<(), AppendError> {
    let without_spaces = metadata.iter().copied().filter(|byte| !byte.is_ascii_whitespace());
    if without_spaces.eq(StreamSettings::deleted_json().bytes()) {
        return Ok(());
    }

    let cause = "this $tb deletes the stream, and can be left from an earlier deletion; to change other fields, set $tb to \
                 the first version to keep; to delete the stream, use a delete request";
    Err(AppendError::Metadata { cause: cause.to_owned() })
}

fn check_events(events: &mut [NewEvent]) -> Result<(), AppendError> {
    for event in &mut *events {
        if event.id.is_empty() {
            event.id = new_event_id();
        }
        if let Some((name, _)) = event.headers.iter().find(|(name, _)| header::is_reserved(name)) {
            return Err(AppendError::ReservedHeader { name: name.clone() });
        }
    }
    let mut ids = HashSet::with_capacity(events.len());
    match events.iter().find(|event| !ids.insert(event.id.as_str())) {
        Some(event) => Err(AppendError::RepeatedId { id: event.id.clone() }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
