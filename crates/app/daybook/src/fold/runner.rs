//! One running *fold*: it passes each new event of a category to the program's function, and stores the resulting state
//! of the event's key. It works in steps, each of which blocks and folds at most one block of events.
//!
//! The fold notes the end of the log as its goal, and publishes its states only when it has reached that goal. A block
//! can end within an append, but a goal cannot, so readers never see a part of an append.
//!
//! Each step first checks that the states are still valid, and otherwise discards them. A new version is built beside
//! the earlier ones. If it fails, for example because old events are gone, the program can still return to one of them.
//!
//! A *category* is the group of streams whose names have the same prefix, such as `order`, and is stored in one topic.
//! `input` reads its events by their *positions* in the order of all events. `store` keeps the states on disk, together
//! with a *checkpoint* that names the last folded event. The program gives each fold a *version*, which has its own
//! directory. `claim` reserves the fold's name while it runs. An *erasure* removes a person's events, and must also
//! remove the states that were computed from them.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use daybook_event_store::Recorded;
use daybook_handle::Located;
use daybook_types::{Lsn, Position};
use tokio::runtime::Handle;
use uuid::Uuid;

use super::checkpoint::{Checkpoint, StateStore, States, directories, remove_durably};
use super::erasure::{last_erasure, remove_if_erased};
use super::handle::FoldProgress;
use super::input::{EventMark, IndexedTopic, Input, LogEnd, LogWatch, Meaning};
use super::registry::Claim;
use super::{FOLD_KEY_BYTES_MAX, Fold, FoldError, FoldFailure, FoldStart, FoldState, FoldStatus};

/// A step ends when the events that it has folded and the states that it has loaded have this size.
const STEP_BYTES_MAX: usize = 8 * 1024 * 1024;

pub(super) struct Runner<S> {
    fold: Fold<S>,
    input: Input,
    store: StateStore,
    status: FoldStatus,
    /// The topic and the last erasure from which the states are computed.
    topic: Option<IndexedTopic>,
    erasure: Option<Uuid>,
    /// The erasures up to this one are done in all versions of the fold.
    erased_to: Lsn,
    /// `None` if the last goal is reached.
    goal: Option<LogEnd>,
    /// The snapshot of the states that readers get, with the goal at which it was taken. `None` until the first goal.
    readable: Option<(LogEnd, States)>,
    // Must be last: the name and the directory are released after the files are closed.
    claim: Claim,
}

/// The states that a step has changed. `None` stands for a removed state.
struct Changes<S> {
    states: BTreeMap<String, Option<S>>,
    bytes: usize,
}

impl<S: FoldState> Runner<S> {
    /// Opens the stored states, and discards them if they do not belong to this log.
    pub fn open(fold: Fold<S>, claim: Claim) -> Result<Self, FoldError> {
        let registry = &claim.registry;
        let input =
            Input { store: registry.store.clone(), category: fold.category.clone(), runtime: Handle::current() };
        let dir = claim.version_dir(fold.version);
        let has_other_versions = directories(&claim.dir())?.iter().any(|other| *other != dir);

        let (store, start) = match StateStore::open(&fold.name, &dir, &registry.cache)? {
            Some(store) if has_other_versions => (store, FoldStart::VersionChanged),
            Some(store) => (store, FoldStart::New),
            None => {
                tracing::warn!(fold = fold.name.as_str(), "the state of a fold is damaged; building it again");
                (StateStore::create(&fold.name, &dir, &registry.cache)?, FoldStart::Damaged)
            }
        };

        let erasure = last_erasure(&input.shard().erasures(), &fold.category);
        let status = status_at_first_event(start);
        let runner = Self {
            fold,
            input,
            store,
            status,
            topic: None,
            erasure,
            erased_to: Lsn(0),
            goal: None,
            readable: None,
            claim,
        };
        runner.resume()
    }

