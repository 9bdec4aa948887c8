//! Remembers every entry that was applied, over all restarts.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_command::state_machine::{ApplyError, CheckpointContent, EntryId, PartitionAppend, StateMachine};
use daybook_command::{Entry, Outcome};
use daybook_state::apply::{Digest, ShardState};
use daybook_types::{Lsn, Term, TimestampMs};
use parking_lot::Mutex;

/// Every entry ever applied, by LSN; `None` for one without commands.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    entries: Arc<Mutex<Entries>>,
}

type Entries = BTreeMap<Lsn, (Term, Option<Entry>)>;

/// A shard state that records applied entries in a journal and can be inspected.
#[derive(Clone, Debug)]
pub struct Journaled {
    journal: Journal,
    pub state: Arc<Mutex<ShardState>>,
}

impl Journal {
    pub fn over(&self, state: ShardState) -> Journaled {
        Journaled { journal: self.clone(), state: Arc::new(Mutex::new(state)) }
    }

    pub fn len(&self) -> usize {
        self.entries.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The times of the entries that have commands, in log order.
    pub fn times(&self) -> Vec<TimestampMs> {
        self.entries.lock().values().filter_map(|(_, entry)| Some(entry.as_ref()?.time)).collect()
    }

    /// The state that replaying the entries up to `last` into an empty one gives. A service may add more at any time.
    pub fn replay(&self, last: Lsn) -> Digest {
        let mut state = ShardState::empty();
        for (lsn, (term, entry)) in self.entries.lock().range(..=last) {
            let at = EntryId { term: *term, lsn: *lsn };
            match entry {
                Some(entry) => drop(state.apply(at, entry).expect("a state without files reads none")),
                None => state.apply_empty(at),
            }
        }
        state.digest()
    }

    fn note(&self, at: EntryId, entry: Option<&Entry>) {
        let mut entries = self.entries.lock();
        let entry = entry.cloned();
        match entries.get(&at.lsn) {
            Some(before) => assert_eq!(*before, (at.term, entry), "entry {} has changed", at.lsn),
            None => {
                if let Some((last, _)) = entries.last_key_value() {
                    assert_eq!(at.lsn, last.next(), "entries are applied without gaps");
                }
                entries.insert(at.lsn, (at.term, entry));
            }
        }
    }
}

impl StateMachine for Journaled {
    fn apply(&mut self, at: EntryId, entry: &Entry) -> Result<Vec<Outcome>, ApplyError> {
        self.journal.note(at, Some(entry));
        self.state.lock().apply(at, entry)
    }

    fn apply_empty(&mut self, at: EntryId) {
        self.journal.note(at, None);
        self.state.lock().apply_empty(at);
    }

    fn take_checkpoint(&mut self) -> CheckpointContent {
        self.state.lock().take_checkpoint()
    }

    fn large_tails(&self, bytes_min: usize) -> Vec<PartitionAppend> {
        self.state.lock().large_tails(bytes_min)
    }
}
