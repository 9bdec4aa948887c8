//! The one procedure that takes the readers of a state to the state that replaces it.
//!
//! A state is replaced for a new query, for new types, after an erasure, by a rewrite, or by a copy from another member.
//! A sink can also get another relation as its input. In each case, a *switch* has these phases:
//!
//! 1. **Keep.** It links the files of the earlier state into a directory of its own. That state may then be changed or
//!    removed.
//! 2. **Wait** until the new state has a checkpoint from the LSN of the switch on. If that state is replaced first, the
//!    switch waits for its successor.
//! 3. **Compare** the two checkpoints, and store the unread changes and the difference (`switch/compare.rs`).
//! 4. **Serve** these changes through `Cursor`, until no reader needs them.
//!
//! Each switch has its own thread, so no relation and no query waits for it. A restart continues with phase 2. A switch
//! begins only if the earlier state has readers. If it fails, they find a gap, and load their input again.
//!
//! Invariant: the files of a switch that can have erased values exist only while the report of that erasure lists them.

mod compare;
mod job;
mod stored_state;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Instant;

use daybook_connector_statements::sink::SinkDefinition;
use daybook_handle::{LocationReport, ShardClient};
use daybook_kv::Tables;
use daybook_types::{Lsn, TopicId};
use parking_lot::Mutex;
use uuid::Uuid;

use self::job::{Earlier, Job, Phase};
pub(crate) use self::stored_state::StoredPosition;
use crate::history::{InheritedStore, Lineage, Subject, SwitchId};
use crate::relation::StoredRelation;
use crate::relation::cursor::Reader;
use crate::relation::holds::{FollowingReaders, sink_position};
use crate::relation::links::{REPLACED_KEPT, Role};
use crate::store::checkpoint::open_tables;
use crate::store::state_dir::remove_dir;
use crate::types::options::ViewOptions;
use crate::types::position::before;

/// The directory of all switches, beside those of the relations.
pub(crate) const SWITCHES: &str = "handovers";

/// Begins and removes the switches of this member.
pub(crate) struct Switches {
    pub lineage: Arc<Lineage>,
    dir: PathBuf,
    shard: ShardClient,
    options: ViewOptions,
    all: Mutex<BTreeMap<SwitchId, Entry>>,
    /// Each replaced view that still runs, with the view that has replaced it. Use it under the lock of `all`.
    successors: Mutex<Vec<[Weak<StoredRelation>; 2]>>,
}

struct Entry {
    job: Arc<Job>,
    thread: Option<JoinHandle<()>>,
    /// The views and subscriptions of the earlier state. Sinks are found through the definitions.
    readers: FollowingReaders,
}

/// The readers that leave a state.
pub(crate) struct Leaving<'a> {
    /// The sinks, each with its present name.
    pub sinks: Vec<(&'a str, &'a SinkDefinition)>,
    pub others: FollowingReaders,
}

/// A sink of upserts, and one relation that it reads.
pub(crate) struct SinkReading<'a> {
    pub name: &'a str,
    pub sink: &'a SinkDefinition,
    pub input: Arc<StoredRelation>,
}

impl Switches {
    /// `states` is the directory of all relations.
    pub fn new(states: &Path, shard: ShardClient, options: ViewOptions) -> Self {
        Self {
            lineage: Arc::default(),
            dir: states.join(SWITCHES),
            shard,
            options,
            all: Mutex::default(),
            successors: Mutex::default(),
        }
    }

