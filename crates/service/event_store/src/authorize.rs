//! The access rules of the event store. They are checked here, below the protocols, so that no protocol can omit one.
//!
//! A stream is governed by the rules for its category and for its topic. The category is taken from the topic wherever the two
//! have the same name, because a Kafka producer can give a record any key. `docs/reference/security/http.md` lists the rules for users.
//!
//! The *category* of the stream `order-17` is `order`, which is normally also the name of its topic. Streams that
//! cannot have a topic of their category are in *shared* topics, and there the category comes from the stream's name.
//!
//! `EventStore` (`store.rs`) has an optional `caller`, the client for which it acts. A *restricted* caller is one that
//! is not an administrator. The shared topics are `_standalone`, for names without a category, and `_streams`, for
//! UUIDs and for categories that are not valid topic names. `$streams` is a computed stream with one *link* to each
//! stream. A *metadata stream* has the settings of another stream, which `described` returns.

use daybook_auth::{Denied, Identity, Operation};
use daybook_record::event::{OTHER_STREAMS_TOPIC, STANDALONE_TOPIC, StreamName, is_shared_topic};

use crate::filter::Filter;
use crate::recorded::Recorded;
use crate::store::EventStore;
use crate::subscribe::Target;
use crate::system_streams::{is_stream_of_streams, listed_stream};
use crate::topic_lookup::STREAMLESS_TOPIC;

/// The category that permits operations across categories. It gives access to no event by itself.
const ALL: &str = "$all";

/// What an operation of the event store applies to.
#[derive(Clone, Copy, Debug)]
pub enum EventScope<'a> {
    Stream(&'a StreamName),
    Category(&'a str),
    Event(&'a Recorded),
    /// The events that have no stream.
    Streamless,
    /// A search of all categories: `$all`, a type, a query or the condition of an append.
    All,
}

impl EventStore {
    /// The same store for a client: reads, appends and deletes are limited to what `caller` may do.
    pub fn for_caller(&self, caller: Identity) -> Self {
        Self { caller: Some(caller), ..self.clone() }
    }

    /// The client whose rights limit this store. It is `None` for the node itself and for an embedding program, which
    /// may do everything.
    pub fn caller(&self) -> Option<&Identity> {
        self.caller.as_ref()
    }

    /// Checks the caller's permission, and records a denial in the audit topic.
    pub fn authorize(&self, operation: Operation, scope: EventScope<'_>) -> Result<(), Denied> {
        let Some(caller) = self.restricted_caller() else { return Ok(()) };
        self.with_names(scope, |category, topic| caller.authorize_stream(operation, category, topic))
    }

    /// Checks an append to `stream` before its events are received.
    pub fn authorize_append_to(&self, stream: &StreamName) -> Result<(), Denied> {
        self.authorize(append_operation(Some(stream)), EventScope::Stream(stream))
    }

    /// Like [`Self::authorize`], without an audit record.
    pub fn allows(&self, operation: Operation, scope: EventScope<'_>) -> bool {
        let Some(caller) = self.restricted_caller() else { return true };
        self.with_names(scope, |category, topic| caller.allows_stream(operation, category, topic))
    }

    /// Resolves when the caller can no longer read `scope`. Cancel safe.
    pub(crate) async fn read_revoked(&self, scope: EventScope<'_>) {
        match &self.caller {
            Some(caller) => caller.lost(|_| self.allows(Operation::Read, scope)).await,
            None => std::future::pending().await,
        }
    }

    /// Whether the caller may know that `topic` has this stream.
    pub(crate) fn may_list(&self, topic: &str, stream: Option<&StreamName>) -> bool {
        self.caller().is_none_or(|caller| caller.allows_stream(Operation::Describe, category_in(topic, stream), topic))
    }

    pub(crate) fn restricted_caller(&self) -> Option<&Identity> {
        self.caller().filter(|caller| !caller.is_administrator())
    }

    /// Calls `decide` with the category and the topic of `scope`.
    pub fn with_names<T>(&self, scope: EventScope<'_>, decide: impl FnOnce(&str, &str) -> T) -> T {
        // A link in `$streams` shows the name of a stream, so the rules of that stream apply to it.
        let listed = if let EventScope::Event(event) = scope { listed_stream(event) } else { None };
        match listed.as_ref().map_or(scope, EventScope::Stream) {
            EventScope::Stream(stream) if is_stream_of_streams(stream) => decide(ALL, ALL),
            EventScope::Stream(stream) => {
                let topic = stream.topic();
                decide(category_in(topic.as_str(), Some(stream)), topic.as_str())
            }
            EventScope::Category(STANDALONE_TOPIC) => decide(STANDALONE_TOPIC, STANDALONE_TOPIC),
            EventScope::Category(category) => match StreamName::new(category) {
                Ok(name) => decide(category, name.category_topic().as_str()),
                Err(_) => decide(category, OTHER_STREAMS_TOPIC),
            },
            EventScope::Event(event) => {
                let catalog = self.shard.catalog();
                // Only rules for all names match a topic that has just been deleted.
                let topic = catalog.topic_by_id(event.partition.topic).map_or("", |topic| topic.name.as_str());
                decide(category_in(topic, event.stream.as_ref()), topic)
            }
            EventScope::Streamless => decide(STREAMLESS_TOPIC, STREAMLESS_TOPIC),
            EventScope::All => decide(ALL, ALL),
        }
    }
}

/// The right that an append needs. An append to a metadata stream can truncate the stream that it describes, and so
/// needs the right to delete.
pub(crate) fn append_operation(stream: Option<&StreamName>) -> Operation {
    if stream.and_then(StreamName::described).is_some() { Operation::Delete } else { Operation::Write }
}

impl Filter {
    /// What a read with this filter searches.
    pub fn scope(&self) -> EventScope<'_> {
        self.category.as_deref().map_or(EventScope::All, EventScope::Category)
    }
}

impl Target {
    /// What a subscription to this target reads.
    pub fn scope(&self) -> EventScope<'_> {
        match self {
            Self::Stream(stream) => EventScope::Stream(stream),
            Self::All(filter) => filter.scope(),
        }
    }
}

/// The first digits of a UUID are not a category: a rule for a prefix would match random streams.
fn category_in<'a>(topic: &'a str, stream: Option<&'a StreamName>) -> &'a str {
    stream.filter(|stream| is_shared_topic(topic) && !stream.is_uuid()).map_or(topic, StreamName::category)
}
