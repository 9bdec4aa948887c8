//! The regular expressions that members subscribe by, with the topics they were last seen to match.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::assignment::{InvalidRegex, TopicRegex, Topics};
use crate::ident::MonotonicMs;

/// The minimum time between two scans of all topics, so that topics created in quick succession are handled together.
const REFRESH_INTERVAL_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Regexes {
    by_text: BTreeMap<Arc<str>, Resolved>,
    version: u64,
    refreshed_at: Option<MonotonicMs>,
}

#[derive(Debug)]
struct Resolved {
    regex: TopicRegex,
    names: BTreeSet<Arc<str>>,
}

impl Regexes {
    pub fn names(&self, text: &str) -> Option<&BTreeSet<Arc<str>>> {
        self.by_text.get(text).map(|resolved| &resolved.names)
    }

    /// Registers the expression.
    pub fn add(&mut self, text: &Arc<str>, topics: &dyn Topics) -> Result<(), InvalidRegex> {
        if !self.by_text.contains_key(text) {
            let regex = TopicRegex::new(text)?;
            let names = regex.resolve(topics);
            self.by_text.insert(text.clone(), Resolved { regex, names });
        }
        Ok(())
    }

    /// Whether topics changed since the last scan and the refresh interval has passed.
    pub fn are_due(&self, topics: &dyn Topics, now: MonotonicMs) -> bool {
        !self.by_text.is_empty()
            && self.version != topics.version()
            && self.refreshed_at.is_none_or(|at| at.plus(REFRESH_INTERVAL_MS) <= now)
    }

    /// Matches all topics again against the expressions that are still in use.
    pub fn refresh(&mut self, is_used: impl Fn(&str) -> bool, topics: &dyn Topics, now: MonotonicMs) {
        self.by_text.retain(|text, _| is_used(text));
        for resolved in self.by_text.values_mut() {
            resolved.names = resolved.regex.resolve(topics);
        }
        self.version = topics.version();
        self.refreshed_at = Some(now);
    }
}
