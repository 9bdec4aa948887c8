//! Gives one subscriber the changes of a materialized view or a stored table, in the order of their LSNs. Sessions use
//! it for `SUBSCRIBE`.
//!
//! # The problem
//!
//! An application can have thousands of subscribers, and each follows a few rows. A subscriber must get every change or
//! an error. But it must not cost a queue, must not delay the relation if it is slow, and must not wake for writes to
//! other rows.
//!
//! # How it works
//!
//! A subscription is only a position (`at`) in the *window*, which is the list of recent changes that the relation
//! keeps anyway. Each call of `take` does this:
//!
//! 1. If the subscription has a *selection* of keys, it takes the changes that the router has put into its inbox
//!    (`relation/router.rs`).
//! 2. It asks its `Cursor` whether the changes of the relation continue its rows. After an erasure they do not, and the
//!    subscription ends.
//! 3. If the next step is inherited from a replaced state, or has left the window because it was too large, it reads
//!    that step from disk (`subscription/continuation.rs`).
//! 4. Otherwise it copies the next changes from the window. If the window has moved past the position, it fails with
//!    `FellBehind`.
//! 5. If the view's query raises an error for an input row (a *failing row*) that affects the selected rows, it
//!    delivers the changes before that LSN, and then the error.
//!
//! For example, a subscription to `user_id = 7` is at LSN 100. The writes at LSNs 101 to 499 concern other users, and
//! do not wake it. The write at LSN 500 reaches its inbox. It returns that change, and its position becomes 500.
//!
//! When a view is replaced, the subscription moves to the new view, and gets the difference as one change
//! (`subscription/replacement.rs`).
//!
//! A relation that is behind combines several writes in one update (*step*), and so *skips* their LSNs. A subscriber
//! that needs to stop at a certain LSN therefore announces it in advance, through the `goal` of `next_until`.

mod continuation;
mod replacement;
mod route;
pub(crate) mod selected_rows;

use std::collections::VecDeque;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use daybook_dataflow::ZBatch;
use daybook_types::Lsn;
use tokio::sync::watch;

pub use self::continuation::ChangeFilter;
use self::continuation::{Continuation, HeldStep};
use self::route::Route;
use self::selected_rows::SelectedRows;
use crate::history::{Change, HistoryGap};
use crate::read::handle::ViewHandle;
use crate::read::needed_rows::NeededRows;
use crate::read::snapshot::{Snapshot, SnapshotRows};
use crate::relation::StoredRelation;
use crate::relation::cursor::{Cursor, Obstacle, Reader};
use crate::relation::selection::RowSelection;
use crate::state::State;
use crate::types::error::{SnapshotError, SubscriptionError};

/// Changes that are taken from the window at once.
const TAKEN_MAX: usize = 256;
/// The change with which the taken ones reach this size is the last one.
const TAKEN_BYTES_MAX: usize = 64 * 1024;

/// Follows one view or table.
pub struct Subscription {
    view: Arc<StoredRelation>,
    /// The columns at its start. After a migration, those that it does not read are NULL.
    schema: SchemaRef,
    continuation: Option<Box<Continuation>>,
    /// Its selection and its inbox. `None` if it follows all rows.
    route: Option<Route>,
    /// Decides which failing rows concern this subscriber.
    needed: NeededRows,
    /// Every change up to here was taken.
    at: Lsn,
    /// Whether the window has confirmed that its changes continue from the start of the subscription.
    has_begun: bool,
    /// The last progress reported.
    reported: Option<Lsn>,
    from: Lsn,
    /// It has no history until the relation is readable.
    cursor: Cursor,
    /// The indexes of the columns that the subscriber reads, in the relation that it follows now.
    columns: Vec<usize>,
    /// A step that it has begun to read from disk.
    step: Option<HeldStep>,
    /// See `Holders::add_subscription`.
    _presence: Option<Arc<()>>,
    taken: VecDeque<Arc<Change>>,
    lsn: watch::Receiver<Lsn>,
}

/// An item of a subscription.
#[derive(Clone, Debug)]
pub enum SubscriptionEvent {
    /// All changes of one step.
    Change(Arc<Change>),
    /// There were no other changes up to this LSN.
    Progress(Lsn),
}

/// How much of the published changes a subscription has taken.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Taken {
    All,
    Part,
    /// The relation cannot be read now.
    Nothing,
}

