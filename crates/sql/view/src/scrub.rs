//! Verifies the stored state of running views. A view with damage replaces its state as `rebuild.rs` describes.

use crate::Views;
use crate::runner::RunError;
use crate::step::Live;

impl Views {
    /// Reads the files of all views once. Blocks. `worked` receives byte counts, and returns whether to continue.
    pub fn scrub(&self, worked: &mut dyn FnMut(u64) -> bool) {
        for view in self.with_tables() {
            let tables = view.shared.kept.read().as_ref().map(|kept| kept.tables.clone());
            if let Some(tables) = tables {
                tables.scrub(worked);
            }
        }
    }
}

impl Live<'_> {
    /// Fails with `Rebuild` if a query or the scrub has found damage.
    pub fn check_damage(&self) -> Result<(), RunError> {
        self.tables
            .damage()
            .map_or(Ok(()), |cause| Err(RunError::Rebuild(format!("the stored state is damaged: {cause}"))))
    }
}
