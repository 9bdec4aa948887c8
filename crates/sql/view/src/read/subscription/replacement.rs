//! Moves a subscription from a view that was replaced to the new view with that name.
//!
//! The subscription first reads the old view up to the LSN before the switch. It keeps its cursor, which then leads through
//! the difference between the two. If the columns differ, it ends with an error.

use std::sync::Arc;

use daybook_types::Lsn;

use super::Subscription;
use crate::read::subscription::route::Route;
use crate::relation::StoredRelation;
use crate::relation::links::Role;
use crate::types::continuity::{Need, continues_with_whole_rows};
use crate::types::error::SnapshotError;
use crate::types::position::before;

impl Subscription {
    /// The LSN of the switch and the new view, once the subscription has taken the last change of a replaced view.
    pub(super) fn due_successor(&self) -> Option<(Lsn, Arc<StoredRelation>)> {
        let links = self.view.links();
        match &links.role {
            // The view was dropped, and only its sink continues with another one.
            Role::Replaced { successor, .. } if successor.links().id != links.id => None,
            Role::Replaced { at, successor, .. } if self.at >= before(*at) => Some((*at, Arc::clone(successor))),
            _ => None,
        }
    }

    /// Continues with the view `new`, which has had the name since `at`.
    pub(super) fn move_to(&mut self, at: Lsn, new: Arc<StoredRelation>) -> Result<(), SnapshotError> {
        if !continues_with_whole_rows([&self.view.schema, &new.schema], Need::TypeAndNotNull) || self.at >= at {
            return Err(self.view.replaced(at));
        }

        self.route = self.selection().map(|selection| Route::new(&new, selection.clone()));
        // The inbox of the new route does not continue its position.
        self.has_begun = false;
        self.lsn = new.lsn.subscribe();
        self._presence = Some(new.holders.add_subscription());
        new.request(at);
        self.view = new;
        Ok(())
    }
}
