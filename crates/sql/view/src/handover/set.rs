//! Starts, finds and removes the *handovers* of this member.
//!
//! When a sink begins to read another table or view, usually because its view was replaced, a handover stores the
//! difference between the two. The sink then sends only that difference, instead of all rows.
//!
//! For example, a sink has committed LSN 90, and its view is replaced at LSN 100. The view keeps its name, but its
//! stored data (its *state*) has a name of its own, and that has changed. `views/follow.rs` finds this with
//! `new_inputs`, and calls `begin`. That starts a thread, which computes the changes from LSN 90 to the new rows. The
//! sink gets the result through `find`. `remove_passed` removes it when the sink has committed its end or was dropped,
//! and `erase` does so when an erasure concerns its rows.
//!
//! A view can also build its state again under the same name, because a migration has changed its plan. The job with
//! the old plan (its *run*) is then followed by another one. `rebuilt_inputs` and `close_run` handle this case.
//!
//! An *erasure* removes a person's data. A table then discards its changes, and the views that read it discard their
//! states (`before_discard`), and are also replaced. Most sinks send all rows again. One with `load = 'false'` must not,
//! so it gets a handover for each of these events. `erase` leaves those, and the erasure waits for them (`locations`).

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Instant;

use daybook_connector_statements::sink::SinkDefinition;
use daybook_handle::{DefinitionKind, Erasures, LocationReport, ShardClient};
use daybook_sql_catalog::{Binding, CatalogItem, SqlCatalog};
use daybook_types::{Lsn, TopicId};
use parking_lot::Mutex;
use uuid::Uuid;

use super::compute::{Computation, OpenRun, POLL_INTERVAL};
use super::{AwaitedRows, Handover, State, Subject};
use crate::holds::Hold;
use crate::links::REPLACED_KEPT;
use crate::options::ViewOptions;
use crate::shared::SharedView;
use crate::sink_batch_marks::SinkProgress;
use crate::sink_input::relations::{sinks_of, state_of, stored_inputs};
use crate::state_dir::remove_dir;

/// The directory of all handovers, beside those of the relations.
pub(crate) const HANDOVERS: &str = "handovers";

pub(crate) struct Handovers {
    dir: PathBuf,
    shard: ShardClient,
    /// Each with the relation whose rows it compares with the new ones.
    all: Mutex<Vec<(Arc<Handover>, Weak<SharedView>)>>,
    /// Held while a handover is started or removed, because a new one can continue an earlier one.
    changing: Mutex<()>,
}

/// A sink that reads another state from the LSN `at` on.
pub(crate) struct NewInput {
    sink: Uuid,
    sink_name: String,
    pub old_state: String,
    pub new_state: String,
    pub at: Lsn,
    /// See [`requires_handover`].
    is_required: bool,
    /// Whether the new state is built again for the same query. The old one then need not reach `at`.
    is_rebuilt: bool,
}

/// Finds the sinks of upserts whose input has another state in the definitions `after`.
pub(crate) fn new_inputs(before: &SqlCatalog, after: &SqlCatalog) -> Vec<NewInput> {
    let mut found = Vec::new();
    for item in after.of_kind(DefinitionKind::Sink) {
        let earlier = before.by_id(item.id).and_then(|earlier| before.get(&earlier.name)?.sink().ok());
        let Some((sink, earlier)) = item.sink().ok().filter(|sink| !sink.requires_appends()).zip(earlier) else {
            continue;
        };

        for new in stored_inputs(sink, after) {
            let old = match sink.input.has_several_tables() {
                true => before.by_id(new.id).and_then(|old| before.get(&old.name)).cloned(),
                false => stored_inputs(earlier, before).pop(),
            };
            let Some(old) = old.filter(|old| !Arc::ptr_eq(old, &new)) else { continue };
            let Some((old_state, new_state)) = state_of(&old).zip(state_of(&new)) else { continue };

            let at = if old.id == new.id { replaced_at(&new, &old_state) } else { Some(item.altered) };
            let is_required = requires_handover(sink);
            // After an erasure, the old rows are kept only for a sink that cannot continue without them.
            let is_rebuilt = old.id == new.id && !new.is_stored_table() && Binding::of(&new).rebuilt_at().is_some();
            let Some(at) = at.filter(|_| is_required || !is_rebuilt) else { continue };

            let sink_name = item.name.clone();
            found.push(NewInput { sink: sink.id, sink_name, old_state, new_state, at, is_required, is_rebuilt });
        }
    }
    found
}

