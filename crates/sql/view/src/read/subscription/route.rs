//! Registers the keys of one subscription with the *router* of its table or view, and runs the router's task.
//!
//! That task reads each change of the relation once. It copies the rows with a registered key into the *inbox* of their
//! subscription, and wakes it. The first `Route` starts the task, and it ends with the last one. If the query of the
//! view fails for a row, or the relation has a problem, the task closes the inboxes concerned. Their subscriptions then
//! read the relation's changes themselves, and find the error.

use std::pin::pin;
use std::sync::Arc;

use daybook_types::Lsn;
use futures::future::select;
use tokio::sync::Notify;

use crate::history::Change;
use crate::read::needed_rows::NeededRows;
use crate::read::subscription::{Subscription, Taken};
use crate::relation::StoredRelation;
use crate::relation::cursor::Reader;
use crate::relation::links::Role;
use crate::relation::router::{Inbox, RouteId, Routes};
use crate::relation::selection::RowSelection;

/// The entry of one subscription in the router. It is removed on drop.
pub(crate) struct Route {
    view: Arc<StoredRelation>,
    id: RouteId,
    pub selection: RowSelection,
    changed: Arc<Notify>,
}

impl Route {
    pub fn new(view: &Arc<StoredRelation>, selection: RowSelection) -> Self {
        let latest = *view.lsn.borrow();
        let reader = reader_after(view, latest);

        let mut routes = view.router.routes.lock();
        if !std::mem::replace(&mut routes.has_task, true) {
            routes.routed = latest;
            tokio::spawn(route_changes(reader));
        }
        routes.last_id += 1;
        let route = Self { view: Arc::clone(view), id: routes.last_id, selection, changed: Arc::default() };
        route.update_in(&mut routes, &route.selection);
        route
    }

    /// Notifies the router that these keys were added to the selection or removed from it. The inbox starts again.
    pub fn update(&self, keys: &RowSelection) {
        let mut routes = self.view.router.routes.lock();
        self.update_in(&mut routes, keys);
    }

    /// Empties and opens the inbox. If it has the changes that follow `after`, it returns them, and the LSN up to which
    /// they are complete. Otherwise that LSN is 0.
    pub fn take(&self, after: Option<Lsn>) -> (Lsn, Vec<Arc<Change>>) {
        let mut routes = self.view.router.routes.lock();
        let mut inbox = self.replace_inbox(&mut routes).expect("a route has an inbox until it is dropped");
        let Some(after) = after.filter(|after| *after >= inbox.from) else { return (Lsn(0), Vec::new()) };

        inbox.changes.retain(|change| change.lsn > after);
        (inbox.closed_at.unwrap_or(routes.routed), inbox.changes)
    }

    /// Waits until the inbox gets a change or is closed. Cancel safe.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    fn update_in(&self, routes: &mut Routes, keys: &RowSelection) {
        for (columns, key, _) in keys.iter() {
            if self.selection.count(columns, key) > 0 {
                routes.by_key.entry(columns.to_vec()).or_default().entry(key.into()).or_default().insert(self.id);
            } else {
                routes.remove_key(self.id, columns, key);
            }
        }
        self.replace_inbox(routes);
    }

    fn replace_inbox(&self, routes: &mut Routes) -> Option<Inbox> {
        let empty = Inbox { from: routes.routed, changed: Arc::clone(&self.changed), ..Inbox::default() };
        routes.inboxes.insert(self.id, empty)
    }
}

impl Drop for Route {
    fn drop(&mut self) {
        let mut routes = self.view.router.routes.lock();
        self.selection.iter().for_each(|(columns, key, _)| routes.remove_key(self.id, columns, key));
        routes.inboxes.remove(&self.id);
        if routes.inboxes.is_empty() {
            self.view.router.emptied.notify_one();
        }
    }
}

fn reader_after(view: &Arc<StoredRelation>, lsn: Lsn) -> Subscription {
    let reader =
        Subscription { needed: NeededRows::none(), ..Subscription::new(Arc::clone(view), lsn, Reader::Router) };
    reader.continuing(Vec::new(), Box::new(|_| true))
}

/// The task of the router. `reader` follows all rows, also while some fail. `routes.routed` is the LSN up to which the
/// inboxes have got their changes.
async fn route_changes(mut reader: Subscription) {
    let view = Arc::clone(&reader.view);
    let mut published = view.lsn.subscribe();
    loop {
        let latest = *published.borrow_and_update();
        let from = reader.at;
        // `take` moves the next changes to `reader.taken`, and advances `reader.at`. `Taken::Part` means that more are
        // waiting.
        let taken = reader.take().ok();
        let failures = view.failure_periods(from..=reader.at, true, None);
        let affected = Vec::from_iter(failures.into_iter().map(|period| period.rows));
        if taken.is_none() {
            reader = reader_after(&view, latest);
        }
        let needs_attention = taken.is_none() || matches!(view.links().role, Role::Replaced { .. });

        {
            let mut routes = view.router.routes.lock();
            if routes.inboxes.is_empty() {
                assert!(routes.by_key.is_empty(), "a route removes all its keys");
                *routes = Routes::default();
                return;
            }
            // If the query of the view has failed for a row, the changes can have a wrong total. The inboxes of the
            // affected keys are closed first, so that they do not get it.
            routes.close_affected(&affected);
            reader.taken.drain(..).for_each(|change| routes.deliver(&change));
            if needs_attention {
                routes.close_all();
            }
            routes.routed = reader.at;
        }

        if taken == Some(Taken::Part) {
            tokio::task::yield_now().await;
        } else {
            select(pin!(published.changed()), pin!(view.router.emptied.notified())).await;
        }
    }
}
