//! Prepares the directory in which each table and view has a subdirectory with its state.
//!
//! At the start, it removes temporary views and incomplete copies, and repairs a replacement of a directory that a
//! crash has interrupted. It then removes the states of relations that were dropped while this process was not running.

use std::path::Path;

use super::Inner;
use crate::store::state_dir::{TEMPORARY, finish_interrupted_rewrites, remove_dir};
use crate::switch::SWITCHES;
use crate::types::error::ViewsError;

impl Inner {
    pub(super) fn prepare_dir(&self) -> Result<(), ViewsError> {
        let temporary = self.dir.join(TEMPORARY);
        let fail = |verb, path: &Path| {
            let path = path.to_owned();
            move |source| ViewsError::Io { verb, path, source }
        };
        if temporary.exists() {
            std::fs::remove_dir_all(&temporary).map_err(fail("remove", &temporary))?;
        }
        std::fs::create_dir_all(&self.dir).map_err(fail("make", &self.dir))?;
        // A table can have the only copy of its rows, so the name of this directory must survive a power failure.
        let parent = self.dir.join("..");
        std::fs::File::open(&parent).and_then(|parent| parent.sync_all()).map_err(fail("sync", &parent))?;
        finish_interrupted_rewrites(&self.dir).map_err(fail("restore a table in", &self.dir))
    }

    /// Removes the state of views that were dropped while this process was not running.
    pub(super) fn remove_orphaned_state(&self) -> Result<(), ViewsError> {
        let fail = |source| ViewsError::Io { verb: "list", path: self.dir.clone(), source };
        let running = self.running.lock();
        for entry in std::fs::read_dir(&self.dir).map_err(fail)? {
            let path = entry.map_err(fail)?.path();
            let is_state = path.is_dir() && !path.ends_with(TEMPORARY) && !path.ends_with(SWITCHES);
            if is_state && !running.views.values().any(|running| running.dir == path) {
                tracing::info!(dir = %path.display(), "removing the state of a view that is no longer defined");
                remove_dir(&path);
            }
        }
        Ok(())
    }
}
