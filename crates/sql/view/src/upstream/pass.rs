//! Chooses the steps of a view that cannot go as far as the log, because it reads other views or was replaced.
//!
//! A step ends at an LSN at which the topics and all upstream views can be read.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_shards::Cut;
use daybook_types::Lsn;

use super::{Feed, Upstream};
use crate::change_history::{HistoryGap, Piece};
use crate::links::{Links, Role, UpstreamLink};
use crate::runner::RunError;
use crate::shared::Shared;
use crate::status::ViewState;
use crate::step::{Goal, Live};

/// An upstream view, and the first and last LSN at which it is the input.
struct Span {
    view: Arc<Shared>,
    first: Lsn,
    last: Lsn,
}

impl Live<'_> {
    /// The views that this one waits for.
    pub fn upstreams(&self) -> Vec<Arc<Shared>> {
        self.spans(&self.runner.shared.links()).into_iter().map(|span| span.view).collect()
    }

    /// Like `pass`. `cuts` are those of the topics after the position, if they are known.
    pub fn limited_pass(&mut self, links: &Links, applied: Lsn, cuts: Option<Vec<Cut>>) -> Result<bool, RunError> {
        if links.upstreams.len() != self.views.len() {
            return Err(RunError::Stalled("a table that it reads no longer exists".to_owned()));
        }
        let spans = self.spans(links);
        if self.reflect_stalls(&spans) {
            return Ok(false);
        }

        // A step that was interrupted may have read up to the LSN at which the view was opened.
        let own_first = if self.is_exact { self.position.lsn } else { self.opened_at };
        let own_last = if let Role::Replaced { at, .. } = links.role { before(at) } else { applied };
        let last = spans.iter().map(|span| span.last).fold(own_last.min(applied), Lsn::min);
        let readable_from = last.min(*self.runner.readable_from.lock());
        let first = spans.iter().map(|span| span.first).fold(own_first.max(readable_from), Lsn::max);
        let reached = spans.iter().map(|span| *span.view.lsn.borrow()).fold(last, Lsn::min);
        // Asking again after each answer would keep both views busy for as long as any topic is written.
        let requested = *self.runner.shared.interest.requested.borrow();
        if reached < last && (!self.is_exact || self.position.lsn < requested.max(first)) {
            spans.iter().for_each(|span| span.view.request(last));
        }
        // Inputs that are behind skip different LSNs, unless they are asked to end a step at the same one.
        if spans.len() > 1 && (self.awaited..last).contains(&reached) {
            self.awaited = last;
            spans.iter().for_each(|span| span.view.stop_at(last));
        }
        let mut reached = if spans.len() > 1 { readable_in_all(&spans, reached) } else { reached };
        if reached < first {
            return Ok(false);
        }

        let from = self.position.lsn;
        let Some(steps) = self.steps_up_to(&mut reached, &spans, cuts) else {
            if let Some(lsn) = self.first_repeatable_lsn().filter(|lsn| (first..=reached).contains(lsn))
                && self.skip_to(lsn, &spans)?
            {
                return Ok(true);
            }

            let resumes = self.is_exact && self.changes_of(&spans, first).is_none() && self.skip_to(first, &spans)?;
            return Ok(resumes || (!self.is_exact || from < reached) && self.skip_to(reached, &spans)?);
        };

        let mut has_skipped = false;
        for cut in &steps {
            if self.runner.is_stopping() {
                return Ok(true);
            }
            has_skipped = !self.step_to(cut, &spans, has_skipped)?;
        }

        if has_skipped {
            self.skip_to(reached, &spans)?;
        } else if self.is_unchanged_up_to(reached, &spans) {
            self.follow_clock(reached.next())?;
            self.publish_progress(reached);
        }
        // After the last LSN of a replaced view, its successor can be read at once.
        Ok(self.position.lsn > from && (!steps.is_empty() || last < applied))
    }

    /// A replaced view remains the input up to the switch, unless it is too far behind to be readable.
    fn spans(&self, links: &Links) -> Vec<Span> {
        let old_span = |upstream: &Upstream, link: &UpstreamLink| {
            let old = &upstream
                .followed
                .as_ref()
                .filter(|old| !old.view.is_table && !Arc::ptr_eq(&old.view, &link.view))?
                .view;
            let last = before(if let Role::Replaced { at, .. } = old.links().role { at } else { link.since });
            let is_needed = self.position.lsn < last && *old.state.lock() == ViewState::Live;
            is_needed.then(|| Span { view: Arc::clone(old), first: Lsn(0), last })
        };
        let new_span =
            |link: &UpstreamLink| Span { view: Arc::clone(&link.view), first: link.since, last: Lsn(u64::MAX) };

        let pairs = self.views.iter().zip(&links.upstreams);
        pairs.map(|(upstream, link)| old_span(upstream, link).unwrap_or_else(|| new_span(link))).collect()
    }

    /// The view is stalled for as long as one of its inputs is. Returns whether it has to wait.
    fn reflect_stalls(&mut self, spans: &[Span]) -> bool {
        let shared = &self.runner.shared;
        let stopped = spans.iter().find(|span| span.view.is_stopped());
        // A view that is restarted for a new definition stops before the links change.
        let is_input = |span: &Span| {
            let links = shared.current_links();
            links.is_some_and(|links| links.upstreams.iter().any(|link| Arc::ptr_eq(&link.view, &span.view)))
        };

        match stopped {
            _ if self.runner.is_stopping() => return true,
            Some(span) if !shared.is_stopped() && is_input(span) => {
                let name = span.view.name();
                let kind = span.view.kind();
                let reason =
                    format!("it reads {kind} \"{name}\", which has stopped; it continues when that {kind} does");
                shared.set_state(ViewState::Stalled { reason });
            }
            None if shared.is_stopped() => {
                shared.set_state(if self.is_exact { ViewState::Live } else { ViewState::Opening });
            }
            _ => {}
        }
        stopped.is_some()
    }

    /// One cut for each LSN up to `last` at which an input changed. `None` if they are unknown or too many. If the view must
    /// not skip any, it lowers `last` instead.
    fn steps_up_to(&self, last: &mut Lsn, spans: &[Span], cuts: Option<Vec<Cut>>) -> Option<Vec<Cut>> {
        let (cuts, steps_max) = (cuts?, self.runner.options.steps_behind_max);
        let mut steps: BTreeMap<Lsn, Cut> =
            cuts.into_iter().filter(|cut| cut.lsn <= *last).map(|cut| (cut.lsn, cut)).collect();

        let position = self.position.to_cut();
        for change in self.changes_of(spans, *last)? {
            let mut cut = steps.range(..=change.lsn).next_back().map_or(&position, |(_, cut)| cut).clone();
            (cut.lsn, cut.time) = (change.lsn, change.time.max(cut.time));
            steps.insert(change.lsn, cut);
        }
        if steps.len() <= steps_max {
            return Some(steps.into_values().collect());
        }

        let steps = self.repeats_steps().then(|| Vec::from_iter(steps.into_values().take(steps_max.max(1))))?;
        *last = steps.last()?.lsn;
        Some(steps)
    }

    fn changes_of(&self, spans: &[Span], last: Lsn) -> Option<Vec<Piece>> {
        let mut changes = Vec::new();
        for (upstream, Span { view, .. }) in self.views.iter().zip(spans) {
            changes.extend(upstream.changes(view, view.kept.read().as_ref()?, self.position.lsn, last)?);
        }
        Some(changes)
    }

    fn is_unchanged_up_to(&self, lsn: Lsn, spans: &[Span]) -> bool {
        let is_known = |span: &Span| {
            span.view.kept.read().as_ref().is_some_and(|kept| lsn <= kept.lsn && kept.window.pieces_after(lsn).is_ok())
        };
        spans.iter().all(is_known) && self.changes_of(spans, lsn).is_some_and(|changes| changes.is_empty())
    }

    fn skip_to(&mut self, lsn: Lsn, spans: &[Span]) -> Result<bool, RunError> {
        if self.is_exact && lsn == self.position.lsn {
            return self.step_to(&self.position.to_cut(), spans, false);
        }

        let Some(cut) = self.runner.shard.cut_at(lsn) else { return Ok(false) };
        let inputs = cut.partitions().map(|(id, _)| id).filter(|id| self.topics.contains_key(&id.topic));
        self.step_to(&cut.of(inputs), spans, !self.is_exact || self.position.lsn < before(lsn))
    }

    /// Returns false if an upstream view cannot be read at the cut.
    fn step_to(&mut self, cut: &Cut, spans: &[Span], mut skips_lsns: bool) -> Result<bool, RunError> {
        let mut feeds = Vec::new();
        for (upstream, span) in self.views.iter().zip(spans) {
            let Some((history, feed)) = upstream.feed(&span.view, self.position.lsn, cut.lsn)? else {
                return Ok(false);
            };
            skips_lsns |= match &feed {
                Feed::Changes(changes) => changes.iter().any(|change| change.skips_lsns || change.lsn < cut.lsn),
                Feed::Snapshots(_) => self.position.lsn < before(cut.lsn),
            };
            feeds.push((history, feed));
        }

        if !skips_lsns {
            self.follow_clock(cut.lsn)?;
        }

        self.views.iter_mut().zip(feeds).for_each(|(upstream, feed)| upstream.next = Some(feed));
        self.advance(Goal { cut, is_exact: true, skips_lsns })?;
        if self.is_checkpoint_due() {
            self.checkpoint()?;
        }
        Ok(true)
    }
}

/// The last LSN up to `lsn` that no step of an input has skipped.
fn readable_in_all(spans: &[Span], mut lsn: Lsn) -> Lsn {
    let skipped_from = |span: &Span, lsn| match span
        .view
        .kept
        .read()
        .as_ref()
        .filter(|kept| kept.is_exact)?
        .window
        .pieces_after(lsn)
    {
        Err(HistoryGap::Skipped { before, .. }) => Some(before),
        _ => None,
    };
    while let Some(earlier) = spans.iter().find_map(|span| skipped_from(span, lsn)) {
        lsn = earlier;
    }
    lsn
}

fn before(lsn: Lsn) -> Lsn {
    Lsn(lsn.0.saturating_sub(1))
}