/// Finds the sinks that need a handover if `view` is built again, because they must never send all rows. The other
/// sinks send all rows again.
pub(crate) fn rebuilt_inputs(view: &CatalogItem, definitions: &SqlCatalog) -> Vec<NewInput> {
    let Some(state) = state_of(view) else { return Vec::new() };
    // The old run has stopped before the entry that has changed its plan, which is not later than this one.
    let at = definitions.all().map(|item| item.altered).max().unwrap_or_default();

    let mut found = Vec::new();
    for (name, sink) in sinks_of(&view.name, definitions).filter(|(_, sink)| sink.skips_load()) {
        found.push(NewInput::within_state(sink, name.clone(), &state, at));
    }
    found
}

/// The LSN at which `view` has replaced the state `old`. `None` if it has not.
fn replaced_at(view: &CatalogItem, old: &str) -> Option<Lsn> {
    let binding = Binding::of(view);
    binding.switched.filter(|_| binding.replaces.as_deref() == Some(old))
}

/// Whether `sink` gets a handover across an erasure, because it must not send all rows. A topic of this cluster is
/// cleaned only by writing all its rows again, so its sink fails until the user allows that.
fn requires_handover(sink: &SinkDefinition) -> bool {
    sink.skips_load() && sink.written_topic().is_none()
}

impl NewInput {
    /// For a relation that gets its rows again under the same name of its `state`.
    fn within_state(sink: &SinkDefinition, sink_name: String, state: &str, at: Lsn) -> Self {
        Self {
            sink: sink.id,
            sink_name,
            old_state: state.to_owned(),
            new_state: state.to_owned(),
            at,
            is_required: requires_handover(sink),
            is_rebuilt: true,
        }
    }
}

impl Handovers {
    pub fn new(dir: PathBuf, shard: ShardClient) -> Self {
        Self { dir, shard, all: Mutex::default(), changing: Mutex::default() }
    }

