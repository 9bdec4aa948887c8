//! Which changes of sources a query must include, because a client has seen them or has waited for them (decision 257).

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
    /// By the name of a topic, the highest LSN at which the session has read it.
    topics: BTreeMap<String, Lsn>,
    /// The same for every topic.
    all: Lsn,
}

/// What the clients of this member have waited for.
#[derive(Default)]
pub(crate) struct AwaitedSources {
    /// A client can have waited for any source before this process began.
    at_start: OnceLock<Lsn>,
    by_source: Mutex<BTreeMap<DefinitionId, Lsn>>,
}

impl SeenChanges {
    pub fn of_topic(&self, topic: &str) -> Lsn {
        self.topics.get(topic).copied().unwrap_or_default().max(self.all)
    }

    pub fn note(&mut self, topic: &str, lsn: Lsn) {
        if let Some(seen) = self.topics.get_mut(topic) {
            *seen = lsn.max(*seen);
        } else if self.topics.len() < TOPICS_MAX {
            self.topics.insert(topic.to_owned(), lsn);
        } else {
            self.all = std::mem::take(&mut self.topics).into_values().fold(lsn.max(self.all), Lsn::max);
        }
    }

    pub fn note_all(&mut self, lsn: Lsn) {
        self.all = self.all.max(lsn);
    }

    /// For a session that receives changes as they happen.
    pub fn note_subscription(&mut self) {
        self.note_all(Lsn(u64::MAX));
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
