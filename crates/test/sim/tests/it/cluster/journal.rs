//! Compares the members while they run, over all restarts: one leader per term, and the same entry, outcomes and digest
//! at each LSN.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry::{Occupied, Vacant};
use std::sync::Arc;

use daybook_command::state_machine::{ApplyError, CheckpointContent, EntryId, PartitionAppend, StateMachine};
use daybook_command::{Command, Entry, MemberId, Outcome};
use daybook_state::apply::{Digest, ShardState};
use daybook_types::{Lsn, RulesVersion, ShardId, Term, UnsupportedRules};
use parking_lot::Mutex;

use crate::cluster::run::trace_member;
use crate::cluster::world::true_time_ms;

/// Digests are compared at every LSN that is a multiple of this, at checkpoints, after restores and at the end.
const DIGEST_INTERVAL: u64 = 64;
/// Members tolerate small differences between their clocks.
const TIME_AHEAD_MS_MAX: i64 = 20_000;

#[derive(Clone, Default)]
pub struct Journal(Arc<Mutex<Recorded>>);

#[derive(Default)]
struct Recorded {
    entries: BTreeMap<Lsn, (Term, Option<Entry>, Vec<Outcome>)>,
    digests: BTreeMap<Lsn, Digest>,
    leaders: BTreeMap<Term, MemberId>,
    time_ms: i64,
    trigger: Option<Trigger>,
}

type Trigger = (fn(&Command) -> bool, Box<dyn FnOnce() + Send>);

/// The state of one process, which reports to the journal.
#[derive(Clone)]
pub struct Compared {
    journal: Journal,
    member: MemberId,
    pub local: Arc<Mutex<Local>>,
}

pub struct Local {
    pub state: ShardState,
    applied: Option<Lsn>,
    /// Acts as an older release, which cannot apply the next entry.
    pub is_outdated: bool,
}

impl Journal {
    /// Wraps a state that was restored from the checkpoint at `applied`.
    pub fn over(&self, member: MemberId, state: ShardState, applied: Option<Lsn>) -> Compared {
        let local = Arc::new(Mutex::new(Local { state, applied, is_outdated: false }));
        let compared = Compared { journal: self.clone(), member, local };
        compared.compare_digest();
        compared
    }

    /// The applied entries that have commands, with their outcomes.
    pub fn entries(&self) -> Vec<(EntryId, Entry, Vec<Outcome>)> {
        let entries = self.0.lock().entries.clone().into_iter();
        entries.filter_map(|(lsn, (term, entry, outcomes))| Some((EntryId { term, lsn }, entry?, outcomes))).collect()
    }

    pub fn commands(&self) -> impl Iterator<Item = Command> + use<> {
        self.entries().into_iter().flat_map(|(_, entry, _)| entry.commands)
    }

    /// Runs `action` when the first member has applied the next matching command, before that member can answer.
    pub fn after_next(&self, matches: fn(&Command) -> bool, action: impl FnOnce() + Send + 'static) {
        self.0.lock().trigger = Some((matches, Box::new(action)));
    }

    pub fn note_leader(&self, shard: ShardId, term: Term, member: MemberId) {
        match self.0.lock().leaders.insert(term, member) {
            Some(before) => assert_eq!(before, member, "term {term} has two leaders"),
            None => trace_member(shard, member, format_args!("leads in term {term}")),
        }
    }
}

impl Compared {
    pub fn compare_digest(&self) {
        let local = self.local.lock();
        let Some(lsn) = local.applied else { return };
        let digest = local.state.digest();
        if let Some(before) = self.journal.0.lock().digests.insert(lsn, digest.clone()) {
            assert_eq!(digest, before, "member {} has a different digest at LSN {lsn}", self.member);
        }
    }

    fn note(&self, at: EntryId, entry: Option<&Entry>, outcomes: &[Outcome]) {
        let member = self.member;
        let lsn = at.lsn;
        let before = self.local.lock().applied.replace(lsn);
        assert_eq!(lsn, before.map_or(Lsn(0), Lsn::next), "member {member} skips or repeats an entry");
        let mut recorded = self.journal.0.lock();
        match recorded.entries.entry(lsn) {
            Occupied(first) => {
                let (term, first_entry, first_outcomes) = first.get();
                assert!(
                    at.term == *term && entry == first_entry.as_ref(),
                    "member {member} applies a different entry at LSN {lsn}"
                );
                assert_eq!(outcomes, first_outcomes, "member {member} has different outcomes at LSN {lsn}");
            }
            Vacant(slot) => {
                slot.insert((at.term, entry.cloned(), outcomes.to_vec()));
                if let Some(entry) = entry {
                    assert!(entry.time.0 >= recorded.time_ms, "the time of the log goes back at LSN {lsn}");
                    assert!(
                        entry.time.0 <= true_time_ms() + TIME_AHEAD_MS_MAX,
                        "entry {lsn} has the time of a wrong clock"
                    );
                    recorded.time_ms = entry.time.0;

                    if let Some((_, action)) =
                        recorded.trigger.take_if(|(matches, _)| entry.commands.iter().any(*matches))
                    {
                        action();
                    }
                }
            }
        }
        drop(recorded);
        if lsn.0.is_multiple_of(DIGEST_INTERVAL) {
            self.compare_digest();
        }
    }
}

impl StateMachine for Compared {
    fn apply(&mut self, at: EntryId, entry: &Entry) -> Result<Vec<Outcome>, ApplyError> {
        if self.local.lock().is_outdated {
            let supported = RulesVersion::LATEST;
            return Err(UnsupportedRules::Newer { found: RulesVersion(supported.0 + 1), supported }.into());
        }
        let outcomes = self.local.lock().state.apply(at, entry)?;
        self.note(at, Some(entry), &outcomes);
        Ok(outcomes)
    }

    fn apply_empty(&mut self, at: EntryId) {
        self.local.lock().state.apply_empty(at);
        self.note(at, None, &[]);
    }

    fn take_checkpoint(&mut self) -> CheckpointContent {
        self.compare_digest();
        self.local.lock().state.take_checkpoint()
    }

    fn large_tails(&self, bytes_min: usize) -> Vec<PartitionAppend> {
        self.local.lock().state.large_tails(bytes_min)
    }
}
