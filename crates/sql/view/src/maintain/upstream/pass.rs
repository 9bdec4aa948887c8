//! Finds the LSNs to which a view can advance, if it reads tables or other views (its *upstreams*).
//!
//! The view needs the rows of all upstreams at the same LSN. But each advances by itself, and one that is behind
//! combines many writes into one update (*step*). It cannot be read at the LSNs that such a step has skipped.
//!
//! For example, a view joins `a` and `b`. If `a` went from LSN 100 directly to 130, and `b` has reached only 120, the
//! view can go no further than 100. `common_lsn` finds that LSN. It also asks both to stop at the same later LSN, or
//! they could miss each other indefinitely. `spans` handles a replacement: if `b` is replaced at LSN 150, the old `b`
//! remains the input up to LSN 149.
//!
//! `live/pass.rs` chooses the steps of the view from these answers. They come from the `window` of recent changes that
//! each upstream publishes, whose `pieces_after(lsn)` fails if that LSN was skipped or is too old.

use std::sync::Arc;

use daybook_types::Lsn;

use super::{Upstream, Upstreams};
use crate::history::{HistoryGap, Piece};
use crate::relation::StoredRelation;
use crate::relation::links::{Links, Role, UpstreamLink};
use crate::types::position::before;
use crate::types::status::ViewState;

/// An upstream view, and the first and last LSN at which it is the input.
pub(crate) struct Span {
    pub view: Arc<StoredRelation>,
    pub first: Lsn,
    pub last: Lsn,
}

impl Upstreams {
    /// For each upstream, the relation from which the step after `position` must read. A replaced view remains the
    /// input up to the switch, unless it is too far behind to be readable.
    pub fn spans(&self, links: &Links, position: Lsn) -> Vec<Span> {
        let old_span = |upstream: &Upstream, link: &UpstreamLink| {
            let old = &upstream
                .followed
                .as_ref()
                .filter(|old| !old.view.is_table && !Arc::ptr_eq(&old.view, &link.view))?
                .view;
            let last = before(if let Role::Replaced { at, .. } = old.links().role { at } else { link.since });
            let has_values = links.columns.are_readable_at(last) && old.links().columns.are_readable_at(last);
            let is_needed = position < last && has_values && old.status.state() == ViewState::Live;
            is_needed.then(|| Span { view: Arc::clone(old), first: Lsn(0), last })
        };
        let new_span =
            |link: &UpstreamLink| Span { view: Arc::clone(&link.view), first: link.since, last: Lsn(u64::MAX) };

        let pairs = self.all.iter().zip(&links.upstreams);
        pairs.map(|(upstream, link)| old_span(upstream, link).unwrap_or_else(|| new_span(link))).collect()
    }

    /// The last LSN up to `reached` at which all upstreams can be read. The view wants to reach `last`.
    pub fn common_lsn(&mut self, spans: &[Span], reached: Lsn, last: Lsn) -> Lsn {
        if spans.len() <= 1 {
            return reached;
        }

        // Inputs that are behind skip different LSNs, unless they are asked to end a step at the same one. A new LSN is
        // requested only when all have reached the previous one, so that the target does not keep moving.
        if (self.awaited..last).contains(&reached) {
            self.awaited = last;
            spans.iter().for_each(|span| span.view.stop_at(last));
        }
        readable_in_all(spans, reached)
    }

    /// The changes of all upstreams after `from` and up to `last`. `None` if those of one do not continue the consumed
    /// rows.
    pub fn changes(&self, spans: &[Span], from: Lsn, last: Lsn) -> Option<Vec<Piece>> {
        let mut changes = Vec::new();
        for (upstream, Span { view, .. }) in self.all.iter().zip(spans) {
            changes.extend(upstream.changes(view, view.states.read().as_deref()?, from, last)?);
        }
        Some(changes)
    }

    /// Whether a step from `from` can end at `lsn`, now or when all have reached that LSN.
    pub fn can_stop_at(&self, spans: &[Span], from: Lsn, lsn: Lsn) -> bool {
        self.all.iter().zip(spans).all(|(upstream, Span { view, first, .. })| {
            let guard = view.states.read();
            let is_readable = guard
                .as_deref()
                .filter(|published| published.is_exact && published.lsn >= lsn)
                .is_none_or(|published| {
                    // A view can be read wherever its changes are held, and a table only within its window.
                    published.window.pieces_after(lsn).is_ok()
                        && (!view.is_table
                            || published.window.after(lsn).is_ok()
                            || upstream.changes(view, published, from, lsn).is_some())
                });
            is_readable && lsn >= upstream.consumed_to.lsn.max(*first)
        })
    }

    pub fn are_unchanged(&self, spans: &[Span], from: Lsn, lsn: Lsn) -> bool {
        let is_known = |span: &Span| {
            span.view
                .states
                .read()
                .as_deref()
                .is_some_and(|published| lsn <= published.lsn && published.window.pieces_after(lsn).is_ok())
        };
        spans.iter().all(is_known) && self.changes(spans, from, lsn).is_some_and(|changes| changes.is_empty())
    }
}

/// The last LSN up to `lsn` that no step of an input has skipped.
fn readable_in_all(spans: &[Span], mut lsn: Lsn) -> Lsn {
    while let Some((earlier, _)) = skipping_step(spans, lsn) {
        lsn = earlier;
    }
    lsn
}

/// The first LSN from `lsn` on that no step of an input has skipped.
pub(crate) fn next_readable(spans: &[Span], mut lsn: Lsn) -> Lsn {
    while let Some((_, later)) = skipping_step(spans, lsn) {
        lsn = later;
    }
    lsn
}

/// The LSNs before and after a step in which an input has skipped `lsn`.
fn skipping_step(spans: &[Span], lsn: Lsn) -> Option<(Lsn, Lsn)> {
    spans.iter().find_map(|span| {
        let published = span.view.states.read();
        match published.as_deref().filter(|published| published.is_exact)?.window.pieces_after(lsn).err()? {
            HistoryGap::Skipped { before, after } => Some((before, after)),
            _ => None,
        }
    })
}
