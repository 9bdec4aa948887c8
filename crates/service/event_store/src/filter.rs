//! Says which events a read or a subscription of `$all` wants. `$all` is the sequence of all events of the store.
//!
//! A read of a category or of an event type is such a read with a [`Filter`]. An event is *hidden* if its stream was
//! deleted or truncated, but its record has not been removed yet.
//!
//! A *category* is the streams whose names have the same prefix, such as `order` for `order-17`. `passes` sees only the
//! event, so it does not check whether that is hidden.

use daybook_record::event::StreamName;
use regex::Regex;

use crate::query::{Query, QueryItem};
use crate::recorded::Recorded;

/// Which events of `$all` are wanted: those that pass every part that is set.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Only this category: the topic's streams, without metadata streams and without hidden events.
    pub category: Option<String>,
    /// The stream's name begins with one of these.
    pub stream_prefixes: Vec<String>,
    pub stream_regex: Option<Regex>,
    /// The type begins with one of these.
    pub type_prefixes: Vec<String>,
    pub type_regex: Option<Regex>,
    /// Types and tags.
    pub query: Query,
    /// Exclude system events: streams and types that begin with `$`.
    pub without_system: bool,
    /// Exclude the events that a deletion or a limit of their stream has hidden. `$all` has them until a scavenge.
    pub without_hidden: bool,
}

impl Filter {
    /// The events of one type, as in the stream `$et-<type>`.
    pub fn of_type(event_type: &str) -> Self {
        let item = QueryItem { types: vec![event_type.to_owned()], tags: Vec::new() };
        Self { query: Query { items: vec![item] }, without_hidden: true, ..Self::default() }
    }

    /// Whether every event passes.
    pub fn is_open(&self) -> bool {
        self.category.is_none()
            && self.stream_prefixes.is_empty()
            && self.stream_regex.is_none()
            && self.type_prefixes.is_empty()
            && self.type_regex.is_none()
            && self.query.items.is_empty()
            && !self.without_system
            && !self.without_hidden
    }

    pub fn passes(&self, event: &Recorded) -> bool {
        let stream = event.stream.as_ref().map_or("", StreamName::as_str);
        let begins = |text: &str, prefixes: &[String]| {
            prefixes.is_empty() || prefixes.iter().any(|prefix| text.starts_with(prefix.as_str()))
        };
        // `described` is set for a metadata stream, such as `$$order-17`.
        let of_category = |category: &str| {
            event.stream.as_ref().is_some_and(|name| name.described().is_none() && name.is_in(category))
        };
        self.category.as_deref().is_none_or(of_category)
            && begins(stream, &self.stream_prefixes)
            && self.stream_regex.as_ref().is_none_or(|regex| regex.is_match(stream))
            && begins(&event.event_type, &self.type_prefixes)
            && self.type_regex.as_ref().is_none_or(|regex| regex.is_match(&event.event_type))
            && !(self.without_system && (stream.starts_with('$') || event.event_type.starts_with('$')))
            && self.query.matches(&event.event_type, &event.tags)
    }
}
