//! Lets a query read at an earlier LSN while its inputs process a large change of a source.
//!
//! Suppose that a source commits an UPDATE of a million rows at LSN 101. The table and its views need many seconds for it.
//! Daybook has acknowledged that entry to no client, so a result at LSN 100 looks as if the source were a little further
//! behind. A query therefore waits briefly, and then reads at the newest LSN that all its inputs have.
//!
//! Invariant: such a result omits only changes of sources, and none that its session has seen or a client has waited for.
//!
//! The table finishes before its views. A session that then read the table at LSN 101 would have to wait for the views. So
//! if it has recently read such a view, it continues to read the table at the LSN of that view.
//!
//! A *captured* table is one that a source copies from another database, and a *migration* is a change of its columns
//! there. A table or a view processes the log in *steps*. *Bulk work* is a large step, or the repair of a whole
//! captured table. A *cut* is an LSN with the offsets that the partitions had then.
//!
//! `planned.uses.stored()` are the inputs that keep their rows on disk: materialized views and tables with a key.
//! `planned.topics` has `all` topics behind the query, and among them the `captured` ones, each with the LSN at which
//! its table was last `altered`. Its `defined_at` is the last change of any other definition behind the query. `Seen`
//! has two LSNs for a topic, up to which a result must include its `records` and its `migrations`. `awaited_sources`
//! has the LSNs for which any client on this member has waited with `WAIT FOR SOURCE`.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_handle::Cut;
use daybook_query::SqlError;
use daybook_types::{Lsn, TimestampMs};
use daybook_view::ViewHandle;

use super::choose_read_lsn::{WaitLimit, announce, at, last_common, reach};
use crate::context::engine_context::EngineContext;
use crate::context::seen_changes::{Seen, SeenChanges};
use crate::plan::Planned;
use crate::plan::inputs::PlanTopics;

/// Ordinary steps take far less than this, so their changes are not omitted.
const BRIEF_WAIT: Duration = Duration::from_millis(200);
/// How often a waiting query looks for an earlier LSN, during the brief wait and after it.
const FIRST_INTERVAL: Duration = Duration::from_millis(10);
const LATER_INTERVAL: Duration = Duration::from_millis(50);
/// How many of its last queries of views a session remembers, and for how long.
const RECENT_VIEWS_MAX: usize = 16;
const RECENT_FOR: Duration = Duration::from_secs(60);

/// What the earlier queries of a session mean for its next ones.
#[derive(Default)]
pub(crate) struct SessionReads {
    pub seen: SeenChanges,
    /// The views over captured tables, oldest first.
    recent_views: Vec<RecentView>,
}

struct RecentView {
    view: ViewHandle,
    /// The topics behind the query that has read the view.
    topics: Arc<PlanTopics>,
    read_at: Instant,
}

/// A query that may omit recent changes of sources.
pub(crate) struct EarlierRead<'a> {
    pub shared: &'a EngineContext,
    pub planned: &'a Planned,
    pub session: &'a SessionReads,
    /// The LSN at which it reads if nothing is behind. It includes all acknowledged writes.
    pub wanted: Lsn,
    /// It never reads before this LSN.
    pub lsn_min: Lsn,
    /// The oldest change that it omits may have at most this age (`daybook.source_lag_ms_max`).
    pub lag_max: Duration,
}

impl SessionReads {
    /// Records that the session has got the result of `planned` at `lsn`.
    pub fn note(&mut self, planned: &Planned, lsn: Lsn) {
        for topic in &planned.topics.all {
            let migrations = planned.topics.captured.get(topic).map_or(lsn, |captured| captured.altered.min(lsn));
            self.seen.note(topic, Seen { records: lsn, migrations });
        }
        if planned.topics.captured.is_empty() {
            return;
        }

        for (_, view) in &planned.uses.views {
            self.recent_views.retain(|recent| !recent.view.is_same(view));
            if self.recent_views.len() == RECENT_VIEWS_MAX {
                self.recent_views.remove(0);
            }
            let topics = Arc::clone(&planned.topics);
            self.recent_views.push(RecentView { view: view.clone(), topics, read_at: Instant::now() });
        }
    }

    /// The recently read views that share a captured table with `planned`, and that bulk work keeps from reaching `lsn`.
    pub fn delayed_views(&self, shared: &EngineContext, planned: &Planned, lsn: Lsn) -> Vec<ViewHandle> {
        let is_related = |recent: &&RecentView| {
            planned.topics.captured.keys().any(|topic| recent.topics.all.contains(topic))
                && recent.read_at.elapsed() < RECENT_FOR
        };
        // A migration can have started the view again.
        let running = |RecentView { view, .. }: &RecentView| {
            if view.is_stopping() { shared.views.view(&view.name()) } else { Some(view.clone()) }
        };

        let related = self.recent_views.iter().filter(is_related).filter_map(running);
        related.filter(|view| view.latest() < lsn && !view.is_stopped() && view.is_behind_bulk_work()).collect()
    }

    /// The changes of sources that the result of `planned` must include.
    pub fn required(&self, shared: &EngineContext, planned: &Planned) -> SeenChanges {
        let mut required = SeenChanges::default();
        for (topic, captured) in &planned.topics.captured {
            required.note(
                topic,
                self.seen.of_topic(topic).and(Seen::up_to(shared.awaited_sources.of_source(captured.source))),
            );
        }
        required
    }
}

