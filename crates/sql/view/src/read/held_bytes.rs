//! Measures how many bytes of changes a table or view keeps on disk for one of its readers.
//!
//! A view or a sink that is behind *holds* the changes that it has not stored yet. If they exceed a limit, the reader
//! loses them and must load its input again. Monitoring shows these numbers, so that users can act before that.
//!
//! For example, a paused sink has committed LSN 90, and its table keeps 3 MiB of later changes only for such readers.
//! `held_by_sink` then returns 3 MiB, together with the limit. If the limit has already removed the changes up to LSN
//! 95 (`lost_up_to`), it also reports `is_lost`. `largest_hold` answers the same for a view, by asking each table or
//! view that it reads. Both are methods of `ViewHandle`, a reader's handle to one relation.

use daybook_types::Lsn;

use crate::read::handle::ViewHandle;
use crate::relation::StoredRelation;

/// The changes that one reader holds in one relation, beyond the history of that relation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldBytes {
    pub bytes: u64,
    pub bytes_max: u64,
    /// Changes that the reader has not read were removed.
    pub is_lost: bool,
}

impl ViewHandle {
    /// The largest amount of changes that this view holds in one input, or that the writer of its changelog topic holds
    /// in this view. A hold that has lost changes counts as the largest. `None` if there are no holds.
    pub fn largest_hold(&self) -> Option<HeldBytes> {
        let own = &self.shared.hold;
        let read = self.latest();
        let stored = own.get()?;

        let inputs = self.shared.upstreams().into_iter().filter(|input| input.holders.has_view(own));
        let of_changelog =
            self.shared.holders.of_changelog().and_then(|written| held_bytes(&self.shared, written, written));
        inputs
            .filter_map(|input| held_bytes(&input, stored, read))
            .chain(of_changelog)
            .max_by_key(|held| (held.is_lost, held.bytes))
    }

    /// What a sink holds of the changes of this relation. For a sink that appends, it is the size of the undelivered
    /// rows, which its view keeps in an *outbox*. `None` if the sink reads neither.
    pub fn held_by_sink(&self, sink: &str) -> Option<HeldBytes> {
        if let Some(published) = self.shared.states.read().as_deref()
            && let Some(outbox) = &published.outbox
        {
            let bytes_max = published.window.held.bytes_max as u64;
            return Some(HeldBytes { bytes: outbox.bytes(), bytes_max, is_lost: false });
        }

        let committed = self.shared.holders.of_sink(sink)?;
        held_bytes(&self.shared, committed, committed)
    }
}

/// For a reader that has stored the changes up to `stored`, and has read those up to `read`.
fn held_bytes(relation: &StoredRelation, stored: Lsn, read: Lsn) -> Option<HeldBytes> {
    let published = relation.states.read();
    let held = &published.as_deref()?.window.held;
    // A reader at LSN 0 is still loading its input.
    let is_lost = read > Lsn(0) && read < held.lost_up_to;
    Some(HeldBytes { bytes: held.bytes_after(stored) as u64, bytes_max: held.bytes_max as u64, is_lost })
}
