//! Remembers which changes of sources a client already knows, so that no later query goes back before them.
//!
//! While tables and views process a large change of a source, a query may read at an earlier LSN instead of waiting
//! (`read/earlier_lsn.rs`). That is correct only if the client cannot know of the omitted change. [`SeenChanges`] has
//! the LSNs that one session has seen in its results. [`AwaitedSources`] has those for which any client of this member
//! has waited, for example with `WAIT FOR SOURCE`.
//!
//! A *source* copies the changes of another database into topics, and a *migration* is a change of a table's columns
//! there. An LSN is a position in our log, not in that database.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use daybook_handle::DefinitionId;
use daybook_types::Lsn;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// A session that has read more topics than this remembers one LSN for all of them.
const TOPICS_MAX: usize = 1024;

/// What one session has seen. A forwarded query takes the part for its topics to the other member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SeenChanges {
    topics: BTreeMap<String, Seen>,
    /// What the session has seen of every topic, in addition to `topics`.
    all: Seen,
}

/// The LSNs up to which the changes of one topic were seen.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Seen {
    pub records: Lsn,
    /// The last migration of its table that was seen is at this LSN or before it.
    pub migrations: Lsn,
}

/// What the clients of this member have waited for.
#[derive(Default)]
pub(crate) struct AwaitedSources {
    /// A client can have waited for any source before this process began.
    at_start: OnceLock<Lsn>,
    by_source: Mutex<BTreeMap<DefinitionId, Lsn>>,
}

impl SeenChanges {
    pub fn of_topic(&self, topic: &str) -> Seen {
        self.topics.get(topic).copied().unwrap_or_default().and(self.all)
    }

    pub fn note(&mut self, topic: &str, seen: Seen) {
        if let Some(known) = self.topics.get_mut(topic) {
            *known = known.and(seen);
        } else if self.topics.len() < TOPICS_MAX {
            self.topics.insert(topic.to_owned(), seen);
        } else {
            self.all = std::mem::take(&mut self.topics).into_values().fold(self.all.and(seen), Seen::and);
        }
    }

    /// Records that the session can know of every change up to `lsn`, in any topic.
    pub fn note_all(&mut self, lsn: Lsn) {
        self.all = self.all.and(Seen::up_to(lsn));
    }

    /// Records that the session receives changes as they happen, so that its queries may never omit any.
    pub fn note_subscription(&mut self) {
        self.all = Seen::up_to(Lsn(u64::MAX));
    }
}

impl Seen {
    pub fn up_to(lsn: Lsn) -> Self {
        Self { records: lsn, migrations: lsn }
    }

    pub fn and(self, other: Self) -> Self {
        Self { records: self.records.max(other.records), migrations: self.migrations.max(other.migrations) }
    }
}

impl AwaitedSources {
    /// Call it for each statement that reads or waits. Only the first call has an effect.
    pub fn start(&self, applied: Lsn) {
        self.at_start.get_or_init(|| applied);
    }

    pub fn of_source(&self, source: DefinitionId) -> Lsn {
        self.by_source.lock().get(&source).max(self.at_start.get()).copied().unwrap_or_default()
    }

    pub fn note(&self, source: DefinitionId, lsn: Lsn) {
        self.start(lsn);
        self.by_source.lock().entry(source).and_modify(|awaited| *awaited = lsn.max(*awaited)).or_insert(lsn);
    }
}