impl ViewHandle {
    /// Like [`Self::subscribe`], for the rows in `selection`. Must be called within a Tokio runtime.
    pub fn subscribe_to(&self, from: Lsn, selection: Option<RowSelection>) -> Subscription {
        let mut subscription = self.subscribe(from);
        subscription.route = selection.map(|selection| Route::new(&subscription.view, selection));
        subscription
    }

    /// The error for the client of a temporary view, if a table has lost a column that its query reads.
    pub fn lost_column(&self) -> Option<SubscriptionError> {
        let links = self.shared.links();
        let reason = links.columns.obstacle.clone().filter(|_| links.id.is_none())?;
        Some(SubscriptionError::ColumnChanged { reason })
    }

    /// Whether the changes after `from` are retained, and are those of at most `steps_max` steps.
    pub fn has_changes_after(&self, from: Lsn, steps_max: usize) -> bool {
        let published = self.shared.states.read();
        let later = published
            .as_deref()
            .filter(|published| published.window.erased_at <= from)
            .and_then(|published| published.window.after(from).ok());
        later.is_some_and(|mut later| later.nth(steps_max).is_none())
    }

    /// Waits without a limit until the relation has reached `lsn` and is not in the middle of a step. Fails if it stops.
    pub async fn wait_until_readable(&self, lsn: Lsn) -> Result<(), SnapshotError> {
        self.shared.stop_at(lsn);
        self.wait(lsn, std::time::Duration::MAX).await?;

        let mut seen = self.shared.lsn.subscribe();
        loop {
            let readable = self.shared.readable(self.shared.states.read().as_deref(), lsn).map(drop);
            if !matches!(readable, Err(SnapshotError::NotYet { .. })) || seen.changed().await.is_err() {
                return readable;
            }
        }
    }

    /// Subscribes to the changes after `from`. If they are no longer retained, the first `next` fails.
    pub fn subscribe(&self, from: Lsn) -> Subscription {
        let view = self.shared.version_at(from).unwrap_or_else(|_| Arc::clone(&self.shared));
        Subscription { needed: self.needed.clone(), ..Subscription::new(view, from, Reader::Subscription) }
    }

    /// The rows as of now, and the changes after that.
    pub fn snapshot_and_subscribe(&self) -> Result<(SnapshotRows, Subscription), SnapshotError> {
        let mut snapshot = Snapshot::latest(&self.shared, Lsn(0))?.rows()?;
        self.needed.check(&self.shared, snapshot.lsn, None)?;
        if snapshot.lsn < self.shared.named_since() {
            snapshot = self.scan(snapshot.lsn)?;
        }

        let subscription = self.subscribe(snapshot.lsn);
        Ok((snapshot, subscription))
    }
}

impl Subscription {
    /// Starts after `from`.
    pub(crate) fn new(view: Arc<StoredRelation>, from: Lsn, reader: Reader) -> Self {
        let lsn = view.lsn.subscribe();
        let columns = Vec::from_iter(0..view.schema.fields().len());
        let mut cursor = Cursor::new(reader, None);
        if let Some(published) = view.states.read().as_deref().filter(|published| published.is_exact) {
            cursor.follow(published, &columns);
        }

        let taken = VecDeque::new();
        Self {
            _presence: (reader == Reader::Subscription).then(|| view.holders.add_subscription()),
            schema: Arc::clone(&view.schema),
            view,
            continuation: None,
            route: None,
            needed: NeededRows::default(),
            at: from,
            has_begun: false,
            reported: None,
            from,
            cursor,
            columns,
            step: None,
            taken,
            lsn,
        }
    }

    /// The last progress reported. A new subscription from this LSN continues without a gap.
    pub fn at(&self) -> Lsn {
        self.reported.unwrap_or(self.from)
    }

    /// The relation that it follows now. After a replacement, that is the successor.
    pub fn view(&self) -> ViewHandle {
        ViewHandle { shared: Arc::clone(&self.view), needed: self.needed.clone() }
    }

    /// The rows that it follows, as of exactly `at`.
    pub fn rows(&self, at: Lsn) -> Result<SelectedRows, SnapshotError> {
        SelectedRows::read(&self.view(), at, self.selection())
    }

    /// Waits for the next change, or for any progress if nothing changed. Cancel safe.
    pub async fn next(&mut self) -> Result<SubscriptionEvent, SubscriptionError> {
        self.next_event(Some(self.reported.map_or(self.from, |reported| reported.next()))).await
    }

    /// Waits for the next change. With a `goal`, it reports progress as soon as the relation has reached that LSN
    /// without a change. Cancel safe.
    pub async fn next_until(&mut self, goal: Option<Lsn>) -> Result<SubscriptionEvent, SubscriptionError> {
        if let Some(goal) = goal {
            self.view.stop_at(goal);
            self.view.request(goal.min(self.view.shard.applied()));
        }
        self.next_event(goal).await
    }