    /// Opens the switches of an earlier process. Call it before a relation starts, and [`Self::resume`] afterwards.
    pub fn open(&self) {
        for entry in std::fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let dir = entry.path();
            // A directory with an extension was being removed.
            let opened =
                dir.extension().is_none().then(|| open_tables(&dir, &self.options).and_then(InheritedStore::new));
            let found = opened.and_then(Result::ok).and_then(|store| match store.changes() {
                Some(changes) => Some((changes.summary.subject.clone(), Some(changes))),
                None => Some((store.subject()?, None)),
            });
            let Some((subject, changes)) = found else {
                remove_dir(&dir);
                continue;
            };

            let phase = if changes.is_some() { Phase::Serving(Instant::now()) } else { Phase::Interrupted };
            let job = self.job(self.lineage.add(subject, changes), dir, phase);
            if job.is_serving() {
                job.remove_earlier();
            }
            self.all.lock().insert(job.id, Entry { job, thread: None, readers: FollowingReaders::default() });
        }
    }

    /// Continues the switches that a restart has interrupted. `running` has the relations by the names of their states.
    pub fn resume(&self, running: &BTreeMap<String, Arc<StoredRelation>>) {
        let subjects = self.subjects();
        for (id, entry) in self.all.lock().iter_mut().filter(|(_, entry)| entry.job.is_interrupted()) {
            let Some(subject) = subjects.get(id) else { continue };
            // Its new state can have been replaced too.
            let successor = |state: &&String| {
                let replaces = |next: &&Arc<Subject>| next.sink.is_none() && next.earlier.as_ref() == Some(*state);
                subjects.values().filter(replaces).map(|next| &next.input).find(|input| input != state)
            };
            let mut states = std::iter::successors(Some(&subject.input), successor).take(subjects.len() + 1);
            let earlier = match &subject.earlier {
                _ if entry.job.has_earlier() => Some(Earlier::Kept),
                // The relation still has its earlier state, and begins a new switch if it discards that.
                Some(state) if *state == subject.input => None,
                Some(state) => Some(self.earlier_state(state, running)),
                None => None,
            };
            match earlier.zip(states.find_map(|state| running.get(state))) {
                Some((earlier, new)) => entry.thread = entry.job.start(earlier, Arc::clone(new)),
                None => entry.job.remove(),
            }
        }
    }

    /// Whether a switch from the state `earlier` is stored.
    pub fn has_switch_from(&self, earlier: &str) -> bool {
        self.subjects().values().any(|subject| subject.sink.is_none() && subject.earlier.as_deref() == Some(earlier))
    }

    /// Takes `leaving` from `old`, which continues to run for now, to `new` at the LSN `at`. `sink` is set if only that sink
    /// leaves. Call it before `old` learns that its readers have left.
    pub fn begin_beside(
        &self,
        [old, new]: [&Arc<StoredRelation>; 2],
        at: Lsn,
        sink: Option<Uuid>,
        leaving: Leaving<'_>,
    ) {
        if old.is_elsewhere() || new.is_elsewhere() {
            return;
        }

        let applied_erasure = || Some(old.states.read().as_deref()?.table.as_ref()?.identity.erased);
        let report = old.status.details().report;
        let subject = Subject {
            sink,
            earlier: Some(old.state_name.clone()),
            at,
            oldest: old.named_since(),
            earlier_result: (!old.is_table).then_some([report.fingerprint, report.missed.checksum]),
            topics: old.all_topics(),
            free_of_erased_up_to: applied_erasure().unwrap_or_else(|| old.free_of_erased_up_to()),
            ..Subject::default()
        };
        self.begin(subject, leaving, Earlier::Running(Arc::clone(old)), new);
    }

    /// Like [`Self::begin_beside`], for the state `earlier` that was replaced while this process did not run. Its plan is
    /// unknown, so it can have the records of any topic.
    pub fn begin_after_restart(&self, earlier: &str, new: &Arc<StoredRelation>, at: Lsn, leaving: Leaving<'_>) {
        let topics = self.shard.catalog().topics().map(|topic| topic.id).collect();
        let subject = Subject { earlier: Some(earlier.to_owned()), at, topics, ..Subject::default() };
        self.begin(subject, leaving, Earlier::Closed(self.dir.with_file_name(earlier)), new);
    }

    /// Takes `leaving` from the checkpoint in `tables` to the next state of the same `relation`, which reads `topics`. On
    /// return, the caller may change or remove that store.
    pub fn begin_in_place(
        &self,
        relation: &Arc<StoredRelation>,
        (tables, stored): (&Tables, StoredPosition),
        topics: BTreeSet<TopicId>,
        leaving: Leaving<'_>,
    ) {
        // Until a replacement has stored the LSN at which it got its name, its readers are still in the switch to it.
        if matches!(relation.links().role, Role::Unnamed) || stored.lsn < relation.named_since() {
            return;
        }

        // A sink does not wait for an idle table, so its position can be after that of the table.
        let last = if relation.is_table { self.unchanged_until(stored.lsn, &topics) } else { stored.lsn };
        // The difference needs an LSN of its own.
        if last >= self.shard.applied() {
            return;
        }

        let subject = Subject {
            earlier: Some(relation.state_name.clone()),
            at: last.next(),
            oldest: relation.named_since(),
            unchanged_until: last,
            topics,
            free_of_erased_up_to: stored.erased.unwrap_or_else(|| relation.free_of_erased_up_to()),
            ..Subject::default()
        };
        self.begin(subject, leaving, Earlier::Open(tables.clone()), relation);
    }

    /// Makes the switches that wait for the state of `old`, now or later, wait for that of `new`.
    pub fn redirect(&self, old: &Arc<StoredRelation>, new: &Arc<StoredRelation>) {
        let all = self.all.lock();
        all.values().for_each(|entry| entry.job.redirect(old, new));

        let mut successors = self.successors.lock();
        successors.retain(|[old, _]| old.strong_count() > 0);
        successors.push([old, new].map(Arc::downgrade));
    }

    /// Whether a switch has yet to keep the state of `old`, or any state if that is `None`.
    pub fn is_keeping(&self, old: Option<&StoredRelation>) -> bool {
        let all = self.all.lock();
        let mut keeping = all.values().filter(|entry| entry.job.is_keeping()).filter_map(|entry| entry.job.subject());
        keeping.any(|subject| old.is_none_or(|old| subject.earlier.as_ref() == Some(&old.state_name)))
    }

    pub fn is_empty(&self) -> bool {
        self.all.lock().is_empty()
    }

    /// For each switch, the names of the `sinks` that have yet to pass it.
    pub fn needed_by(&self, sinks: &[SinkReading<'_>]) -> BTreeMap<SwitchId, Vec<String>> {
        let mut needed = BTreeMap::from_iter(self.all.lock().keys().map(|id| (*id, Vec::new())));
        let mut positions = BTreeMap::new();
        for SinkReading { name, sink, input } in sinks {
            let reader = Reader::Sink { id: sink.id, passes_erasures: passes_erasures(sink) };
            if self.lineage.path(&input.state_name, Some(sink.id), Lsn(0)).is_empty() {
                continue;
            }
            let Some(position) = *positions.entry(name).or_insert_with(|| sink_position(&self.shard, name)) else {
                continue;
            };
            for switch in reader.switches_after(input, position) {
                needed.entry(switch.id).and_modify(|names| names.push((*name).to_owned()));
            }
        }
        needed
    }

    /// Removes the switches that have no sink in `needed`, unless a view or a subscription can still pass them.
    pub fn remove_unneeded(&self, needed: &BTreeMap<SwitchId, Vec<String>>) {
        let erasures = self.shard.erasures();
        let mut all = self.all.lock();
        for (id, entry) in all.iter().filter(|(id, _)| needed.get(id).is_some_and(Vec::is_empty)) {
            let Some(switch) = self.lineage.get(*id) else { continue };
            let end = switch.changes.as_ref().map_or(switch.subject.at, |changes| changes.summary.end);
            let has_subscribers = entry.readers.had_subscriptions && !entry.job.has_served_for(REPLACED_KEPT);
            let has_views = entry.readers.oldest_view().is_some_and(|hold| hold < end);
            if !has_subscribers && !has_views || switch.subject.has_erased_rows(&erasures) {
                entry.job.remove();
            }
        }
        all.retain(|_, entry| !entry.job.is_removed());
    }

    /// The lines for the report of an erasure, one for each switch that can have erased values.
    pub fn locations(&self, needed: &BTreeMap<SwitchId, Vec<String>>) -> Vec<LocationReport> {
        let erasures = self.shard.erasures();
        let mut locations = Vec::new();
        for (id, subject) in self.subjects().into_iter().filter(|(_, subject)| subject.has_erased_rows(&erasures)) {
            let location = |place: String, reason: &str| LocationReport {
                place,
                topics: subject.topics.iter().copied().collect(),
                done: subject.free_of_erased_up_to,
                reason: reason.to_owned(),
                ..LocationReport::default()
            };
            match needed.get(&id).filter(|sinks| !sinks.is_empty()) {
                Some(sinks) => locations.extend(sinks.iter().map(|sink| {
                    let reason = "they are removed when the sink has caught up; see daybook.sinks";
                    location(format!("unsent changes of sink {sink}"), reason)
                })),
                None => locations.push(location("changes of a replaced state".to_owned(), "they are being removed")),
            }
        }
        locations
    }

    /// Ends the threads, and closes the files. The next process continues the switches. Blocks.
    pub fn close(&self) {
        let all = std::mem::take(&mut *self.all.lock());
        all.values().for_each(|entry| entry.job.interrupt());
        for (id, entry) in all {
            let _ = entry.thread.map(JoinHandle::join);
            self.lineage.remove(id);
        }
    }

    /// Completes `subject`, and starts a switch unless no reader could use it.
    fn begin(&self, mut subject: Subject, leaving: Leaving<'_>, earlier: Earlier, new: &Arc<StoredRelation>) {
        let erasures = self.shard.erasures();
        let is_erased = subject.has_erased_rows(&erasures);
        let readers = if is_erased { FollowingReaders::default() } else { leaving.others };
        let sinks = leaving.sinks.into_iter().filter(|(_, sink)| !is_erased || passes_erasures(sink));
        let sinks = sinks.filter_map(|(name, sink)| Some((sink_position(&self.shard, name)?, sink)));
        let sinks = Vec::from_iter(sinks.filter(|(position, _)| *position < subject.at));

        // A subscription reads a state that continues to run until its end.
        let of_subscribers = if matches!(earlier, Earlier::Running(_)) { subject.at } else { Lsn(0) };
        let positions = sinks.iter().map(|(position, _)| *position).chain(readers.oldest_view());
        let Some(oldest) = positions.chain(readers.had_subscriptions.then_some(of_subscribers)).min() else { return };

        subject.oldest = subject.oldest.max(oldest);
        subject.is_required = sinks.iter().any(|(_, sink)| sink.skips_load());
        if !is_erased {
            subject.free_of_erased_up_to = subject.free_of_erased_up_to.max(erasures.last_lsn());
        }

        // An erasure must not look for switches between the two registrations.
        let mut all = self.all.lock();
        let new = self.last_successor(new);
        subject.input.clone_from(&new.state_name);
        let job = self.job(self.lineage.add(subject, None), self.dir.join(Uuid::new_v4().to_string()), Phase::Keeping);
        let thread = job.start(earlier, new);
        all.insert(job.id, Entry { job, thread, readers });
    }

    /// `relation` itself, unless it was replaced. A replaced view can still discard its state.
    fn last_successor(&self, relation: &Arc<StoredRelation>) -> Arc<StoredRelation> {
        let successors = self.successors.lock();
        let mut last = Arc::clone(relation);
        while let Some(next) = successors.iter().find(|[old, _]| old.as_ptr() == Arc::as_ptr(&last))
            && let Some(next) = next[1].upgrade()
        {
            last = next;
        }
        last
    }

    fn job(&self, id: SwitchId, dir: PathBuf, phase: Phase) -> Arc<Job> {
        Arc::new(Job::new(id, dir, Arc::clone(&self.lineage), self.options.clone(), phase))
    }

    fn earlier_state(&self, state: &str, running: &BTreeMap<String, Arc<StoredRelation>>) -> Earlier {
        running.get(state).cloned().map_or_else(|| Earlier::Closed(self.dir.with_file_name(state)), Earlier::Running)
    }

    fn subjects(&self) -> BTreeMap<SwitchId, Arc<Subject>> {
        self.all.lock().iter().filter_map(|(id, entry)| Some((*id, entry.job.subject()?))).collect()
    }

    /// The last LSN before the present one up to which no write and no erasure after `lsn` has changed `topics`.
    fn unchanged_until(&self, lsn: Lsn, topics: &BTreeSet<TopicId>) -> Lsn {
        let applied = self.shard.applied();
        let Some(cuts) = self.shard.cuts_after(lsn, topics.iter().copied().collect(), 1) else { return lsn };
        let erasures = self.shard.erasures();
        let erasures = erasures.iter().filter(|erasure| erasure.rules.iter().any(|rule| topics.contains(&rule.topic)));

        let changes = cuts.iter().map(|cut| cut.lsn).chain(erasures.map(|erasure| erasure.lsn));
        before(changes.filter(|change| *change > lsn).fold(applied, Lsn::min)).max(lsn)
    }
}

/// Whether `sink` gets the difference across an erasure, because it must not send all rows. A topic of this cluster is
/// cleaned only by writing all its rows again.
pub(crate) fn passes_erasures(sink: &SinkDefinition) -> bool {
    sink.skips_load() && sink.written_topic().is_none()
}
