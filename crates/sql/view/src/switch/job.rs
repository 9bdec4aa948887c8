//! Takes one switch through its phases, on a thread of its own.

use std::cell::RefCell;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use daybook_kv::Tables;
use daybook_types::Lsn;
use parking_lot::Mutex;

use super::compare::Comparison;
use super::stored_state::StoredState;
use crate::history::{Inherited, InheritedStore, Lineage, Subject, SwitchId};
use crate::relation::StoredRelation;
use crate::relation::links::REPLACED_KEPT;
use crate::resources::disk_budget::{Disk, DiskBudget, OwnerUse};
use crate::store::checkpoint::open_tables;
use crate::store::state_dir::{has_checkpoint, remove_dir, remove_state};
use crate::types::options::ViewOptions;
use crate::types::position::before;
use crate::types::run_error::{RunError, state_failed};
use crate::types::status::ViewState;

/// The kept state, in the directory of the switch. It gets this name when it is complete.
const EARLIER: &str = "earlier";
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// While a state is being built, its readers wait anyway.
const BUILD_POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(super) struct Job {
    pub id: SwitchId,
    dir: PathBuf,
    lineage: Arc<Lineage>,
    options: ViewOptions,
    phase: Mutex<Phase>,
    /// The relation for whose state it waits. `None` once it has chosen a checkpoint.
    awaited: Mutex<Option<Arc<StoredRelation>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Keeping,
    /// It waits for the new state, or compares it.
    Computing,
    /// Since this time.
    Serving(Instant),
    /// It has no thread, and keeps its files for the next process.
    Interrupted,
    /// It is no longer needed, and its thread has yet to remove its files.
    Cancelled,
    Removed,
}

/// Where the earlier state is.
pub(super) enum Earlier {
    /// In the directory of the switch.
    Kept,
    Open(Tables),
    Closed(PathBuf),
    /// The relation still advances to the LSN before the switch.
    Running(Arc<StoredRelation>),
}

impl Job {
    pub fn new(id: SwitchId, dir: PathBuf, lineage: Arc<Lineage>, options: ViewOptions, phase: Phase) -> Self {
        Self { id, dir, lineage, options, phase: Mutex::new(phase), awaited: Mutex::default() }
    }

    /// `None` if it was removed.
    pub fn subject(&self) -> Option<Arc<Subject>> {
        self.lineage.get(self.id).map(|switch| switch.subject)
    }

    /// Starts the thread. A state that does not run is kept before this returns.
    pub fn start(self: &Arc<Self>, earlier: Earlier, new: Arc<StoredRelation>) -> Option<JoinHandle<()>> {
        *self.phase.lock() = Phase::Keeping;
        self.await_state(&mut self.awaited.lock(), &new);

        let is_running = matches!(earlier, Earlier::Running(_));
        let earlier = if is_running { Ok(earlier) } else { self.keep(earlier).map(|()| Earlier::Kept) };
        let thread = earlier.and_then(|earlier| {
            let job = Arc::clone(self);
            let new = Arc::clone(&new);
            let thread = std::thread::Builder::new().name("switch".to_owned()).spawn(move || job.run(earlier, &new));
            thread.map_err(|error| RunError::Blocked(format!("cannot start a thread: {error}")))
        });
        thread.map_err(|error| self.end(Err(error), &new)).ok()
    }

    /// If it waits for the state of `old`, makes it wait for that of `new`.
    pub fn redirect(&self, old: &Arc<StoredRelation>, new: &Arc<StoredRelation>) {
        let mut awaited = self.awaited.lock();
        if awaited.as_ref().is_some_and(|awaited| Arc::ptr_eq(awaited, old)) {
            self.await_state(&mut awaited, new);
        }
    }

    /// Removes its files, or asks its thread to do so.
    pub fn remove(&self) {
        let mut phase = self.phase.lock();
        if matches!(*phase, Phase::Keeping | Phase::Computing | Phase::Cancelled) {
            *phase = Phase::Cancelled;
        } else {
            self.remove_files(&mut phase);
        }
    }

    /// Asks its thread to end without removing the files.
    pub fn interrupt(&self) {
        let mut phase = self.phase.lock();
        if matches!(*phase, Phase::Keeping | Phase::Computing) {
            *phase = Phase::Interrupted;
        }
    }

    pub fn has_earlier(&self) -> bool {
        self.dir.join(EARLIER).exists()
    }

    pub fn remove_earlier(&self) {
        remove_state(&self.dir.join(EARLIER));
    }

    pub fn is_keeping(&self) -> bool {
        *self.phase.lock() == Phase::Keeping
    }

    pub fn is_interrupted(&self) -> bool {
        *self.phase.lock() == Phase::Interrupted
    }

