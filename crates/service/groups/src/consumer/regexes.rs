//! Keeps track of the topics that match the regular expressions of a consumer group (KIP-848).
//!
//! A member can subscribe to a pattern such as `orders-.*`. Matching all topic names at every heartbeat would be too
//! slow, so each expression is stored with its result, which all members share. The result is computed again when
//! topics have changed, at most once a second.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::assignment::{InvalidRegex, TopicFilter, TopicRegex, Topics};
use crate::ident::{MemberId, MonotonicMs};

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
    /// The member whose filter applies, and the names that passed it at its last heartbeat.
    filtered: Option<(MemberId, BTreeSet<Arc<str>>)>,
}

impl Regexes {
    pub fn names(&self, text: &str) -> Option<&BTreeSet<Arc<str>>> {
        self.by_text.get(text).map(|resolved| resolved.filtered.as_ref().map_or(&resolved.names, |(_, names)| names))
    }

    /// Applies the filter of `member`, which hides the topics that its user may not see. Returns whether the names may
    /// have changed.
    ///
    /// As in Kafka, all members share the result. The first member with a filter decides it for as long as it uses the
    /// expression, so that members with different rights do not cause a rebalance with every heartbeat.
    pub fn filter(
        &mut self,
        text: &str,
        member: &MemberId,
        filter: Option<&dyn TopicFilter>,
        uses_it: impl Fn(&MemberId) -> bool,
    ) -> bool {
        let Some(Resolved { names, filtered, .. }) = self.by_text.get_mut(text) else { return false };
        if filtered.as_ref().is_some_and(|(decider, _)| decider != member && uses_it(decider)) {
            return false;
        }
        let visible = filter.map(|filter| names.iter().filter(|name| filter.is_visible(name)).cloned().collect());
        let before = std::mem::replace(filtered, visible.map(|names| (member.clone(), names)));
        before != *filtered
    }

    /// Registers the expression.
    pub fn add(&mut self, text: &Arc<str>, topics: &dyn Topics) -> Result<(), InvalidRegex> {
        if !self.by_text.contains_key(text) {
            let regex = TopicRegex::new(text)?;
            let names = regex.resolve(topics);
            self.by_text.insert(text.clone(), Resolved { regex, names, filtered: None });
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
