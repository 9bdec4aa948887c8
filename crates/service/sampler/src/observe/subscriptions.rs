//! Finds how many events each persistent subscription has not finished, and where the oldest of them is stored. The
//! sampler derives the lag in time and the risk of a loss from that.
//!
//! The position of a subscription to one stream is a version, so the count is a difference. Other subscriptions have a
//! position among all events. For a category, the count is then estimated from its share among the next events.
//!
//! A *persistent subscription* is a work queue over events, as in KurrentDB. A *category* is the streams with one
//! prefix, such as `order` for `order-17`. Its `Backlog` has `next`, the first unfinished event. If that comes from a
//! stored checkpoint, it can be behind by `uncertainty` events, so a smaller lag is not reported. The exact count,
//! `unfinished`, is known only if the running subscription has all those events in its buffer.

use daybook_distance::{Flow, FlowEnd, ReaderKind, Subject};
use daybook_event_store::{EventScope, EventStore, StreamName};
use daybook_handle::Order;
use daybook_queues::persistent_subscription::{Backlog, Definition, Source};
use daybook_types::{PartitionId, Position, StreamVersion};

use super::{Activity, Counted, Observation, ReaderProgress};

/// The share of a category in a longer backlog is estimated from this many events.
const EVENTS_MAX: usize = 1024;

pub(crate) fn subscriptions(
    store: &EventStore,
    backlogs: Vec<(Definition, Backlog)>,
    flows: &mut Vec<Flow>,
) -> Vec<Observation> {
    backlogs.iter().map(|(definition, backlog)| observe(store, definition, backlog, flows)).collect()
}

fn observe(store: &EventStore, definition: &Definition, backlog: &Backlog, flows: &mut Vec<Flow>) -> Observation {
    let name = definition.name().to_string();
    let source = &definition.source;
    let stream = if let Source::Stream(stream) = source { StreamName::new(stream).ok() } else { None };
    let scope = match source {
        Source::Category(category) => EventScope::Category(category),
        _ => stream.as_ref().map_or(EventScope::All, EventScope::Stream),
    };
    let (category, topic) = store.with_names(scope, |category, topic| (category.to_owned(), topic.to_owned()));
    let to = FlowEnd::Reader(ReaderKind::Subscription, name.clone());
    flows.push(Flow { from: FlowEnd::Topic(topic.clone()), to });

    let unread = match scope {
        _ if backlog.unfinished == Some(0) => Some(Counted { lag_ms: Some(0), ..Counted::default() }),
        EventScope::Stream(stream) => in_stream(store, &topic, stream, backlog),
        EventScope::Category(_) => in_all(store, Some(&topic), backlog),
        _ => in_all(store, None, backlog),
    };
    let unread = unread.unwrap_or_default();
    let lag_records = backlog.unfinished.or(unread.lag_records);
    let counted = Counted { position: backlog.next, total: backlog.finished, lag_records, ..unread };

    let activity = match backlog.consumers {
        None => Activity::Running,
        Some(0) => Activity::Absent,
        Some(_) => Activity::Consuming,
    };
    let subject = Subject::Subscription { group: definition.group.clone(), category, topic };
    let observation =
        Observation::new(ReaderKind::Subscription, name, subject, activity, ReaderProgress::Counted(counted));
    Observation { parked: backlog.parked, ..observation }
}

fn in_stream(store: &EventStore, topic: &str, stream: &StreamName, backlog: &Backlog) -> Option<Counted> {
    let index = store.shard().streams();
    let name = stream.as_str().as_bytes();
    let topic = store.shard().catalog().topic(topic)?.id;
    let unread = index.stream(topic, name).ok()??.next.0.saturating_sub(backlog.next);
    if unread <= backlog.uncertainty {
        return None;
    }

    let locations = index.locations(topic, name, StreamVersion(backlog.next), StreamVersion(backlog.next + 1)).ok()?;
    let oldest =
        locations.first().map(|(_, location)| (PartitionId { topic, index: location.partition }, location.offset));
    Some(Counted { lag_records: Some(unread), oldest, ..Counted::default() })
}

fn in_all(store: &EventStore, only_topic: Option<&str>, backlog: &Backlog) -> Option<Counted> {
    let unread = store.shard().streams().gaps().events_in(Position(backlog.next)..store.end());
    if unread <= backlog.uncertainty {
        return None;
    }

    let only = only_topic.map(|name| store.shard().catalog().topic(name).map(|topic| topic.id));
    let limit = if backlog.unfinished.is_some() { 1 } else { EVENTS_MAX };
    let mut events = store.shard().streams().located(Position(backlog.next), Order::Ascending, limit).ok()?;
    let examined = events.len().max(1);
    events.retain(|event| event.topic.is_some() && only.is_none_or(|only| event.topic == only));

    let oldest = events.first().and_then(|event| Some((event.partition_id()?, event.offset)));
    let records = unread as f64 * events.len() as f64 / examined as f64;
    Some(Counted { lag_records: Some(records.round() as u64), oldest, ..Counted::default() })
}