    /// Opens the complete handovers that an earlier process has stored, and removes all other directories.
    pub fn open(&self, options: &ViewOptions) {
        for entry in std::fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let dir = entry.path();
            // A directory with an extension was being removed.
            match dir.extension().is_none().then(|| Handover::open(&dir, options)).flatten() {
                Some(handover) => self.all.lock().push((Arc::new(handover), Weak::new())),
                None => remove_dir(&dir),
            }
        }
    }

    /// The latest handover that takes `sink` to the state with the name `input`.
    pub fn find(&self, sink: Uuid, input: &str) -> Option<Arc<Handover>> {
        let of_input = self.of_sink(sink).into_iter().filter(|handover| *handover.input.lock() == input);
        of_input.max_by_key(|handover| handover.subject.at)
    }

    /// Begins to compute a handover. Call it before `old` learns that the sink no longer reads it.
    pub fn begin(&self, input: NewInput, old: &Arc<SharedView>, new: &Arc<SharedView>, options: &ViewOptions) {
        let _changing = self.changing.lock();
        if input.is_rebuilt {
            // The old view can still be waiting for its own rows after the erasure. Its handover then leads to `new`.
            let redirect =
                |handover: &Arc<Handover>| handover.redirect(old, new, input.at, Some(input.new_state.as_str()));
            if self.of_sink(input.sink).iter().any(redirect) {
                return;
            }
        }
        self.start(input, old, new, None, options);
    }

    /// Closes the run `old` of a relation, which `new` continues. The handovers for `inputs` first copy what they need.
    pub fn close_run(
        &self,
        old: &Arc<SharedView>,
        new: &Arc<SharedView>,
        inputs: Vec<NewInput>,
        options: &ViewOptions,
    ) {
        let _changing = self.changing.lock();
        let open_run = Arc::new(OpenRun(Arc::clone(old)));
        let waiting = self.redirect_all(old, new, Lsn(0));
        for input in inputs {
            if !waiting.contains(&input.sink) && old.links().sinks.contains(&input.sink_name) {
                self.start(input, old, new, Some(Arc::clone(&open_run)), options);
            }
        }
    }

    /// Lets the sinks that must not send all rows continue although `relation` is about to discard its changes, as it
    /// does after an erasure. Its job calls this, and is blocked until their handovers have copied what they need.
    /// `state` is the name of its state.
    pub fn before_discard(&self, relation: &Arc<SharedView>, state: &str, options: &ViewOptions) {
        let changing = self.changing.lock();
        let last = relation.published.read().as_ref().filter(|rows| rows.is_exact).map(|rows| rows.lsn);
        // The LSN of the erasure is the same on every member, so each can see whether a sink has passed it.
        let at = last.map(|last| self.first_erasure_after(last, relation).unwrap_or(last.next()));
        // This includes the handover of a sink that is being switched to `relation`. A second one would wait for it,
        // while it waits for this job.
        let waiting = self.redirect_all(relation, relation, at.unwrap_or_default());

        let definitions = relation.definitions.current();
        for sink_name in relation.links().sinks.clone() {
            let sink = definitions.get(&sink_name).and_then(|item| item.sink().ok());
            let Some((sink, at)) = sink.filter(|sink| requires_handover(sink)).zip(at) else { continue };
            if !waiting.contains(&sink.id) {
                let input = NewInput::within_state(sink, sink_name, state, at);
                self.start(input, relation, relation, None, options);
            }
        }
        drop(changing);

        let deadline = Instant::now() + REPLACED_KEPT;
        while !self.copying_before_discard(relation).is_empty() && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }

        // A copy that continued after the discard would lack the erased keys. Without the handover, its sink fails.
        for late in self.copying_before_discard(relation) {
            late.discard();
        }
    }

    /// The handovers that have yet to copy the present changes of `relation`. One that continues another handover needs
    /// only later changes, if that other one waits for the next rows of `relation`.
    fn copying_before_discard(&self, relation: &Arc<SharedView>) -> Vec<Arc<Handover>> {
        let mut copying = self.reading(relation);
        copying.retain(|handover| {
            let is_continued = |other: &Arc<Handover>| other.subject.at < handover.subject.at && other.awaits(relation);
            handover.is_copying()
                && (handover.is_rebuilt || !self.of_sink(handover.subject.sink).iter().any(is_continued))
        });
        copying
    }

    /// Makes the handovers that wait for the rows of `old` wait for those of `new` from `lsn_min` on. Returns their
    /// sinks, which need no second handover.
    fn redirect_all(&self, old: &Arc<SharedView>, new: &Arc<SharedView>, lsn_min: Lsn) -> Vec<Uuid> {
        let mut waiting = self.list();
        // Another run can have other types, and only the handover of a rebuilt input converts its rows.
        waiting.retain(|handover| handover.is_rebuilt || Arc::ptr_eq(old, new));
        waiting.retain(|handover| handover.redirect(old, new, lsn_min, None));
        waiting.iter().map(|handover| handover.subject.sink).collect()
    }

    /// Registers a handover, and starts its thread. Does nothing if the sink has no commit before the switch, if only
    /// other members keep one of the relations, or if the old rows can have erased values and the sink can do without
    /// them. The caller must hold the lock `changing`.
    fn start(
        &self,
        input: NewInput,
        old: &Arc<SharedView>,
        new: &Arc<SharedView>,
        open_run: Option<Arc<OpenRun>>,
        options: &ViewOptions,
    ) {
        let NewInput { sink, sink_name, old_state, new_state, at, is_required, is_rebuilt } = input;
        let Some(position) = self.position_of(sink_name).filter(|position| *position < at) else { return };
        if old.is_elsewhere() || new.is_elsewhere() {
            return;
        }

        let earlier = self.find(sink, &old_state).filter(|earlier| position < earlier.subject.at);
        // The handover copies old rows, so it records their topics and the last erasure that they reflect. A later
        // erasure in one of these topics removes it, or waits for its removal.
        let applied_erasure = || Some(old.published.read().as_ref()?.table.as_ref()?.identity.erased);
        let free_of_erased_up_to = match old.is_table {
            true => applied_erasure().unwrap_or_else(|| self.shard.erasures().last_lsn()),
            false => old.registration.free_of_erased_up_to().max(old.links().origin),
        };
        let topics = self.topics_of(old);
        let mut subject = Subject { sink, input: new_state, at, topics, free_of_erased_up_to, is_required };
        if let Some(earlier) = &earlier {
            subject.topics.extend(&earlier.subject.topics);
            subject.free_of_erased_up_to = subject.free_of_erased_up_to.min(earlier.subject.free_of_erased_up_to);
        }
        let erasures = self.shard.erasures();
        if !subject.has_erased_rows(&erasures) {
            subject.free_of_erased_up_to = subject.free_of_erased_up_to.max(erasures.last_lsn());
        } else if !is_required {
            return;
        }
        // The difference also has rows of the new input, which can come from other topics.
        if !is_rebuilt {
            subject.topics.extend(self.topics_of(new));
        }

        let dir = self.dir.join(Uuid::new_v4().to_string());
        let awaited = AwaitedRows { run: Arc::clone(new), lsn_min: at };
        let handover = Arc::new(Handover::new(subject, dir, State::Computing, Some(awaited), is_rebuilt));
        self.all.lock().push((Arc::clone(&handover), Arc::downgrade(old)));

        // The hold makes `old` keep its changes until the thread has copied them.
        let hold = Arc::<Hold>::default();
        old.holders.add_view(&hold);
        let old = Arc::clone(old);
        let new = Arc::clone(new);
        let computation =
            Computation { handover, old, new, position, earlier, hold, open_run, options: options.clone() };
        if let Err(error) = std::thread::Builder::new().name("handover".to_owned()).spawn(|| computation.run()) {
            tracing::warn!(%error, "cannot start a thread, so a sink will load its target again");
        }
    }

    /// The topics from which the rows of `relation` are computed.
    fn topics_of(&self, relation: &Arc<SharedView>) -> BTreeSet<TopicId> {
        let catalog = self.shard.catalog();
        let mut topics = BTreeSet::<TopicId>::new();
        for read in relation.with_all_upstreams() {
            topics.extend(read.status.details().names.keys());
            // A table does not report its topic while a migration makes it open again.
            topics.extend(read.table.as_ref().and_then(|table| catalog.topic(&table.topic)).map(|topic| topic.id));
        }
        topics
    }

    fn first_erasure_after(&self, lsn: Lsn, relation: &Arc<SharedView>) -> Option<Lsn> {
        let topics = self.topics_of(relation);
        let erasures = self.shard.erasures();
        let mut later = erasures.iter().filter(|erasure| erasure.lsn > lsn);
        later.find(|erasure| erasure.rules.iter().any(|rule| topics.contains(&rule.topic))).map(|erasure| erasure.lsn)
    }

    /// Whether a handover is being computed. With `old`, only those count that still read the rows of that relation. One
    /// that waits for a view to be built again does not count, because that lasts as long as its source is paused.
    pub fn is_computing(&self, old: Option<&Arc<SharedView>>) -> bool {
        old.map_or_else(|| self.list(), |old| self.reading(old)).iter().any(|handover| {
            let awaits_rows = handover.is_rebuilt && handover.awaited.lock().is_some();
            (!awaits_rows || handover.is_copying()) && matches!(handover.state(), State::Computing)
        })
    }

    /// Removes those whose sinks have passed them, or were dropped.
    pub fn remove_passed(&self, definitions: &SqlCatalog) {
        let _changing = self.changing.lock();
        self.remove_where(|handover| {
            let Some(sink) = definitions.sinks().find(|sink| sink.id == handover.subject.sink) else { return true };
            // A later handover of the sink can still need the changes of this one.
            let is_copied = self.of_sink(sink.id).iter().any(|other| other.is_copying());
            let has_passed = |lsn: Lsn| !is_copied && self.position_of(sink.name.clone()) >= Some(lsn);
            match handover.state() {
                State::Cancelled | State::Unavailable => true,
                // The sink can have run on another member, whose handover has ended at an earlier LSN.
                _ if handover.subject.is_required => has_passed(handover.subject.at),
                State::Computing => false,
                State::Ready(changes) => has_passed(changes.summary.end),
            }
        });
    }

    /// The lines for the report of an erasure, one for each handover that can have erased values and that its sink
    /// still needs.
    pub fn locations(&self, definitions: &SqlCatalog, erasures: &Erasures) -> Vec<LocationReport> {
        let location = |Subject { sink, topics, free_of_erased_up_to, .. }: &Subject| {
            let name = definitions.sinks().find(|found| found.id == *sink).map_or("", |found| found.name.as_str());
            LocationReport {
                place: format!("unsent changes of sink {name}"),
                topics: topics.iter().copied().collect(),
                done: *free_of_erased_up_to,
                reason: "they are removed when the sink has caught up; see daybook.sinks".to_owned(),
                ..LocationReport::default()
            }
        };

        let all = self.list();
        let subjects = all.iter().map(|handover| &handover.subject);
        subjects.filter(|subject| subject.is_required && subject.has_erased_rows(erasures)).map(location).collect()
    }

    /// Removes those that can have erased values, unless their sinks require them. Returns false if some files remain for now.
    pub fn erase(&self, erasures: &Erasures) -> bool {
        self.remove_where(|handover| !handover.subject.is_required && handover.subject.has_erased_rows(erasures))
    }

    /// Ends the computations, and closes the files of the others.
    pub fn close(&self) {
        for (handover, _) in std::mem::take(&mut *self.all.lock()) {
            let mut state = handover.state.lock();
            *state = if matches!(*state, State::Computing) { State::Cancelled } else { State::Unavailable };
        }
    }

    /// Returns whether all chosen ones are gone.
    fn remove_where(&self, is_chosen: impl Fn(&Handover) -> bool) -> bool {
        let all = self.list();
        let mut are_gone = true;
        for handover in all.iter().filter(|handover| is_chosen(handover)) {
            if handover.discard() {
                self.all.lock().retain(|(other, _)| !Arc::ptr_eq(other, handover));
            } else {
                are_gone = false;
            }
        }
        are_gone
    }

    fn list(&self) -> Vec<Arc<Handover>> {
        self.all.lock().iter().map(|(handover, _)| Arc::clone(handover)).collect()
    }

    fn of_sink(&self, sink: Uuid) -> Vec<Arc<Handover>> {
        self.list().into_iter().filter(|handover| handover.subject.sink == sink).collect()
    }

    /// Those whose earlier input is `old`.
    fn reading(&self, old: &Arc<SharedView>) -> Vec<Arc<Handover>> {
        let all = self.all.lock();
        let of_old = all.iter().filter(|(_, own)| own.as_ptr() == Arc::as_ptr(old));
        of_old.map(|(handover, _)| Arc::clone(handover)).collect()
    }

    /// The LSN of the last commit of a sink. While one of its tables is still being loaded, that commit is `partial`.
    fn position_of(&self, sink: String) -> Option<Lsn> {
        let progress: SinkProgress = serde_json::from_slice(&self.shard.sink(sink).progress).ok()?;
        progress.committed.or(progress.partial).map(|commit| commit.lsn)
    }
}

