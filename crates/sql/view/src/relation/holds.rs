//! Computes which changes of a table or view its readers still need.
//!
//! A dependent view keeps no copy of its input, and a sink sends only what has changed. After a crash, both continue
//! from a stored position, and need all changes since then. Each reader therefore has a *hold*: an LSN after which the
//! relation keeps its changes on disk, up to a size limit (`history/held.rs`).
//!
//! A view holds the changes after its last checkpoint. A sink holds those after its last commit. That position is in
//! the log, so every member keeps them, and the sink can move to another member. For example, with a view at LSN 120
//! and a sink at LSN 90, the relation keeps the changes after LSN 90.
//!
//! The methods of `StoredRelation` here belong to the relation that is read. Its job calls `trim_changes` regularly, which
//! sets the earliest hold in the `window`, the list of its recent changes. A change that leaves the window is kept in
//! `window.held` if it is after that hold. Readers list the changes as `Piece` values, and get their rows with `load`.

pub(crate) mod subscribers;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use daybook_dataflow::ZBatch;
use daybook_handle::ShardClient;
use daybook_types::{Lsn, TimestampMs};
use parking_lot::Mutex;

use self::subscribers::Subscribers;
use crate::history::{Change, Piece, with_present_columns};
use crate::relation::StoredRelation;
use crate::relation::changelog::ChangelogProgress;
use crate::state::State;
use crate::state::sink_batch_marks::SinkProgress;
use crate::types::error::SnapshotError;
use crate::types::run_error::RunError;

/// The LSN up to which a view has stored the changes of its inputs. It holds all changes until its state is open.
pub(crate) struct Hold {
    stored: Mutex<Option<Lsn>>,
    /// Where a corrected query would begin, if the view feeds a sink of events (`maintain/sink_marks.rs`).
    for_correction: Mutex<Option<Lsn>>,
}

/// The readers of one relation.
#[derive(Default)]
pub(crate) struct Holders(Mutex<Readers>);

#[derive(Default)]
struct Readers {
    views: Vec<Weak<Hold>>,
    /// The position of each sink, by its name. A sink that is missing here holds all changes.
    sinks: BTreeMap<String, Lsn>,
    subscribers: Weak<Subscribers>,
    /// Each subscription has a reference.
    subscriptions: Arc<()>,
    /// Set while this member writes the changes of the relation to a topic, its *changelog*.
    changelog: Weak<Mutex<ChangelogProgress>>,
}

/// How many reads have pinned each LSN of one relation (`read/pins.rs`). No other lock is taken under this one.
#[derive(Default)]
pub(crate) struct PinnedLsns(Mutex<BTreeMap<Lsn, usize>>);

impl PinnedLsns {
    pub fn add(&self, lsn: Lsn) {
        *self.0.lock().entry(lsn).or_default() += 1;
    }

    pub fn remove(&self, lsn: Lsn) {
        let mut counts = self.0.lock();
        let count = counts.get_mut(&lsn).expect("a pin is removed once");
        *count -= 1;
        if *count == 0 {
            counts.remove(&lsn);
        }
    }

    pub fn lsns(&self) -> Vec<Lsn> {
        self.0.lock().keys().copied().collect()
    }
}

/// The views and subscriptions that followed a relation at one time.
#[derive(Default)]
pub(crate) struct FollowingReaders {
    views: Vec<Weak<Hold>>,
    pub had_subscriptions: bool,
}

impl FollowingReaders {
    /// The LSN up to which all these views have stored their input by now. `None` if they have ended.
    pub fn oldest_view(&self) -> Option<Lsn> {
        self.views.iter().filter_map(|hold| hold.upgrade()?.get()).min()
    }
}

impl Default for Hold {
    fn default() -> Self {
        Self { stored: Mutex::new(Some(Lsn(0))), for_correction: Mutex::new(Some(Lsn(0))) }
    }
}

impl Hold {
    pub fn set(&self, lsn: Lsn) {
        self.stored.lock().iter_mut().for_each(|held| *held = lsn);
    }

    pub fn set_for_correction(&self, lsn: Option<Lsn>) {
        *self.for_correction.lock() = lsn;
    }

    /// The LSN after which an input must keep its changes.
    fn after(&self, input_is_table: bool) -> Option<Lsn> {
        let for_correction = self.for_correction.lock().filter(|_| !input_is_table);
        self.get().map(|stored| for_correction.map_or(stored, |lsn| lsn.min(stored)))
    }

    /// `None` after [`Self::release`].
    pub fn get(&self) -> Option<Lsn> {
        *self.stored.lock()
    }

