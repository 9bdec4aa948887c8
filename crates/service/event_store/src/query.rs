//! Selects events by their type and tags, for the conditions of appends and for the filters of reads.
//!
//! For example, an item with the types `paid` and `refunded` and the tag `order:17` matches the events that have one of
//! these types and that tag. The stream index stores types and tags as hashes, which it calls *terms*.

use bytes::Bytes;
use daybook_command::TermQuery;

/// Matches an event if one of its items does. Without items it matches every event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    pub items: Vec<QueryItem>,
}

/// Matches an event that has one of `types` (any if empty) and all of `tags`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryItem {
    pub types: Vec<String>,
    pub tags: Vec<String>,
}

impl Query {
    pub(crate) fn to_terms(&self) -> Vec<TermQuery> {
        let bytes = |texts: &[String]| texts.iter().map(|text| Bytes::copy_from_slice(text.as_bytes())).collect();
        self.items.iter().map(|item| TermQuery { types: bytes(&item.types), tags: bytes(&item.tags) }).collect()
    }

    /// Whether an event of that type and those tags matches.
    pub fn matches(&self, event_type: &str, tags: &[String]) -> bool {
        let matches = |item: &QueryItem| {
            (item.types.is_empty() || item.types.iter().any(|name| name == event_type))
                && item.tags.iter().all(|tag| tags.contains(tag))
        };
        self.items.is_empty() || self.items.iter().any(matches)
    }
}
