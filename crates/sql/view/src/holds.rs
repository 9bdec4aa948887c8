//! Computes which changes of a table or view its readers still need.
//!
//! A dependent view keeps no copy of its input, and a sink sends only what has changed. After a crash, both continue
//! from a stored position, and need all changes since then. Each reader therefore has a *hold*: an LSN after which the
//! relation keeps its changes on disk, up to a size limit (`change_history/held.rs`).
//!
//! A view holds the changes after its last checkpoint. A sink holds those after its last commit. That position is in
//! the log, so every member keeps them, and the sink can move to another member. For example, with a view at LSN 120
//! and a sink at LSN 90, the relation keeps the changes after LSN 90.
//!
//! The methods of `SharedView` here belong to the relation that is read. Its job calls `trim_changes` regularly, which
//! sets the earliest hold in the `window`, the list of its recent changes. A change that leaves the window is kept in
//! `window.held` if it is after that hold. Readers list the changes as `Piece` values, and get their rows with `load`.

mod size;
pub(crate) mod subscribers;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use daybook_types::{Lsn, TimestampMs};
use parking_lot::Mutex;

pub use self::size::HeldBytes;
use self::subscribers::Subscribers;
use crate::change_history::{Change, Piece};
use crate::changelog::ChangelogProgress;
use crate::run_error::RunError;
use crate::shared::SharedView;
use crate::sink_batch_marks::SinkProgress;

/// The LSN up to which a view has stored the changes of its inputs. It holds all changes until its state is open.
pub(crate) struct Hold(Mutex<Option<Lsn>>);

/// The readers of one relation.
#[derive(Default)]
pub(crate) struct Holders(Mutex<Readers>);

#[derive(Default)]
struct Readers {
    views: Vec<Weak<Hold>>,
    /// The position of each sink, by its name. A sink that is missing here holds all changes.
    sinks: BTreeMap<String, Lsn>,
    subscribers: Weak<Subscribers>,
    /// Set while this member writes the changes of the relation to a topic, its *changelog*.
    changelog: Weak<Mutex<ChangelogProgress>>,
}

impl Default for Hold {
    fn default() -> Self {
        Self(Mutex::new(Some(Lsn(0))))
    }
}

impl Hold {
    pub fn set(&self, lsn: Lsn) {
        self.0.lock().iter_mut().for_each(|held| *held = lsn);
    }

    /// Whether the view has a checkpoint that clients can read.
    pub fn has_checkpoint(&self) -> bool {
        self.0.lock().is_some_and(|lsn| lsn > Lsn(0))
    }

    /// Ends the hold of a view that will not run again. Dropping it is not enough, because handles can outlive the
    /// view.
    pub fn release(&self) {
        *self.0.lock() = None;
    }
}

impl Holders {
    pub fn add_view(&self, hold: &Arc<Hold>) {
        let mut readers = self.0.lock();
        readers.views.retain(|known| known.strong_count() > 0 && known.as_ptr() != Arc::as_ptr(hold));
        readers.views.push(Arc::downgrade(hold));
    }

    pub fn set_changelog(&self, progress: &Arc<Mutex<ChangelogProgress>>) {
        self.0.lock().changelog = Arc::downgrade(progress);
    }

    pub fn changelog(&self) -> Option<Arc<Mutex<ChangelogProgress>>> {
        self.0.lock().changelog.upgrade()
    }
}

impl SharedView {
    /// The earliest hold: the LSN up to which all readers have stored the changes. `None` if there are no readers.
    pub fn held_after(&self) -> Option<Lsn> {
        // The links, which list the sinks, do not reflect the latest definitions yet. Those can have added a reader.
        let Some(links) = self.current_links() else { return Some(Lsn(0)) };

        let changelog = self.changelog_hold();
        let holders = self.holders.0.lock();
        let views = holders.views.iter().filter_map(|hold| *hold.upgrade()?.0.lock());
        let subscribers = holders.subscribers.upgrade().and_then(|subscribers| subscribers.hold());
        let views = views.chain(changelog).chain(subscribers);
        views.chain(links.sinks.iter().map(|sink| holders.sinks.get(sink).copied().unwrap_or_default())).min()
    }

    /// The latest LSN that a view has stored. After a crash, it can be later than the LSN that the log has applied.
    pub fn latest_hold(&self) -> Lsn {
        self.holders.0.lock().views.iter().filter_map(|hold| *hold.upgrade()?.0.lock()).max().unwrap_or_default()
    }

    /// The rows of a piece of this relation's changes. Fails if it is no longer held.
    pub fn load(&self, piece: &Piece) -> Result<Arc<Change>, RunError> {
        let loaded = match &piece.rows {
            Some(rows) => Ok(Some(Arc::clone(rows))),
            None => self
                .published
                .read()
                .as_ref()
                .map_or(Ok(None), |published| published.window.load(piece, &published.held)),
        };

        // The store is not that of the reader, so its damage must not rebuild the reader.
        let unavailable = |cause: String| RunError::Reopen(format!("the changes of \"{}\" {cause}", self.name()));
        let loaded = loaded.map_err(|error| unavailable(format!("can't be read: {error}")))?;
        loaded.ok_or_else(|| unavailable("are no longer held".to_owned()))
    }

    fn has_no_change_after(&self, lsn: Lsn) -> bool {
        let published = self.published.read();
        let window = published.as_ref().filter(|published| published.is_exact).map(|published| &published.window);
        window.is_some_and(|window| window.pieces_after(lsn).is_ok_and(|mut later| later.next().is_none()))
    }

    /// Reads the positions of the sinks, and removes the changes that are no longer needed. Returns whether the next
    /// checkpoint has stored ones to remove.
    pub fn trim_changes(&self, now: TimestampMs) -> bool {
        // `committed` is the last complete commit of a sink, `partial` takes its place while a table of the sink is
        // still being loaded, and `sent` is the LSN up to which its target can have rows.
        let known = self.holders.0.lock().sinks.clone();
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
        self.holders.0.lock().sinks = sinks;

        let hold = self.held_after();
        let mut published = self.published.write();
        let Some(window) = published.as_mut().map(|published| &mut published.window) else { return false };
        window.held.hold = hold;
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
}
