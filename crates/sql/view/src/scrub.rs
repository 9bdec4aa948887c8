//! Verifies the stored state of running views. A view with damage replaces its state as `rebuild.rs` describes.

use daybook_types::Lsn;

use crate::Views;

impl Views {
    /// Reads the files of all views once. Blocks. `worked` receives byte counts, and returns whether to continue.
    pub fn scrub(&self, worked: &mut dyn FnMut(u64) -> bool) {
        for view in self.with_tables() {
            let tables = view.shared.kept.read().as_ref().map(|kept| kept.tables.clone());
            if let Some(tables) = tables {
                tables.scrub(worked);
                view.shared.interest.wake(Lsn(0));
            }
        }
    }
}
