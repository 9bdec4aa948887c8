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

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use daybook_handle::{DefinitionKind, Erasures, ShardClient};
use daybook_sql_catalog::{Binding, CatalogItem, SqlCatalog};
use daybook_types::Lsn;
use parking_lot::Mutex;
use uuid::Uuid;

use super::compute::{Computation, OpenRun};
use super::{Handover, State, Subject};
use crate::holds::Hold;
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
}

/// A sink that reads another state from the LSN `at` on.
pub(crate) struct NewInput {
    sink: Uuid,
    sink_name: String,
    pub old_state: String,
    pub new_state: String,
    pub at: Lsn,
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
            let sink_name = item.name.clone();
            found.extend(at.map(|at| NewInput { sink: sink.id, sink_name, old_state, new_state, at }));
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
        let sink_name = name.clone();
        found.push(NewInput { sink: sink.id, sink_name, old_state: state.clone(), new_state: state.clone(), at });
    }
    found
}

/// The LSN at which `view` has replaced the state `old`. `None` if it has not, or if an erasure has caused the
/// replacement, because the old rows must then not be kept.
fn replaced_at(view: &CatalogItem, old: &str) -> Option<Lsn> {
    let binding = Binding::of(view);
    binding.switched.filter(|_| binding.replaces.as_deref() == Some(old) && binding.rebuilt_at().is_none())
}

impl Handovers {
    pub fn new(dir: PathBuf, shard: ShardClient) -> Self {
        Self { dir, shard, all: Mutex::default() }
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
        let all = self.all.lock();
        let of_sink = all.iter().map(|(handover, _)| handover).filter(|handover| handover.subject.sink == sink);
        of_sink.filter(|handover| handover.subject.input == input).max_by_key(|handover| handover.subject.at).cloned()
    }

    /// Begins to compute a handover. Call it before `old` learns that the sink no longer reads it.
    pub fn begin(&self, input: NewInput, old: &Arc<SharedView>, new: &Arc<SharedView>, options: &ViewOptions) {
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
        let open_run = Arc::new(OpenRun(Arc::clone(old)));

        // A handover from an even earlier run can still be waiting for the first result of `old`. It now waits for
        // `new` instead, so its sink needs no second handover.
        let mut waiting = Vec::new();
        for (handover, _) in self.all.lock().iter() {
            let mut awaited = handover.awaited_run.lock();
            if awaited.as_ref().is_some_and(|run| Arc::ptr_eq(run, old)) {
                *awaited = Some(Arc::clone(new));
                waiting.push(handover.subject.sink);
            }
        }

        for input in inputs {
            if !waiting.contains(&input.sink) && old.links().sinks.contains(&input.sink_name) {
                self.start(input, old, new, Some(Arc::clone(&open_run)), options);
            }
        }
    }

    /// Registers a handover, and starts its thread. Does nothing if the sink has no commit before the switch, if only
    /// other members keep one of the relations, or if the old rows can have erased values.
    fn start(
        &self,
        input: NewInput,
        old: &Arc<SharedView>,
        new: &Arc<SharedView>,
        open_run: Option<Arc<OpenRun>>,
        options: &ViewOptions,
    ) {
        let NewInput { sink, sink_name, old_state, new_state, at } = input;
        let Some(position) = self.position_of(sink_name).filter(|position| *position < at) else { return };
        if old.is_elsewhere() || new.is_elsewhere() {
            return;
        }

        let earlier = self.find(sink, &old_state).filter(|earlier| position < earlier.subject.at);
        // The handover copies old rows, so it records their topics and the last erasure that they reflect. A later
        // erasure in one of these topics removes it.
        let mut subject = Subject { sink, input: new_state, at, topics: Default::default(), free_of_erased_up_to: at };
        let catalog = self.shard.catalog();
        for relation in old.with_all_upstreams() {
            subject.topics.extend(relation.status.details().names.keys());
            // A table does not report its topic while a migration makes it open again.
            subject
                .topics
                .extend(relation.table.as_ref().and_then(|table| catalog.topic(&table.topic)).map(|topic| topic.id));
        }
        subject.free_of_erased_up_to = match old.is_table {
            true => self.shard.erasures().last_lsn(),
            false => old.registration.free_of_erased_up_to().max(old.links().origin),
        };
        if let Some(earlier) = &earlier {
            subject.topics.extend(&earlier.subject.topics);
            subject.free_of_erased_up_to = subject.free_of_erased_up_to.min(earlier.subject.free_of_erased_up_to);
        }
        if subject.has_erased_rows(&self.shard.erasures()) {
            return;
        }

        let dir = self.dir.join(Uuid::new_v4().to_string());
        let awaited_run = Mutex::new(open_run.is_some().then(|| Arc::clone(new)));
        let handover = Arc::new(Handover { subject, dir, state: Mutex::new(State::Computing), awaited_run });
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

    /// Whether a handover is being computed. With `old`, only those count that read the rows of that relation. One that
    /// waits for a view to be built again never counts, because that lasts as long as its source is paused.
    pub fn is_computing(&self, old: Option<&Arc<SharedView>>) -> bool {
        self.all.lock().iter().any(|(handover, own)| {
            let awaits_run = handover.awaited_run.lock().is_some();
            !awaits_run
                && matches!(handover.state(), State::Computing)
                && old.is_none_or(|old| own.as_ptr() == Arc::as_ptr(old))
        })
    }

    /// Removes those whose sinks have passed them, or were dropped.
    pub fn remove_passed(&self, definitions: &SqlCatalog) {
        self.remove_where(|handover| {
            let Some(sink) = definitions.sinks().find(|sink| sink.id == handover.subject.sink) else { return true };
            match handover.state() {
                State::Computing => false,
                State::Ready(changes) => self.position_of(sink.name.clone()) >= Some(changes.summary.end),
                State::Cancelled | State::Unavailable => true,
            }
        });
    }

    /// Removes those that can have erased values. Returns false if some files remain for now.
    pub fn erase(&self, erasures: &Erasures) -> bool {
        self.remove_where(|handover| handover.subject.has_erased_rows(erasures))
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
        let all = Vec::from_iter(self.all.lock().iter().map(|(handover, _)| Arc::clone(handover)));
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

    /// The LSN of the last commit of a sink. While one of its tables is still being loaded, that commit is `partial`.
    fn position_of(&self, sink: String) -> Option<Lsn> {
        let progress: SinkProgress = serde_json::from_slice(&self.shard.sink(sink).progress).ok()?;
        progress.committed.or(progress.partial).map(|commit| commit.lsn)
    }
}

impl Subject {
    fn has_erased_rows(&self, erasures: &Erasures) -> bool {
        self.topics.iter().any(|topic| erasures.last_of(*topic) > self.free_of_erased_up_to)
    }
}