    /// Whether the view has a checkpoint that clients can read.
    pub fn has_checkpoint(&self) -> bool {
        self.get().is_some_and(|lsn| lsn > Lsn(0))
    }

    /// Ends the hold of a view that will not run again. Dropping it is not enough, because handles can outlive the
    /// view.
    pub fn release(&self) {
        *self.stored.lock() = None;
    }
}

impl Holders {
    pub fn add_view(&self, hold: &Arc<Hold>) {
        let mut readers = self.0.lock();
        readers.views.retain(|known| known.strong_count() > 0 && known.as_ptr() != Arc::as_ptr(hold));
        readers.views.push(Arc::downgrade(hold));
    }

    pub fn has_view(&self, hold: &Arc<Hold>) -> bool {
        self.0.lock().views.iter().any(|known| known.as_ptr() == Arc::as_ptr(hold))
    }

    pub fn of_sink(&self, sink: &str) -> Option<Lsn> {
        self.0.lock().sinks.get(sink).copied()
    }

    /// The subscription counts as a reader while it keeps the result.
    pub fn add_subscription(&self) -> Arc<()> {
        Arc::clone(&self.0.lock().subscriptions)
    }

    pub fn set_changelog(&self, progress: &Arc<Mutex<ChangelogProgress>>) {
        self.0.lock().changelog = Arc::downgrade(progress);
    }

    pub fn of_changelog(&self) -> Option<Lsn> {
        Some(self.changelog()?.lock().held_after)
    }

    pub fn changelog_failure(&self) -> Option<String> {
        self.changelog()?.lock().failure.clone()
    }

    /// The latest LSN that a view has stored. After a crash, it can be later than the LSN that the log has applied.
    pub fn latest(&self) -> Lsn {
        self.0.lock().views.iter().filter_map(|hold| hold.upgrade()?.get()).max().unwrap_or_default()
    }

    /// What the continuing subscriptions of `table` share. The first of them creates it.
    pub fn subscribers(&self, table: &Arc<StoredRelation>) -> Arc<Subscribers> {
        let mut readers = self.0.lock();
        let subscribers = readers.subscribers.upgrade().unwrap_or_else(|| Arc::new(Subscribers::new(table)));
        readers.subscribers = Arc::downgrade(&subscribers);
        subscribers
    }

    /// Tells the subscribers that the run `next` continues with the state of their table.
    pub fn pass_subscribers_to(&self, next: &Arc<StoredRelation>) {
        let Some(subscribers) = self.existing_subscribers() else { return };
        subscribers.set_latest_run(next);
        next.holders.0.lock().subscribers = Arc::downgrade(&subscribers);
    }

    fn existing_subscribers(&self) -> Option<Arc<Subscribers>> {
        self.0.lock().subscribers.upgrade()
    }

    fn changelog(&self) -> Option<Arc<Mutex<ChangelogProgress>>> {
        self.0.lock().changelog.upgrade()
    }

    fn earliest(&self, is_table: bool, sinks: &[String]) -> Option<Lsn> {
        let changelog = self.of_changelog();
        let readers = self.0.lock();
        let views = readers.views.iter().filter_map(|hold| hold.upgrade()?.after(is_table));
        let subscribers = readers.subscribers.upgrade().and_then(|subscribers| subscribers.hold());
        let sinks = sinks.iter().map(|sink| readers.sinks.get(sink).copied().unwrap_or_default());
        views.chain(changelog).chain(subscribers).chain(sinks).min()
    }

    fn following(&self) -> FollowingReaders {
        let readers = self.0.lock();
        FollowingReaders {
            views: readers.views.clone(),
            had_subscriptions: Arc::strong_count(&readers.subscriptions) > 1,
        }
    }

    fn of_sinks(&self) -> BTreeMap<String, Lsn> {
        self.0.lock().sinks.clone()
    }

    fn set_sinks(&self, positions: BTreeMap<String, Lsn>) {
        self.0.lock().sinks = positions;
    }
}

impl StoredRelation {
    /// The earliest hold: the LSN up to which all readers have stored the changes. `None` if there are no readers.
    pub fn held_after(&self) -> Option<Lsn> {
        // The links, which list the sinks, do not reflect the latest definitions yet. Those can have added a reader.
        let Some(links) = self.current_links() else { return Some(Lsn(0)) };

        self.holders.earliest(self.is_table, &links.sinks)
    }

    /// The views and subscriptions that a switch of this relation serves. A table has none, because loading its rows
    /// again costs them no more than the difference.
    pub fn following_readers(&self) -> FollowingReaders {
        if self.is_table { FollowingReaders::default() } else { self.holders.following() }
    }