impl Handover {
    fn is_copying(&self) -> bool {
        self.is_copying.load(Ordering::Acquire)
    }

    fn awaits(&self, run: &Arc<SharedView>) -> bool {
        self.awaited.lock().as_ref().is_some_and(|awaited| Arc::ptr_eq(&awaited.run, run))
    }

    /// If it waits for the rows of `old`, makes it wait for those of `new` from `lsn_min` on, and returns true. `state` is
    /// the name of the state of `new`, if that is another one.
    fn redirect(&self, old: &Arc<SharedView>, new: &Arc<SharedView>, lsn_min: Lsn, state: Option<&str>) -> bool {
        let mut guard = self.awaited.lock();
        let Some(awaited) = guard.as_mut().filter(|awaited| Arc::ptr_eq(&awaited.run, old)) else { return false };
        *awaited = Arc::new(AwaitedRows { run: Arc::clone(new), lsn_min: lsn_min.max(awaited.lsn_min) });
        if let Some(state) = state {
            *self.input.lock() = state.to_owned();
        }
        true
    }
}

impl Subject {
    /// Whether the earlier input can have had values that are erased by now.
    pub fn has_erased_rows(&self, erasures: &Erasures) -> bool {
        self.topics.iter().any(|topic| erasures.last_of(*topic) > self.free_of_erased_up_to)
    }
}
