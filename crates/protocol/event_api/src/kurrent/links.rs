//! Resolves links. A link is an event of type `$>` that refers to another event; its data is `version@stream`. Any client may
//! write links.

use daybook_auth::Operation;
use daybook_event_store::{Direction, EventScope, EventStore, ReadError, Recorded, StreamFrom, StreamName};
use daybook_types::StreamVersion;

use super::event::{ClientEvent, ResolvedEvent};

pub(super) const LINK_TYPE: &str = "$>";

/// Returns the event, resolving it if it is a link and `follow_links` is set. A link to a stream that the client may not
/// read stays unresolved.
pub(crate) async fn resolve(
    store: &EventStore,
    recorded: Recorded,
    follow_links: bool,
) -> Result<ResolvedEvent, ReadError> {
    if !follow_links || recorded.event_type != LINK_TYPE {
        return Ok(ResolvedEvent::plain(ClientEvent::of(recorded)));
    }
    let event =
        match target(&recorded.data).filter(|(stream, _)| store.allows(Operation::Read, EventScope::Stream(stream))) {
            Some((stream, version)) => read_one(store, &stream, version).await?.map(ClientEvent::of),
            None => None,
        };
    let link = ClientEvent::of(recorded);
    Ok(ResolvedEvent { event, position: link.position, link: Some(link) })
}

/// Parses the target of a link from its data.
pub(super) fn target(data: &[u8]) -> Option<(StreamName, StreamVersion)> {
    let (version, stream) = std::str::from_utf8(data).ok()?.split_once('@')?;
    Some((StreamName::new(stream).ok()?, StreamVersion(version.parse().ok()?)))
}

async fn read_one(
    store: &EventStore,
    stream: &StreamName,
    version: StreamVersion,
) -> Result<Option<Recorded>, ReadError> {
    match store.read_stream(stream, StreamFrom::Version(version), Direction::Forwards, 1).await {
        Ok(page) => Ok(page.events.into_iter().find(|event| event.version == Some(version))),
        Err(
            ReadError::NoStream { .. }
            | ReadError::SoftDeleted { .. }
            | ReadError::Tombstoned { .. }
            | ReadError::SystemStream { .. },
        ) => Ok(None),
        Err(error) => Err(error),
    }
}