impl EarlierRead<'_> {
    /// Waits until the inputs have the wanted LSN, or an earlier one is allowed. `None` if they have passed the wanted LSN
    /// and have no later one in common, or if a table cannot be read.
    pub async fn choose(&self, wait_limit: WaitLimit<'_>) -> Result<Option<Cut>, SqlError> {
        let began = Instant::now();
        let brief_wait = BRIEF_WAIT.min(wait_limit.wait / 2);
        let mut reached = pin!(self.reach_wanted(wait_limit));
        loop {
            let interval = if began.elapsed() < brief_wait { FIRST_INTERVAL } else { LATER_INTERVAL };
            if let Ok(reached) = tokio::time::timeout(interval, &mut reached).await {
                return reached.map(|()| self.cut_of_delayed_views(Duration::ZERO).or_else(|| self.current_cut()));
            }

            if let Some(cut) = self.earlier_cut(began.elapsed() >= brief_wait) {
                return Ok(Some(cut));
            }
        }
    }

    async fn reach_wanted(&self, wait_limit: WaitLimit<'_>) -> Result<(), SqlError> {
        let uses = &self.planned.uses;
        announce(uses, self.wanted);
        reach(&self.shared.shard, uses, self.wanted, wait_limit).await?;
        for table in &uses.tables {
            // If this fails, the scan reports the reason.
            let _ = table.reach_rows(self.wanted).await;
        }
        Ok(())
    }

    /// The newest LSN that all inputs have, if that is at least the wanted one. The end of the log is not used, because
    /// it can already have the next large transaction.
    fn current_cut(&self) -> Option<Cut> {
        let shard = &self.shared.shard;
        let lsn = last_common(self.planned.uses.stored(), shard.applied()).filter(|lsn| *lsn >= self.wanted)?;
        at(shard, &self.planned.uses, lsn).ok()
    }

    fn earlier_cut(&self, has_waited: bool) -> Option<Cut> {
        if !has_waited && !self.planned.uses.stored().any(ViewHandle::is_behind_bulk_work) {
            return None;
        }

        // If bulk work has already lasted longer than the brief wait, it would only make each query slow.
        let lag_min = if has_waited { Duration::ZERO } else { BRIEF_WAIT };
        self.cut_of_delayed_views(lag_min).or_else(|| self.allowed_cut(&[], lag_min))
    }

    fn cut_of_delayed_views(&self, lag_min: Duration) -> Option<Cut> {
        let delayed = self.session.delayed_views(self.shared, self.planned, self.wanted);
        if delayed.is_empty() { None } else { self.allowed_cut(&delayed, lag_min) }
    }

    /// The newest position that the inputs and the `others` have, if the query may read there.
    fn allowed_cut(&self, others: &[ViewHandle], lag_min: Duration) -> Option<Cut> {
        let shard = &self.shared.shard;
        let last = others.iter().filter_map(|view| view.last_readable(self.wanted)).fold(self.wanted, Lsn::min);
        let lsn = last_common(self.planned.uses.stored(), last)?;
        if lsn < self.lsn_min.max(self.planned.topics.defined_at) {
            return None;
        }

        let since = self.outdated_since(lsn)?;
        let lag = Duration::from_millis(u64::try_from(shard.now().0 - since.0).unwrap_or(0));
        (lag_min..=self.lag_max).contains(&lag).then(|| at(shard, &self.planned.uses, lsn).ok())?
    }

    /// The time of the first change that a result at `lsn` omits. `None` if it may not omit all changes after `lsn`.
    fn outdated_since(&self, lsn: Lsn) -> Option<TimestampMs> {
        let shard = &self.shared.shard;
        let topics = &self.planned.topics;
        let catalog = shard.catalog();
        let of_sources = self.session.required(self.shared, self.planned);
        let reads_clock = self.planned.uses.stored().any(ViewHandle::reads_clock);

        let mut times = Vec::new();
        for name in &topics.all {
            let topic = catalog.topic(name)?.id;
            // A read before an erasure would show the erased data, and one before the creation of a topic would lack
            // it.
            if shard.erasures().last_of(topic).max(shard.topic_history(topic).created) > lsn {
                return None;
            }

            let captured = topics.captured.get(name).filter(|_| shard.capturing_source(name.clone()).is_some());
            // Clients can have written to any other topic, so none of its changes may be omitted.
            let required = if captured.is_some() { of_sources.of_topic(name) } else { Seen::up_to(self.wanted) };
            // This is the first change of the topic after `lsn`, and so the oldest one that the result would omit.
            let next = shard.cuts_after(lsn, vec![topic], 1)?.pop();
            let lacks_records = next.as_ref().is_some_and(|cut| cut.lsn <= required.records);
            let lacks_migration = captured.is_some_and(|captured| lsn < captured.altered.min(required.migrations));
            // The clock can have changed the result at any LSN.
            let lacks_time = reads_clock && captured.is_some() && lsn < required.records;
            if lacks_records || lacks_migration || lacks_time {
                return None;
            }
            times.extend(next.map(|cut| cut.time));
        }
        times.into_iter().min().or_else(|| Some(shard.cut_at(lsn.next())?.time))
    }
}
