//! Reads the events that a persistent subscription consumes.
//!
//! A [`Feed`] converts the source in the definition (a stream, a category, a type or `$all`) into an ordinary
//! subscription of the event store, which can start again at any point. It also gives each event the number by which
//! progress is counted: its version if the source is one stream, and otherwise its position.

use daybook_event_store::{EventStore, Filter, FollowFrom, Recorded, StreamName, Subscription, Target};
use daybook_types::{Position, StreamVersion};

use crate::persistent_subscription::definition::{Invalid, LookAroundFilter, Source, is_parked_of_all};

/// Events that a filtered source scans between two progress reports.
pub(super) const CHECKPOINT_INTERVAL: usize = 1000;

/// A prepared source that can be subscribed to repeatedly.
#[derive(Debug)]
pub(super) struct Feed {
    target: Target,
    looking: LookAroundFilter,
}

impl Feed {
    pub fn new(source: &Source) -> Result<Self, Invalid> {
        let (target, looking) = match source {
            Source::Stream(name) => {
                let stream = StreamName::new(name)
                    .map_err(|error| Invalid::StreamName { name: name.clone(), cause: error.to_string() })?;
                (Target::Stream(stream), LookAroundFilter::default())
            }
            Source::Category(category) => {
                let filter = Filter { category: Some(category.clone()), ..Filter::default() };
                (Target::All(filter), LookAroundFilter::default())
            }
            Source::EventType(event_type) => (Target::All(Filter::of_type(event_type)), LookAroundFilter::default()),
            Source::All(filter) => {
                let (filter, looking) = filter.compile()?;
                (Target::All(filter), looking)
            }
        };
        Ok(Self { target, looking })
    }

    /// Subscribes to the events of this feed, beginning with the version or position `next`.
    pub fn follow(&self, store: &EventStore, next: u64) -> Subscription {
        let from = match (&self.target, next.checked_sub(1)) {
            (_, None) => FollowFrom::Start,
            (Target::Stream(_), Some(last)) => FollowFrom::AfterVersion(StreamVersion(last)),
            (Target::All(_), Some(last)) => FollowFrom::AfterPosition(Position(last)),
        };
        store.subscribe(self.target.clone(), from, CHECKPOINT_INTERVAL)
    }

    /// The number by which the progress of the subscription counts this event.
    pub fn number_of(&self, event: &Recorded) -> Option<u64> {
        match self.target {
            Target::Stream(_) => event.version.map(|version| version.0),
            Target::All(_) => Some(event.position.0),
        }
    }

    /// Applies the filters that the store cannot: regular expressions with look-around, and the exclusion of the
    /// streams in which subscriptions to `$all` park their failed events. Reading those would park them again without
    /// end.
    pub fn wants(&self, event: &Recorded) -> bool {
        let stream = event.stream.as_ref().map(StreamName::as_str);
        match self.target {
            Target::Stream(_) => true,
            Target::All(_) => !stream.is_some_and(is_parked_of_all) && self.looking.accepts(stream, &event.event_type),
        }
    }
}
