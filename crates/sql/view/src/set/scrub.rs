//! Lets the node's *scrub*, a background job that reads all files to find damage early, check the files of tables and
//! views.
//!
//! The store remembers any damage that it finds. Its relation is then woken, and replaces its state as `rebuild.rs`
//! describes.

use daybook_types::Lsn;

use crate::set::views::Views;

/// Reads the files of all views once. Blocks. `worked` receives byte counts, and returns whether to continue.
pub fn scrub(views: &Views, worked: &mut dyn FnMut(u64) -> bool) {
    for view in views.with_tables() {
        let tables = view.shared.states.read().as_deref().map(|published| published.tables.clone());
        if let Some(tables) = tables {
            tables.scrub(worked);
            view.shared.interest.wake(Lsn(0));
        }
    }
}