    /// The end of the step that has skipped `lsn`, or else `lsn` itself.
    pub fn end_of_step(&self, lsn: Lsn) -> Lsn {
        let published = self.view.states.read();
        let gap = published
            .as_deref()
            .filter(|published| published.is_exact)
            .and_then(|published| published.window.pieces_after(lsn).err());
        match gap {
            Some(HistoryGap::Skipped { after, .. }) => after,
            _ => lsn,
        }
    }

    /// Adds the counts of `keys` to those of its selection, as of `at`. Returns `None` if the same keys are selected as
    /// before. Otherwise it returns the rows that enter and leave, and continues with the changes after `at`.
    pub fn select(&mut self, at: Lsn, keys: &RowSelection) -> Result<Option<Vec<ZBatch>>, SnapshotError> {
        let view = self.view();
        let renumbered = self.keys_in_present_run(keys)?;
        let keys = renumbered.as_ref().unwrap_or(keys);
        let Some(route) = &mut self.route else { return Ok(None) };
        let switched = route.selection.switched_by(keys);
        if switched.is_empty() {
            route.selection.add_all(keys);
            return Ok(None);
        }

        // A row can also be selected by another key, and then neither enters nor leaves.
        let rows = SelectedRows::read(&view, at, Some(&switched))?.collect::<Result<Vec<_>, _>>()?;
        let changes = route.selection.change(keys, rows).map_err(|error| self.view.unreadable(error))?;
        route.update(&switched);

        self.at = at;
        self.taken.clear();
        self.step = None;
        changes.into_iter().map(|rows| self.with_own_columns(rows)).collect::<Result<_, _>>().map(Some)
    }

    /// Fails if the relation no longer has the rows that were read from it, for example after an erasure.
    pub fn check_history(&self) -> Result<(), SubscriptionError> {
        let guard = self.view.states.read();
        let Some(published) = guard.as_deref().filter(|published| published.is_exact) else { return Ok(()) };
        match self.cursor.is_current(&self.view, published, &self.columns, self.at) {
            Ok(_) | Err(Obstacle::Pending) => Ok(()),
            Err(Obstacle::Gap(_)) => Err(self.fell_behind(published.lsn)),
        }
    }

    async fn next_event(&mut self, goal: Option<Lsn>) -> Result<SubscriptionEvent, SubscriptionError> {
        loop {
            if let Some(change) = self.taken.pop_front() {
                self.check_history()?;
                return Ok(SubscriptionEvent::Change(change));
            }
            if self.has_reached(goal) {
                self.reported = Some(self.at);
                return Ok(SubscriptionEvent::Progress(self.at));
            }

            self.lsn.borrow_and_update();
            if let Some((at, successor)) = self.due_successor() {
                self.move_to(at, successor)?;
                continue;
            }
            let taken = match self.take() {
                // A migration closes a table and starts it again. The subscription then continues with the new job.
                Err(_) if self.follow_latest_run()? => continue,
                taken => taken?,
            };
            // A large step takes long to read, and the statement must notice a cancellation meanwhile.
            if taken == Taken::Part && self.taken.is_empty() && self.step.is_some() {
                tokio::task::yield_now().await;
            }
            if taken == Taken::Part
                || !self.taken.is_empty()
                || self.has_reached(goal)
                || self.due_successor().is_some()
            {
                continue;
            }

            match &self.route {
                // Without a goal, only a change of the selected rows needs to wake the subscription.
                Some(route) if taken == Taken::All && goal.is_none() => route.changed().await,
                _ => self.lsn.changed().await.map_err(|_| SnapshotError::Dropped { view: self.view.name() })?,
            }
        }
    }

    fn selection(&self) -> Option<&RowSelection> {
        self.route.as_ref().map(|route| &route.selection)
    }

    fn has_reached(&self, goal: Option<Lsn>) -> bool {
        self.has_begun && goal.is_some_and(|goal| goal <= self.at)
    }

