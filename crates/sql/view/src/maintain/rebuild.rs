//! Decides what happens to the stored state of a table or view that cannot be used, for example after damage or an
//! upgrade. The job that maintains the relation calls `rebuild_without_loss` after `RunError::Rebuild`.
//!
//! Building the state again from the log is correct only if the log still has all its input. For example, a view has
//! counted 1,000 orders, and retention has since removed the first 300. A new build would silently replace 1,000 by
//! 700. So the state stays on disk, and the view copies that of another member, or else *stalls*: its queries fail with
//! the reason. If nothing was removed, the state is deleted and built again.
//!
//! The first build of a view is an exception, because no client has read a result yet. A marker file in the directory
//! says that it is still running.
//!
//! The methods belong to `RunContext`, which exists even while the state is closed. Its `dir` is the directory of the
//! state, and `origin` names the input topics.

use std::pin::pin;
use std::time::Instant;

use daybook_kv::Tables;

use crate::maintain::run_context::RunContext;
use crate::relation::sink_relations::sinks_of;
use crate::resources::blocking_wait::park_on;
use crate::store::checkpoint::{open_tables, stored_input};
use crate::store::state_dir::{FIRST_BUILD_FILE, has_checkpoint, set_aside};
use crate::switch::{Leaving, StoredPosition};
use crate::types::run_error::{RunError, USE_REMAINING_RECORDS};
use crate::types::status::ViewState;

/// The remedy for a table that has lost a part of its input.
const CREATE_TABLE_AGAIN: &str = "To use the remaining records, drop the table and create it again";

impl RunContext {
    /// Discards the state, replaces it by that of another member, or stalls. `cause` says why it cannot be used.
    pub fn rebuild_without_loss(&self, cause: &str) -> Result<(), RunError> {
        self.shared.states.withdraw();
        self.shared.set_state(ViewState::Opening);

        // `incomplete` names a topic that has lost records which the state can contain. If there is none, `complete_at`
        // remembers the check, so that the new build accepts the records that were already missing.
        let stored = stored_input(&self.dir, &self.options);
        let checked_at = self.shard.applied();
        let incomplete = self.origin.incomplete_topic(&self.shard, stored.as_ref(), &|| self.is_stopping())?;
        let Some(topic) = incomplete.filter(|_| !self.is_first_build()) else {
            *self.complete_at.lock() = Some(checked_at);
            self.keep_earlier_result();
            return self.discard_state(cause);
        };

        let kind = self.shared.kind();
        let remedy = self.remedy();
        let reason = format!(
            "{cause}. The {kind} is not rebuilt, because records of {topic} are no longer available; its state is kept. \
             To continue from it, run the version of Daybook that wrote it, or restore a backup. {remedy}"
        );
        self.recover_from_others(reason, stored.map(|stored| stored.missed))
    }

    /// What the user can do when a part of the input is lost.
    pub fn remedy(&self) -> &'static str {
        if self.shared.is_table { CREATE_TABLE_AGAIN } else { USE_REMAINING_RECORDS }
    }

    /// Removes the stored state, so that the view is built from the log.
    pub fn discard_state(&self, reason: &str) -> Result<(), RunError> {
        tracing::warn!(view = %self.shared.name(), %reason, "building the view again");
        self.shared.states.withdraw();
        self.begin_switch(None)?;
        self.remove_stored_state()
    }

    /// Lets the readers continue although the stored state is about to be replaced, or to lose rows in an erasure. `open` is
    /// the store, unless it is closed. Fails only if the relation must stop.
    pub fn begin_switch(&self, open: Option<&Tables>) -> Result<(), RunError> {
        if self.is_temporary || self.definition.has_outbox || !has_checkpoint(&self.dir) {
            return Ok(());
        }

        // A damaged state has nothing to pass on.
        let Ok(tables) = open.cloned().map_or_else(|| open_tables(&self.dir, &self.options), Ok) else { return Ok(()) };
        let Ok(Some(stored)) = StoredPosition::read(&tables, &self.options) else { return Ok(()) };

        self.wait_for_links()?;
        let definitions = self.shared.definitions.current();
        let name =
            self.shared.links().id.and_then(|id| definitions.by_id(id)).map(|own| own.name.clone()).unwrap_or_default();
        let sinks = sinks_of(&name, &definitions).map(|(name, sink)| (name.as_str(), sink)).collect();
        let leaving = Leaving { sinks, others: self.shared.following_readers() };
        self.switches.begin_in_place(&self.shared, (&tables, stored), self.all_topics().into_iter().collect(), leaving);
        Ok(())
    }

    /// A new run starts before it has links. Its readers are known only then.
    fn wait_for_links(&self) -> Result<(), RunError> {
        let mut woken = self.shared.requests.subscribe();
        while self.shared.links().id.is_none() {
            if self.is_stopping() {
                return Err(RunError::Stopped);
            }
            park_on(pin!(woken.changed()), Instant::now() + self.options.retry_pause);
        }
        Ok(())
    }

    /// Removes the stored state without a switch.
    pub fn remove_stored_state(&self) -> Result<(), RunError> {
        self.shared.states.withdraw();

        let is_first_build = self.is_first_build();
        if let Err(error) = std::fs::remove_dir_all(set_aside(&self.dir))
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(RunError::Stalled(format!(
                "can't remove {}: {error}. Remove it and restart the server; the view is then built from the log",
                self.dir.display()
            )));
        }

        if is_first_build {
            self.begin_first_build();
        }
        Ok(())
    }

    /// Marks the directory of a new view. If that fails, the build counts as a later one, which is only stricter.
    pub fn begin_first_build(&self) {
        let _ = std::fs::create_dir_all(&self.dir).and_then(|()| std::fs::write(self.dir.join(FIRST_BUILD_FILE), []));
    }

    /// Removes that mark durably. Call it before the result becomes readable.
    pub fn end_first_build(&self) -> Result<(), RunError> {
        let path = self.dir.join(FIRST_BUILD_FILE);
        let removed = match std::fs::remove_file(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            // A temporary view does not outlive a crash.
            Ok(()) if !self.is_temporary => std::fs::File::open(&self.dir).and_then(|dir| dir.sync_all()),
            other => other,
        };
        removed.map_err(|error| RunError::Blocked(format!("can't remove {}: {error}", path.display())))
    }

    pub fn is_first_build(&self) -> bool {
        self.dir.join(FIRST_BUILD_FILE).exists()
    }

    /// Tells the inputs that the previous job of this state (its earlier *run*), which has finished, no longer needs
    /// their changes. If this run was replaced while it waited for that, it stops without opening the state.
    pub fn take_over_from_earlier_run(&self) -> Result<(), RunError> {
        let Some(earlier) = self.shared.registration.take_earlier_run() else { return Ok(()) };
        if self.is_stopping() {
            return Err(RunError::Stopped);
        }

        earlier.upgrade().inspect(|earlier| earlier.hold.release());
        Ok(())
    }
}