    pub fn is_removed(&self) -> bool {
        *self.phase.lock() == Phase::Removed
    }

    pub fn is_serving(&self) -> bool {
        self.has_served_for(Duration::ZERO)
    }

    pub fn has_served_for(&self, time: Duration) -> bool {
        matches!(*self.phase.lock(), Phase::Serving(since) if since.elapsed() >= time)
    }

    fn run(&self, earlier: Earlier, first: &Arc<StoredRelation>) {
        let mut new = Arc::clone(first);
        let computed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            self.keep(earlier)?;
            self.compute(&mut new)
        }));
        self.end(computed.unwrap_or_else(|_| Err(RunError::Blocked("its thread has failed".to_owned()))), &new);
    }

    /// Stores the subject, and links the files of the earlier state.
    fn keep(&self, earlier: Earlier) -> Result<(), RunError> {
        let subject = self.subject().ok_or(RunError::Stopped)?;
        if !matches!(earlier, Earlier::Kept) {
            self.open_store()?.put_subject(&subject)?;
        }

        let tables = match earlier {
            Earlier::Kept => None,
            Earlier::Open(tables) => Some(tables),
            Earlier::Closed(dir) => Some(self.open_state(&dir)?),
            Earlier::Running(old) => Some(self.store_of(&old, before(subject.at))?),
        };
        if let Some(tables) = tables {
            let incomplete = self.dir.join(EARLIER).with_extension("new");
            remove_dir(&incomplete);
            tables.link_to(&incomplete).map_err(state_failed)?;
            let renamed = fs::rename(&incomplete, self.dir.join(EARLIER));
            let synced = renamed.and_then(|()| fs::File::open(&self.dir)?.sync_all());
            synced.map_err(|error| RunError::Blocked(format!("can't write {}: {error}", self.dir.display())))?;
        }

        let mut phase = self.phase.lock();
        if *phase == Phase::Keeping {
            *phase = Phase::Computing;
        }
        Ok(())
    }

    /// The store of `old` with a checkpoint at `last`, or else with the latest one that it will take.
    fn store_of(&self, old: &StoredRelation, last: Lsn) -> Result<Tables, RunError> {
        old.stop_at(last);
        // A replaced view remains only this long for its other readers.
        let deadline = Instant::now() + REPLACED_KEPT;
        loop {
            let is_working = matches!(old.status.state(), ViewState::Live | ViewState::CatchingUp { .. })
                && old.links().columns.are_readable_at(last);
            let wanted = if is_working && Instant::now() < deadline { last } else { last.min(*old.lsn.borrow()) };
            old.request(wanted);

            let tables = old.states.read().as_deref().map(|published| published.tables.clone());
            let stored = match tables {
                Some(tables) if old.is_stored_at(wanted) || Instant::now() > deadline + REPLACED_KEPT => Ok(tables),
                Some(_) => Err(RunError::Reopen("it has no checkpoint yet".to_owned())),
                None => self.open_state(&self.dir.join("../..").join(&old.state_name)),
            };
            match stored {
                Err(RunError::Reopen(_)) => self.pause(POLL_INTERVAL)?,
                stored => return stored,
            }
        }
    }

    /// `None` if the relation has continued with the earlier state. `new` gets the relation whose state it has chosen.
    fn compute(&self, new: &mut Arc<StoredRelation>) -> Result<Option<Inherited>, RunError> {
        let subject = self.subject().ok_or(RunError::Stopped)?;
        let earlier_name = subject.earlier.as_deref().unwrap_or_default();
        let earlier =
            StoredState::open(&open_tables(&self.dir.join(EARLIER), &self.options)?, earlier_name, &self.options)?;
        let earlier =
            earlier.ok_or_else(|| RunError::Blocked("the earlier state has no complete result".to_owned()))?;

        let (state, lsn_min) = self.choose_new_state(new, subject.at)?;
        if state.history == earlier.history {
            return Ok(None);
        }

        // The difference also has rows of the new state, which can come from other topics.
        let topics = new.all_topics();
        self.lineage.update(self.id, |switch| Arc::make_mut(&mut switch.subject).topics.extend(topics));
        let subject = self.subject().ok_or(RunError::Stopped)?;
        let budget = RefCell::new(DiskBudget::new(0, crate::types::phase::Phase::Building));
        let admit = |bytes: usize| self.admit(&mut budget.borrow_mut(), bytes, subject.is_required);
        let comparison = Comparison { store: self.open_store()?, admit: &admit, check_wanted: &|| self.check_wanted() };
        comparison.run(&subject, &earlier, (&state, lsn_min)).map(Some)
    }

    /// Decides whether a difference of `bytes` may grow. One that a sink requires has no limit, and waits for disk space.
    fn admit(&self, budget: &mut DiskBudget, bytes: usize, is_required: bool) -> Result<(), RunError> {
        if !is_required && bytes > self.options.held_bytes_max {
            return Err(RunError::Blocked("the difference exceeds sql.held_changes_bytes_max".to_owned()));
        }
        while budget
            .admit(Disk { dir: &self.dir, options: &self.options }, OwnerUse::default(), bytes as u64, 0)
            .is_err()
        {
            if !is_required {
                return Err(RunError::Blocked("the disk has no room for the difference".to_owned()));
            }
            if daybook_handle::is_new_error(&format_args!("disk of {}", self.dir.display())) {
                tracing::error!(
                    "the difference for a sink with load = 'false' waits for disk space; free some, or drop the sink"
                );
            }
            self.pause(self.options.retry_pause)?;
        }
        Ok(())
    }

    /// Waits until the awaited relation has a checkpoint from `at` on. Returns it, and the first LSN that readers may use.
    fn choose_new_state(&self, new: &mut Arc<StoredRelation>, at: Lsn) -> Result<(StoredState, Lsn), RunError> {
        loop {
            *new = self.awaited.lock().clone().expect("only this function ends the wait");
            let lsn_min = at.max(new.named_since());
            new.stop_at(lsn_min);
            new.request(new.shard.applied());

            let guard = new.states.read();
            let lsn_min = guard.as_deref().map_or(lsn_min, |published| lsn_min.max(published.window.erased_at));
            let readable = new.readable(guard.as_deref(), lsn_min).ok().filter(|_| new.current_links().is_some());
            let is_readable = readable.is_some();
            let stored = readable.filter(|_| new.is_stored_at(lsn_min)).map(|published| published.tables.snapshot());
            drop(guard);

            let state = stored.map(|tables| StoredState::open(&tables, &new.state_name, &self.options)).transpose()?;
            if let Some(state) = state.flatten().filter(|state| state.is_exact && state.lsn >= lsn_min)
                && self.awaited.lock().take_if(|awaited| Arc::ptr_eq(awaited, new)).is_some()
            {
                return Ok((state, lsn_min));
            }
            if matches!(new.status.state(), ViewState::Dropped | ViewState::Elsewhere)
                && self.awaited.lock().take_if(|awaited| Arc::ptr_eq(awaited, new)).is_some()
            {
                return Err(RunError::Stopped);
            }
            self.pause(if is_readable { POLL_INTERVAL } else { BUILD_POLL_INTERVAL })?;
        }
    }

    /// Begins to serve the changes, or removes the switch. Either way, the readers of `new` wait no longer.
    fn end(&self, computed: Result<Option<Inherited>, RunError>, new: &StoredRelation) {
        *self.awaited.lock() = None;
        let mut phase = self.phase.lock();
        match (computed, *phase) {
            (_, Phase::Interrupted) => {}
            (Ok(Some(changes)), Phase::Computing) => {
                self.remove_earlier();
                self.lineage.update(self.id, |switch| switch.changes = Some(Arc::new(changes)));
                *phase = Phase::Serving(Instant::now());
            }
            (Ok(_) | Err(RunError::Stopped), _) => self.remove_files(&mut phase),
            (Err(cause), _) => {
                // The other reasons can quote values.
                let cause = if let RunError::InvalidRow(_) = cause {
                    "a row cannot be stored".to_owned()
                } else {
                    cause.to_string()
                };
                tracing::warn!(view = %new.name(), %cause, "the readers of a replaced state cannot get only the difference");
                self.remove_files(&mut phase);
            }
        }
        new.wake_readers();
    }

    fn await_state(&self, awaited: &mut Option<Arc<StoredRelation>>, new: &Arc<StoredRelation>) {
        self.lineage.update(self.id, |switch| Arc::make_mut(&mut switch.subject).input.clone_from(&new.state_name));
        *awaited = Some(Arc::clone(new));
    }

    fn remove_files(&self, phase: &mut Phase) {
        remove_state(&self.dir);
        self.lineage.remove(self.id);
        *phase = Phase::Removed;
    }

    fn open_store(&self) -> Result<InheritedStore, RunError> {
        InheritedStore::new(open_tables(&self.dir, &self.options)?)
    }

    fn open_state(&self, dir: &std::path::Path) -> Result<Tables, RunError> {
        if !has_checkpoint(dir) {
            return Err(RunError::Blocked("the earlier state has no checkpoint".to_owned()));
        }
        open_tables(dir, &self.options)
    }

    fn pause(&self, time: Duration) -> Result<(), RunError> {
        std::thread::sleep(time);
        self.check_wanted()
    }

    fn check_wanted(&self) -> Result<(), RunError> {
        if matches!(*self.phase.lock(), Phase::Keeping | Phase::Computing) { Ok(()) } else { Err(RunError::Stopped) }
    }
}