    /// Fetches new changes: first those that the router has selected, and then later ones from the window.
    fn take(&mut self) -> Result<Taken, SubscriptionError> {
        let view = Arc::clone(&self.view);
        let guard = view.states.read();
        if view.is_stopped() {
            return Err(self.view().lost_column().unwrap_or_else(|| view.refusal(self.at).into()));
        }
        let Some(published) = guard.as_deref().filter(|published| published.is_readable(&view.shard)) else {
            drop(guard);
            return self.check_topic().map(|()| Taken::Nothing);
        };

        if self.cursor.history.is_none() {
            self.cursor.follow(published, &self.columns);
        }
        if self.at >= published.window.erased_at {
            self.take_from_inbox()?;
        }

        let is_current = match self.cursor.is_current(&view, published, &self.columns, self.at) {
            Ok(is_current) => is_current,
            Err(Obstacle::Pending) => return Ok(Taken::Nothing),
            Err(Obstacle::Gap(_)) => return Err(self.fell_behind(published.lsn)),
        };
        // Before `named_since`, another state had the name of the view, so this one lacks the changes of that time.
        if is_current && self.at < view.named_since() {
            return Err(self.fell_behind(view.named_since()));
        }
        if self.at < published.window.erased_at {
            return Err(self.fell_behind(published.window.first_after_erasure(published.window.oldest())));
        }

        if !self.taken.is_empty() {
            return Ok(Taken::Part);
        }
        // The view was reopened from an older checkpoint and is catching up.
        if published.lsn < self.at {
            return Ok(Taken::Nothing);
        }

        if let Some(step) = self.next_held_step(published, is_current) {
            drop(guard);
            return self.take_piece(step);
        } else if !is_current {
            return Err(self.fell_behind(published.lsn));
        }

        let from = self.at;
        let taken = self.take_from_window(published).inspect_err(|_| self.keep_taken_before(from, from))?;
        let failures = self.needed.periods(&view, from..=self.at, self.has_begun);
        drop(guard);

        let Some(failure) = self.needed.first_failure(failures, &view, self.selection()) else {
            self.has_begun = true;
            return Ok(taken);
        };
        // The changes before a failure are still delivered.
        self.keep_taken_before(from, failure.lsns.start);
        if self.taken.is_empty() { Err(failure.error(&view).into()) } else { Ok(Taken::Part) }
    }

    /// Keeps only the taken changes before the LSN `end`, and moves the position back to the last of them, or else to
    /// `from`.
    fn keep_taken_before(&mut self, from: Lsn, end: Lsn) {
        self.taken.retain(|change| change.lsn < end);
        self.at = self.taken.back().map_or(from, |change| change.lsn);
    }

    fn take_from_inbox(&mut self) -> Result<(), SnapshotError> {
        if let Some(route) = &self.route {
            let (reached, changes) = route.take(self.has_begun.then_some(self.at));
            self.at = self.at.max(reached);
            changes.into_iter().try_for_each(|change| self.add_taken(change))?;
        }
        Ok(())
    }

    fn take_from_window(&mut self, published: &State) -> Result<Taken, SubscriptionError> {
        let after = published.window.after(self.at).map_err(|gap| match gap {
            HistoryGap::Before { oldest } => self.fell_behind(oldest),
            HistoryGap::Skipped { after, .. } => self.fell_behind(after),
        })?;

        let mut bytes = 0;
        for (number, piece) in after.enumerate() {
            if number == TAKEN_MAX || bytes >= TAKEN_BYTES_MAX {
                return Ok(Taken::Part);
            }

            let change = self.view.load_recent_change(published, piece)?;
            bytes += change.batch.rows.get_array_memory_size();
            let selected = match self.selection() {
                Some(selection) => selection.part_of(&change).map_err(|error| self.view.unreadable(error))?,
                None => Some(change),
            };
            selected.into_iter().try_for_each(|change| self.add_taken(change))?;
            self.at = piece.lsn;
        }

        self.at = published.lsn;
        Ok(Taken::All)
    }

    /// A table whose topic was deleted waits for a new one. Its subscribers must not keep the rows meanwhile.
    fn check_topic(&self) -> Result<(), SubscriptionError> {
        let catalog = self.view.shard.catalog();
        let is_deleted = self.view.status.details().topics.iter().any(|topic| catalog.topic_by_id(*topic).is_none());
        if self.view.is_table && self.has_begun && is_deleted {
            let cause = "its topic was deleted; subscribe again".to_owned();
            return Err(SnapshotError::Unreadable { view: self.view.name(), cause }.into());
        }
        Ok(())
    }

    fn fell_behind(&self, resume: Lsn) -> SubscriptionError {
        let view = self.view.name();
        let erasures = self.view.shard.erasures();
        if self.view.all_topics().iter().any(|topic| erasures.last_of(*topic) > self.from) {
            return SubscriptionError::Erased { view };
        }
        SubscriptionError::FellBehind { view, at: self.at, resume }
    }
}
