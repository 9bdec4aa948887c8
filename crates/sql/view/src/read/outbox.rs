//! Reads the *outbox* of a running view, and decides whether its sink can continue from that outbox.
//!
//! An appending sink has its own view, whose outbox has the rows that are not delivered yet. The sink ends each batch
//! at an LSN that is called a *mark*. When the view is replaced or moves to another member, the new state must know
//! which of its rows were added after the last delivered mark. Otherwise the sink would repeat or omit rows, so the
//! switch waits until that is so.
//!
//! `SinkMarks` is the sink's progress as the log stores it:
//! `delivered` is the last mark whose rows are done, and `is_sending` means that the target can have a part of the next
//! batch. The member that holds the sink's *lease* is the one that runs it.

use std::collections::BTreeMap;

use daybook_handle::ViewReport;
use daybook_types::{Lsn, NodeId};

use crate::relation::StoredRelation;
use crate::relation::links::Role;
use crate::relation::sink_relations::sink_of_outbox;
use crate::state::sink_batch_marks::SinkMarks;
use crate::state::sink_outbox::Outbox;
use crate::types::error::SnapshotError;

/// For the replacement of a view, whether its sink must first send more rows of the old state.
///
/// The sink announces a batch before it looks at the replacement, whereas this function reads the replacement
/// first, and then the sink's progress. So at least one of them sees the other: either the switch waits, or the
/// sink withdraws its batch.
///
/// If another member runs the sink, the copy of the replacement on that member must be able to continue. `others`
/// has the reports of those members.
///
/// With `may_interrupt`, a batch that is only partly sent does not delay the switch.
pub(crate) fn awaits_sink(view: &StoredRelation, others: &BTreeMap<NodeId, ViewReport>, may_interrupt: bool) -> bool {
    let definitions = view.definitions.current();
    let Some(sink) = sink_of_outbox(&view.name(), &definitions) else { return false };

    let holder = view.shard.leases().get(&sink.id).map(|lease| lease.holder);
    let continues_at = match holder.and_then(|node| others.get(&node)) {
        Some(holder) => holder.continues_at,
        None => continues_at(view).or_else(|| others.values().filter_map(|copy| copy.continues_at).max()),
    };
    let marks = SinkMarks::read(sink, &view.shard);
    marks.is_sending && !may_interrupt || continues_at != Some(marks.delivered)
}

/// For the view of a sink that appends, the delivered mark, if it knows which rows were added after it.
pub(crate) fn continues_at(view: &StoredRelation) -> Option<Lsn> {
    let definitions = view.definitions.current();
    let delivered = SinkMarks::read(sink_of_outbox(&view.name(), &definitions)?, &view.shard).delivered;
    with_outbox(view, delivered, |outbox| outbox.is_divided_at(delivered)).ok()?.then_some(delivered)
}

/// Calls `read` if the outbox has all rows up to `lsn`. A later step can be unfinished.
pub(crate) fn with_outbox<T>(
    view: &StoredRelation,
    lsn: Lsn,
    read: impl FnOnce(&Outbox) -> T,
) -> Result<T, SnapshotError> {
    if let Role::Replaced { at, .. } = view.links().role {
        return Err(view.replaced(at));
    }

    // A view is at LSN 0 until its first step has ended.
    let guard = view.states.read();
    let published = guard.as_deref().filter(|published| published.lsn >= lsn.max(Lsn(1)) && !view.is_stopped());
    let outbox = published.and_then(|published| published.outbox.as_ref()).ok_or_else(|| view.refusal(lsn))?;
    Ok(read(outbox))
}