    /// Does the next part of the work. After an error, the files are closed and the name is free.
    pub fn step(mut self) -> Result<Self, FoldError> {
        // The goal is noted first, so the checks below cover every entry up to it.
        let goal = self.goal.unwrap_or_else(|| LogWatch::new(self.input.shard()).end());
        self.goal = Some(goal);

        self = self.follow_erasures()?;
        if let Some(reason) = self.reason_to_rebuild() {
            self = self.rebuild(reason)?;
        }
        if self.topic.is_none() {
            self.topic = self.input.topic();
            self.status.position = Position(0);
        }

        match self.fold_block(goal.position) {
            Ok(()) if self.status.position >= goal.position => self.publish(goal)?,
            Err(error) if self.reason_to_rebuild().is_none() => return Err(error),
            // The next step continues, or discards the states that have caused the error.
            Ok(()) | Err(_) => {}
        }
        Ok(self)
    }

    /// Whether the next step has work even if the log does not change.
    pub fn is_behind(&self) -> bool {
        self.goal.is_some()
    }

    pub fn progress(&self) -> FoldProgress {
        FoldProgress { status: self.status, readable: self.readable.clone(), error: None }
    }

    /// Makes the states durable, and closes their files.
    pub fn close(self) -> Result<(), FoldError> {
        self.follow_erasures()?.store.sync()
    }

    /// Continues after the checkpoint, if there is one and this log has its last event.
    fn resume(mut self) -> Result<Self, FoldError> {
        let Some(checkpoint) = self.store.checkpoint.clone() else { return Ok(self) };
        let is_same_topic = self.input.topic() == Some(checkpoint.topic);
        if !is_same_topic || !self.input.has(&checkpoint.last)? {
            return self.rebuild(FoldStart::OtherEvents);
        }
        if checkpoint.erasure != self.erasure {
            return self.rebuild(FoldStart::Erasure);
        }

        self.topic = Some(checkpoint.topic);
        self.status = FoldStatus {
            position: checkpoint.last.position.next(),
            start: FoldStart::Checkpoint,
            missing_events: checkpoint.missing_events,
            erased_events: checkpoint.erased_events,
        };
        Ok(self)
    }

    /// It is unknown which states an erased event has changed, so an erasure in the category discards all of them.
    fn follow_erasures(mut self) -> Result<Self, FoldError> {
        let erasures = self.input.shard().erasures();
        if erasures.last_lsn() == self.erased_to {
            return Ok(self);
        }

        let erasure = last_erasure(&erasures, &self.fold.category);
        if erasure != self.erasure {
            self.erasure = erasure;
            self = self.rebuild(FoldStart::Erasure)?;
        }
        for dir in self.other_versions()? {
            remove_if_erased(&self.fold.name, &dir, &erasures, &self.claim.registry.cache)?;
        }

        self.erased_to = erasures.last_lsn();
        self.claim.confirm_erasures(self.erased_to);
        Ok(self)
    }

    fn reason_to_rebuild(&self) -> Option<FoldStart> {
        if self.topic.is_some() && self.topic != self.input.topic() {
            return Some(FoldStart::OtherEvents);
        }
        // Damaged states are built again only once. Otherwise a disk that also damages the new files would cause builds
        // without end.
        (self.store.is_damaged() && self.status.start != FoldStart::Damaged).then_some(FoldStart::Damaged)
    }

    /// Removes the files of the states, and begins with the first event.
    fn rebuild(mut self, reason: FoldStart) -> Result<Self, FoldError> {
        tracing::warn!(fold = self.fold.name.as_str(), ?reason, "discarding the state of a fold; building it again");
        self.readable = None;
        self.topic = None;
        self.status = status_at_first_event(reason);

        let dir = self.claim.version_dir(self.fold.version);
        drop(self.store);
        self.store = StateStore::create(&self.fold.name, &dir, &self.claim.registry.cache)?;
        Ok(self)
    }

