//! Provides KurrentDB's streams `$ce-<category>` and `$et-<type>`, which have all events of one category or of one
//! type. A *link* is an event that refers to another one, and a *revision* is KurrentDB's word for a version.
//!
//! KurrentDB's system projections store these streams as links. Here they are not stored: a read builds the links from the events
//! of the category or type. The revision of a link is the position of its event, so revisions increase with gaps, and a client
//! can resume after any of them. A hidden event has no link, whereas KurrentDB keeps a link that does not resolve.
//!
//! A *category* is the part of a stream's name before the first hyphen, and a *position* is the number of an event
//! among all events. An event is *hidden* if it is still stored, but its stream was deleted or truncated.

use bytes::Bytes;
use daybook_event_store::{Filter, Recorded, StreamName};

use super::event::{self, ClientEvent, OCTETS, ResolvedEvent};
use super::ids;
use super::links::LINK_TYPE;

const CATEGORY_PREFIX: &str = "$ce-";
const TYPE_PREFIX: &str = "$et-";

/// A stream that is computed when it is read.
#[derive(Clone, Debug)]
pub(crate) struct Virtual {
    name: StreamName,
    pub(crate) filter: Filter,
}

impl Virtual {
    /// The stream of this name, if it is a virtual one.
    pub(crate) fn of(name: &StreamName) -> Option<Self> {
        let filter = if let Some(category) = name.as_str().strip_prefix(CATEGORY_PREFIX) {
            Filter { category: Some(category.to_owned()), ..Filter::default() }
        } else {
            Filter::of_type(name.as_str().strip_prefix(TYPE_PREFIX)?)
        };
        Some(Self { name: name.clone(), filter })
    }

    /// Presents an event of the category or type as a link of this stream.
    pub(crate) fn show(&self, recorded: Recorded, follow_links: bool) -> ResolvedEvent {
        let position = recorded.position.0;
        let (stream, revision) = event::stream_and_revision(&recorded);
        let link = ClientEvent {
            id: ids::event_id(&format!("{}/{position}", self.name)),
            stream: self.name.as_str().to_owned(),
            revision: position,
            position,
            metadata: event::metadata(LINK_TYPE.to_owned(), OCTETS, recorded.recorded.0),
            custom_metadata: Bytes::new(),
            data: Bytes::from(format!("{revision}@{stream}")),
        };
        if follow_links {
            ResolvedEvent { event: Some(ClientEvent::of(recorded)), link: Some(link), position }
        } else {
            ResolvedEvent::plain(link)
        }
    }
}
