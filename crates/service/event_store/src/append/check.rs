//! The checks of an append that need no state, including the limits on the work that it gives apply.

use std::collections::HashSet;

use daybook_record::event::{INDEX_ENTRIES_MAX, NewEvent, StreamSettings, header};

use super::{Append, AppendError, StreamAppend, new_event_id};

/// Apply looks up each stream in the index store.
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
        if stream.described().is_some() {
            for event in events.iter().filter(|event| event.event_type == header::METADATA_TYPE) {
                StreamSettings::parse(&event.data)
                    .map_err(|fault| AppendError::Metadata { cause: fault.to_string() })?;
                StreamSettings::refuse_access_list(stream.as_str().as_bytes(), &event.data)
                    .map_err(|fault| AppendError::Metadata { cause: fault.to_string() })?;
            }
        }
    }
    check_events(&mut append.events)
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