    /// Folds and commits the next events before `end`. After an error, none of them is committed.
    fn fold_block(&mut self, end: Position) -> Result<(), FoldError> {
        let Some(topic) = self.topic else {
            self.status.position = end;
            return Ok(());
        };

        let mut block = self.input.block(topic.id, self.status.position..end)?;
        let mut changes = Changes { states: BTreeMap::new(), bytes: 0 };
        let mut last = None;
        for located in std::mem::take(&mut block.located) {
            if changes.bytes >= STEP_BYTES_MAX {
                block.end = located.position;
                break;
            }
            match self.input.take_event(&mut block, &located)? {
                Some(event) => {
                    self.fold_event(&event, &mut changes)?;
                    last = Some((event, self.status));
                }
                None => self.count_removed(&located)?,
            }
        }

        if let Some((event, status)) = last {
            let checkpoint = Checkpoint {
                category: self.fold.category.clone(),
                topic,
                erasure: self.erasure,
                last: EventMark::of(&event),
                missing_events: status.missing_events,
                erased_events: status.erased_events,
            };
            self.store.commit(&changes.states, checkpoint)?;
        }
        self.status.position = block.end;
        Ok(())
    }

    fn fold_event(&self, event: &Recorded, changes: &mut Changes<S>) -> Result<(), FoldError> {
        changes.bytes += event.bytes();
        let key = match (self.input.meaning(event)?, &self.fold.key) {
            (Meaning::Event(stream), None) => Some(stream.to_string()),
            (Meaning::Event(_), Some(key_of)) => self.call(event, || key_of(event).and_then(check_key))?,
            (Meaning::Deletion(stream), None) => {
                changes.states.insert(stream.to_string(), None);
                None
            }
            (Meaning::Deletion(_) | Meaning::Other, _) => None,
        };
        let Some(key) = key else { return Ok(()) };

        let earlier = match changes.states.remove(&key) {
            Some(changed) => changed,
            None => self.store.states.get::<S>(&key)?.map(|(state, bytes)| {
                changes.bytes += bytes;
                state
            }),
        };
        let state = self.call(event, || {
            let mut state = earlier.unwrap_or_default();
            (self.fold.apply)(&mut state, event).map(|()| state)
        })?;
        changes.states.insert(key, Some(state));
        Ok(())
    }

    /// Runs code of the program. A state that a panic has left half changed is never used.
    fn call<T>(&self, event: &Recorded, code: impl FnOnce() -> Result<T, FoldFailure>) -> Result<T, FoldError> {
        let cause = match catch_unwind(AssertUnwindSafe(code)) {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(error)) => error.to_string(),
            Err(panic) => {
                let formatted = panic.downcast_ref::<String>().map(String::as_str);
                let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
                format!("panic: {}", message.unwrap_or("no message"))
            }
        };
        Err(FoldError::Failed { name: self.fold.name.clone(), position: event.position, cause })
    }

    fn count_removed(&mut self, located: &Located) -> Result<(), FoldError> {
        if self.input.may_be_erased(located) {
            self.status.erased_events += 1;
        } else if self.fold.allows_missing_events {
            self.status.missing_events += 1;
        } else {
            return Err(FoldError::MissingEvent { name: self.fold.name.clone(), position: located.position });
        }
        Ok(())
    }

    /// Gives the states to readers. The first time, they replace those of other versions.
    fn publish(&mut self, goal: LogEnd) -> Result<(), FoldError> {
        if self.readable.is_none() {
            for dir in self.other_versions()? {
                self.store.sync()?;
                remove_durably(&dir)?;
            }

            let FoldStatus { missing_events, erased_events, .. } = self.status;
            if missing_events + erased_events > 0 {
                let fold = self.fold.name.as_str();
                tracing::warn!(fold, missing_events, erased_events, "the state of a fold lacks removed events");
            }
        }

        self.readable = Some((goal, self.store.states.snapshot()));
        self.goal = None;
        Ok(())
    }

    fn other_versions(&self) -> Result<Vec<PathBuf>, FoldError> {
        let own = self.claim.version_dir(self.fold.version);
        let mut all = directories(&self.claim.dir())?;
        all.retain(|dir| *dir != own);
        Ok(all)
    }
}

fn status_at_first_event(start: FoldStart) -> FoldStatus {
    FoldStatus { position: Position(0), start, missing_events: 0, erased_events: 0 }
}

fn check_key(key: Option<String>) -> Result<Option<String>, FoldFailure> {
    match key.as_ref().map_or(0, String::len) {
        0..=FOLD_KEY_BYTES_MAX => Ok(key),
        bytes => Err(format!("its key has {bytes} bytes, the maximum is {FOLD_KEY_BYTES_MAX}").into()),
    }
}
