//! Decides whether events may be appended to a stream, as KurrentDB does.
//!
//! A client says at which version it expects the stream, so that it notices a concurrent writer. But if its first
//! attempt has succeeded and the answer was lost, the version of its retry is wrong too. So the ids of the new events
//! are compared with the stored ones, and a retry gets the original answer. This is a pure function of the stream, the
//! expected version and the ids.
//!
//! The rules are written down in `docs/reference/event-store.md`.
//!
//! A *soft-deleted* stream can be written again, and continues with its next version; `created_version` is its first
//! version since then. A *tombstoned* stream is deleted permanently. `Imported` is the expectation of a source that
//! copies a stream with its original versions. The id 0 means that an event has none.

use daybook_command::{ActualVersion, ExpectedVersion};
use daybook_record::event::DELETED;
use daybook_types::StreamVersion;

use crate::event_stream::stored::Stream;

/// Number of recent events searched for a repeated append when no exact version is expected.
pub const IDEMPOTENCE_WINDOW: u64 = 512;

/// What to do with an append to one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamDecision {
    /// Append; the first event gets this version.
    Take(StreamVersion),
    /// All events already exist, starting at this version.
    Repeated(StreamVersion),
    PartlyRepeated,
    Conflict(ActualVersion),
    Tombstoned,
}

/// Where the events would be if the append is a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repeat {
    /// From this version on.
    At(StreamVersion),
    /// Anywhere among the last events.
    Anywhere,
}

/// `ids` are the ids of the new events for this stream, and empty if it is only checked. `stored_ids` returns the ids
/// of existing events in a version range, in order.
pub(crate) fn judge<E>(
    stream: Option<&Stream>,
    expected: ExpectedVersion,
    ids: &[u64],
    mut stored_ids: impl FnMut(StreamVersion, StreamVersion) -> Result<Vec<u64>, E>,
) -> Result<StreamDecision, E> {
    let actual = stream.map_or(ActualVersion::None, Stream::actual);
    let next = stream.map_or(StreamVersion(0), |stream| stream.next);
    let created_version = stream.map_or(StreamVersion(0), |stream| stream.created_version);
    if actual == ActualVersion::Tombstoned {
        return Ok(StreamDecision::Tombstoned);
    }
    let fits = fits(expected, actual);
    if ids.is_empty() {
        return Ok(if fits { StreamDecision::Take(next) } else { StreamDecision::Conflict(actual) });
    }
    // After a deletion, the same ids count as new events.
    let is_written = matches!(actual, ActualVersion::At(_));
    let repeat = match expected {
        ExpectedVersion::Any | ExpectedVersion::Exists => Some(Repeat::Anywhere),
        ExpectedVersion::NoStream | ExpectedVersion::SoftDeleted => Some(Repeat::At(created_version)),
        ExpectedVersion::Exact(version) if version.0 < next.0 && version.next() >= created_version => {
            Some(Repeat::At(version.next()))
        }
        ExpectedVersion::Imported(first) if fits => return Ok(StreamDecision::Take(first)),
        ExpectedVersion::Exact(_) | ExpectedVersion::Imported(_) => None,
    };
    let found = match repeat {
        Some(repeat) if is_written && !(fits && matches!(repeat, Repeat::At(_))) => {
            look_for(repeat, ids, created_version, next, &mut stored_ids)?
        }
        _ => None,
    };
    Ok(match found {
        Some(verdict) => verdict,
        None if fits => StreamDecision::Take(next),
        None => StreamDecision::Conflict(actual),
    })
}

/// Whether the stream's state satisfies the expectation. A permanently deleted stream never does.
pub(crate) fn fits(expected: ExpectedVersion, actual: ActualVersion) -> bool {
    match (expected, actual) {
        (_, ActualVersion::Tombstoned) => false,
        (ExpectedVersion::Any, _)
        | (ExpectedVersion::NoStream, ActualVersion::None | ActualVersion::SoftDeleted(_))
        | (ExpectedVersion::Exists, ActualVersion::At(_))
        | (ExpectedVersion::SoftDeleted, ActualVersion::SoftDeleted(_)) => true,
        (ExpectedVersion::Exact(version), ActualVersion::At(last) | ActualVersion::SoftDeleted(last)) => {
            version == last
        }
        (ExpectedVersion::Imported(first), ActualVersion::None) => first < DELETED,
        (ExpectedVersion::Imported(first), ActualVersion::At(last) | ActualVersion::SoftDeleted(last)) => {
            last < first && first < DELETED
        }
        _ => false,
    }
}

fn look_for<E>(
    repeat: Repeat,
    ids: &[u64],
    created_version: StreamVersion,
    next: StreamVersion,
    stored_ids: &mut impl FnMut(StreamVersion, StreamVersion) -> Result<Vec<u64>, E>,
) -> Result<Option<StreamDecision>, E> {
    let count = ids.len() as u64;
    let (from, stored) = match repeat {
        Repeat::At(from) => (from, stored_ids(from, StreamVersion(from.0.saturating_add(count)).min(next))?),
        Repeat::Anywhere => {
            let window = IDEMPOTENCE_WINDOW.max(count);
            let from = StreamVersion(next.0.saturating_sub(window)).max(created_version);
            (from, stored_ids(from, next)?)
        }
    };
    let is_same = |stored: &u64, id: &u64| *id != 0 && stored == id;
    let first = match repeat {
        Repeat::At(_) => 0,
        Repeat::Anywhere => match stored.iter().position(|stored| is_same(stored, &ids[0])) {
            Some(first) => first,
            None => {
                let is_known = |id: &u64| stored.iter().any(|stored| is_same(stored, id));
                return Ok(ids[1..].iter().any(is_known).then_some(StreamDecision::PartlyRepeated));
            }
        },
    };
    let same = stored[first..].iter().zip(ids).take_while(|(stored, id)| is_same(stored, id)).count();
    Ok(match same {
        0 => None,
        same if same == ids.len() => Some(StreamDecision::Repeated(from.plus(first as u64))),
        _ => Some(StreamDecision::PartlyRepeated),
    })
}