    /// Holds the window and the step after the LSN `after` for the subscribers. Call it before each piece of that step.
    pub fn hold_large_step(&self, after: Lsn) {
        if let Some(subscribers) = self.holders.existing_subscribers() {
            let oldest = self.states.read().map_or(after, |published| published.window.oldest());
            subscribers.hold_large_step(after, oldest);
        }
    }

    /// The rows of a piece from a `Cursor`, with the present columns. Fails if it is no longer held, and with `UnfitValue`
    /// if one of the `needed` columns cannot have an inherited value.
    pub fn load(&self, piece: &Piece, needed: &[usize]) -> Result<Arc<Change>, RunError> {
        let loaded = match (&piece.rows, &piece.inherited) {
            (Some(rows), _) => Ok(Some(Arc::clone(rows))),
            (None, Some(switch)) => switch.load(piece).map(Some),
            (None, None) => self
                .states
                .read()
                .as_deref()
                .map_or(Ok(None), |published| published.window.load(piece, &published.held)),
        };

        // The store is not that of the reader, so its damage must not rebuild the reader.
        let unavailable = |cause: String| RunError::Reopen(format!("the changes of \"{}\" {cause}", self.name()));
        let loaded = loaded.map_err(|error| unavailable(format!("can't be read: {error}")))?;
        let change = loaded.ok_or_else(|| unavailable("are no longer held".to_owned()))?;
        if piece.inherited.is_none() {
            return Ok(change);
        }

        let rows = with_present_columns(&change.batch.rows, &self.identified_columns(), needed)?;
        Ok(Arc::new(Change { batch: ZBatch { rows, weights: change.batch.weights.clone() }, ..*change }))
    }

    fn has_no_change_after(&self, lsn: Lsn) -> bool {
        let published = self.states.read();
        let window = published.as_deref().filter(|published| published.is_exact).map(|published| &published.window);
        window.is_some_and(|window| window.pieces_after(lsn).is_ok_and(|mut later| later.next().is_none()))
    }

    /// Reads the positions of the sinks, and removes the changes that are no longer needed. Returns whether the next
    /// checkpoint has stored ones to remove.
    pub fn trim_changes(&self, now: TimestampMs) -> bool {
        // `committed` is the last complete commit of a sink, `partial` takes its place while a table of the sink is
        // still being loaded, and `sent` is the LSN up to which its target can have rows.
        let known = self.holders.of_sinks();
        let position = |sink: &String| {
            // A later position would release nothing. Reading it is costly if the sink has many tables.
            if let Some(lsn) = known.get(sink).filter(|lsn| self.has_no_change_after(**lsn)) {
                return (sink.clone(), *lsn);
            }

            let stored = serde_json::from_slice(&self.shard.sink(sink.clone()).progress);
            let SinkProgress { committed, partial, sent, .. } = stored.unwrap_or_default();
            // A load sends the changes after its start, and need not commit before its end.
            let lsn = committed.or(partial).map(|commit| commit.lsn).or(known.get(sink).copied()).unwrap_or(sent);
            (sink.clone(), lsn)
        };
        let sinks = self.links().sinks.iter().map(position).collect();
        self.holders.set_sinks(sinks);

        let hold = self.held_after();
        let mut published = self.states.write();
        let Some(window) = published.as_deref_mut().map(|published| &mut published.window) else { return false };
        window.held.hold = hold;
        window.pinned = self.pinned.lsns();
        window.trim(now);

        if std::mem::take(&mut window.held.has_overflowed)
            && daybook_handle::is_new_error(&format_args!("hold of {}", self.name()))
        {
            tracing::warn!(
                relation = %self.name(),
                "a view or a sink is behind by more than sql.held_changes_bytes_max, and will load its input again"
            );
        }
        !window.held.stored_and_gone().is_empty()
    }

    /// The rows of a change that the window of `published` has.
    pub fn load_recent_change(&self, published: &State, piece: &Piece) -> Result<Arc<Change>, SnapshotError> {
        let change = published.window.load(piece, &published.held).map_err(|error| self.unreadable(error))?;
        change.ok_or_else(|| self.unreadable("a retained change is missing in its store"))
    }
}

/// The LSN of the last commit of a sink. While one of its tables is still being loaded, that commit is `partial`.
pub(crate) fn sink_position(shard: &ShardClient, sink: &str) -> Option<Lsn> {
    let progress: SinkProgress = serde_json::from_slice(&shard.sink(sink.to_owned()).progress).ok()?;
    progress.committed.or(progress.partial).map(|commit| commit.lsn)
}
