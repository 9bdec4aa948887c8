//! The read stage: chooses the one LSN at which a query reads all its inputs, and prepares its plan for that LSN.
//!
//! Materialized views and stored tables follow the log in the background, each at its own speed, and they keep only
//! their recent states. A query that joined a view at LSN 98 with a table at LSN 100 could see half of a transaction.
//! So all scans of a statement must use one position that every input can still serve.
//!
//! A *cut* is such a position: an LSN, with the end offsets of the partitions if the query reads topics.
//! `execute/query.rs` calls [`Reader::position`], which does the following:
//!
//! 1. It chooses a cut, and waits until the inputs have reached it. A transaction that has already read keeps its cut.
//!    Otherwise `choose_read_lsn` chooses one, or `earlier_lsn` if an input is busy with a large change of a source.
//!    If the result would be incomplete there, it waits until that has ended (`incomplete_inputs`), and chooses again.
//! 2. It checks the rights and the row policies again (`plan/checked.rs`). This must follow the wait, because a right
//!    can be revoked during it.
//! 3. It *pins* the cut, so that the inputs keep their later changes, and stores it in [`ReadAt`] for the scans.
//! 4. It tries the short plan, which reads a few rows and gives the result at once (`scan/short_plan.rs`).
//!    Otherwise it fills in the parameters, applies the rewrites of the modules here, and builds DataFusion's physical
//!    plan.
//! 5. If an input had already skipped the cut, it starts again with a later one. If `AS OF` or the transaction has
//!    fixed the position, the statement fails instead.
//!
//! For example, the log is at LSN 100, and a query joins a view that is at 98 with one that is at 100. It asks both
//! views to keep their states of LSN 100 readable, waits for the first one, and reads both at 100.

pub(crate) mod choose_read_lsn;
mod copied_values;
pub(crate) mod earlier_lsn;
pub(crate) mod incomplete_inputs;
pub(crate) mod index_join;
pub(crate) mod interruptible_plan;
pub(crate) mod needed_rows;
pub(crate) mod omitted_records;
pub(crate) mod scan_order;
pub(crate) mod short_parts;
pub(crate) mod skip_errors;
pub(crate) mod slow_input;
mod unnest_pieces;
pub(crate) mod view_progress;

use std::sync::Arc;
use std::time::Duration;

use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion::scalar::ScalarValue;
use daybook_handle::Cut;
use daybook_query::{QueryContext, SqlError, to_sql_error};
use daybook_text::sqlstate;
use daybook_types::Lsn;
use daybook_view::{Pins, ViewHandle};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

use self::choose_read_lsn::{WaitLimit, at, find, reach};
use self::earlier_lsn::{EarlierRead, SessionReads};
use self::incomplete_inputs::Completeness;
use self::index_join::with_index_joins;
use self::interruptible_plan::interruptible;
use self::needed_rows::with_needed_rows_at;
use self::scan_order::with_ordered_scans;
use self::short_parts::with_short_parts;
use self::slow_input::UnfinishedWait;
use crate::authorize::privileges::Privileges;
use crate::context::read_at::{ReadAt, ReadRules};
use crate::context::requested_position::RequestedPosition;
use crate::context::settings::Settings;
use crate::plan::checked::{CheckedPlan, Operators};
use crate::plan::{Planned, bind};
use crate::scan::scan_error::{NOT_YET, PASSED};
use crate::scan::short_plan::{Reading, ShortRows};

/// An input can also become readable without a step, for example when it has applied an erasure.
const STEP_WAIT_MAX: Duration = Duration::from_millis(100);

/// SQLSTATE for a position that is no longer available.
pub(crate) const GONE: &str = sqlstate::INVALID_PARAMETER_VALUE;

/// The parts of a session that decide where, and with which rights, a plan reads.
pub(crate) struct Reader<'a> {
    pub privileges: &'a Privileges,
    pub settings: &'a Settings,
    pub at: &'a Arc<ReadAt>,
    /// `None` for a plan from the cache that all sessions share. Such a plan never gets a physical plan.
    pub context: Option<&'a QueryContext>,
    /// The position of the open transaction, if it has one already.
    pub snapshot: Option<&'a Cut>,
    /// Whether the client has chosen that position with AS OF.
    pub reads_history: bool,
    pub reads: &'a SessionReads,
    /// The value of `now()`, unless that is the time of the statement.
    pub now_ms: Option<i64>,
    /// Set if the statement may read at an earlier LSN while its inputs process changes of a source (`earlier_lsn`). It
    /// never reads before this LSN.
    pub earliest: Option<Lsn>,
}

/// A query that is ready at its position: either its rows, or a physical plan that will produce them.
pub(crate) enum Positioned {
    /// The result of a short plan.
    Found(ShortRows),
    /// An index join looks up rows while it runs, so the plan keeps the pins.
    Plan(Arc<dyn ExecutionPlan>, Pins),
}

impl Reader<'_> {
    /// Waits for a position at which all inputs of the plan can be read, checks the plan, and prepares it for that position.
    ///
    /// `planned.uses` lists the inputs: `views` are the materialized views, `tables` the tables with stored rows, and
    /// `topics` is true if the position needs offsets. The flags in `self.at` tell the scans how to react if they
    /// cannot read at the cut. With `may_choose_again`, a table fails with the internal code `PASSED`, so that this
    /// loop tries a later cut. Without it, the table *replays* its topic, which means that it computes its rows from
    /// all records.
    pub async fn position(
        &self,
        planned: &Planned,
        parameters: &[ScalarValue],
        wanted: RequestedPosition,
    ) -> Result<(Positioned, Cut, Pins), SqlError> {
        let is_as_of = wanted.is_as_of();
        let is_past = is_as_of || self.reads_history;
        // `Planned::check` below repeats this, but a user who may not read the past should get the error without
        // waiting.
        planned.authorize_past(self.privileges, is_past)?;

        let shard = &self.privileges.shared.shard;
        let notices = self.at.notices.clone();
        let wait_limit = WaitLimit::new(self.settings.wait(), &notices);
        let mut wait = UnfinishedWait::new(self.at, &planned.uses, wait_limit.deadline - wait_limit.wait);
        let snapshot = self.snapshot.filter(|_| !is_as_of);
        let is_fixed = snapshot.is_some() || is_as_of;
        if let Some(cut) = snapshot {
            // A view that is behind can skip LSNs. This asks it not to skip ours.
            planned.uses.views.iter().for_each(|(_, view)| view.stop_at(cut.lsn));
        }

        let completeness = Completeness { planned, privileges: self.privileges, settings: self.settings };
        let mut complete_from = Lsn(0);
        let mut failed_lsn = None;
        for attempt in 0.. {
            // While the statement waits for one input, the others must keep what it is going to read.
            let slowest = planned.uses.stored().map(ViewHandle::latest).min().unwrap_or_default();
            let waiting_pins =
                (planned.uses.stored().nth(1).is_some()).then(|| Pins::new(planned.uses.stored(), slowest));
            let cut = match snapshot {
                // The transaction began with a view, at an LSN for which the offsets of topics may be unknown.
                Some(cut) if planned.uses.topics && cut.partitions().next().is_none() => {
                    reach(shard, &planned.uses, cut.lsn, wait_limit).await?;
                    at(shard, &planned.uses, cut.lsn)?
                }
                Some(cut) => {
                    reach(shard, &planned.uses, cut.lsn, wait_limit).await?;
                    cut.clone()
                }
                None if complete_from > Lsn(0) => {
                    find(shard, &planned.uses, wanted.not_before(complete_from), wait_limit, attempt).await?
                }
                None => self.choose(planned, wanted, wait_limit, attempt).await?,
            };
            let pins = Pins::new(planned.uses.stored(), cut.lsn);
            drop(waiting_pins);

            let checked = planned.check(self.privileges, self.at, cut.lsn, is_past)?;
            if let Some(awaited) = completeness.awaited_at(cut.lsn, is_past)? {
                if is_past {
                    return Err(completeness.error(&awaited, GONE).with_hint("read a later position"));
                }
                complete_from = Box::pin(completeness.wait(wait_limit)).await?;
                if is_fixed {
                    return Err(completeness.conflict(&awaited));
                }
                continue;
            }
            // A stale read takes the position of its slowest view, which another attempt would not change.
            let is_stale = matches!(wanted, RequestedPosition::Available) && !planned.uses.views.is_empty();
            let may_choose_again = !is_fixed && !is_stale;
            let rules = ReadRules {
                is_as_of,
                is_past,
                allows_partial_history: self.settings.partial_history(),
                may_choose_again,
                may_plan_again: self.earliest.is_some(),
            };
            self.at.set(cut.clone(), rules);
            prepare_tables(planned, self.at, cut.lsn).await;

            let expects_unfit_rows = can_have_unfit_rows(planned);
            match self.prepare(planned, checked, parameters, &pins).await {
                // While a table advanced to the position, it met its first value that does not fit its column. The next
                // attempt tells the scan which rows the query needs (`needed_rows`), so it can still succeed.
                Err(_) if !expects_unfit_rows && can_have_unfit_rows(planned) => {}
                // An input has not reached the cut yet, or no longer has its state at the cut.
                Err(error) if matches!(error.sqlstate, NOT_YET | PASSED) => {
                    // A statement waits for its tables without a limit, as long as they advance.
                    let is_repeated = failed_lsn.replace(cut.lsn) == Some(cut.lsn);
                    if is_fixed
                        || wait_limit.is_over() && (is_repeated || !planned.uses.views.is_empty() && attempt > 0)
                    {
                        return Err(final_error(error, is_fixed && !is_past));
                    }
                    if is_repeated {
                        Box::pin(next_step(planned)).await;
                    }
                }
                result => {
                    wait.finish();
                    return result.map(|positioned| (positioned, cut, pins));
                }
            }
        }
        unreachable!("attempts end by returning")
    }

    /// Chooses the position of a statement whose transaction has none yet.
    async fn choose(
        &self,
        planned: &Planned,
        wanted: RequestedPosition,
        wait_limit: WaitLimit<'_>,
        attempt: usize,
    ) -> Result<Cut, SqlError> {
        if let Some(earlier) = self.earlier_read(planned, wanted)
            && let Some(cut) = Box::pin(earlier.choose(wait_limit)).await?
        {
            return Ok(cut);
        }
        find(&self.privileges.shared.shard, &planned.uses, wanted, wait_limit, attempt).await
    }

    /// Prepares the search for an earlier LSN. A query may omit the latest changes of a *captured* table, which a
    /// source copies from another database, because they were acknowledged to no client. Returns `None` if the query
    /// must wait for `wanted`, or reads no such table.
    fn earlier_read<'r>(&'r self, planned: &'r Planned, wanted: RequestedPosition) -> Option<EarlierRead<'r>> {
        let Planned { uses, topics, .. } = planned;
        // These queries must not read an earlier state: one whose policy reads other relations or the clock, one that
        // lists row versions or the status of sources, and one that depends on a watermark or on all event topics.
        let needs_present =
            uses.has_policy_inputs || uses.row_versions || uses.shows_source_status() || topics.has_other_inputs;
        if topics.captured.is_empty() || needs_present || uses.stored().next().is_none() {
            return None;
        }

        let shared = &*self.privileges.shared;
        let wanted = match wanted {
            RequestedPosition::AtLeast(lsn) => lsn,
            RequestedPosition::Available if uses.views.is_empty() => shared.shard.applied(),
            _ => return None,
        };
        // After a migration of a captured table, its rows have the values of the new columns only from `values_from`
        // on.
        let lsn_min = self.earliest?.max(planned.values_from()?);
        let lag_max = self.settings.source_lag_max();
        Some(EarlierRead { shared, planned, session: self.reads, wanted, lsn_min, lag_max })
    }

    /// Prepares a plan that reads no table or view, and so need not wait.
    pub async fn without_position(&self, planned: &Planned) -> Result<Positioned, SqlError> {
        assert!(!planned.uses.needs_position(), "its scans would read at the position of the previous statement");
        let checked = planned.check(self.privileges, self.at, self.at.lsn(), false)?;
        self.prepare(planned, checked, &[], &Pins::default()).await
    }

    async fn prepare(
        &self,
        planned: &Planned,
        checked: CheckedPlan<'_>,
        parameters: &[ScalarValue],
        pins: &Pins,
    ) -> Result<Positioned, SqlError> {
        let sends_reports = self.context.is_some();
        let reading = Reading {
            shared: &self.privileges.shared,
            at: self.at,
            settings: self.settings,
            lsn: checked.lsn,
            now_ms: self.now_ms,
            sends_reports,
        };
        let outcome = match checked.operators.short() {
            Ok(short) => short.rows(reading, parameters).await,
            Err(refusal) => Err(refusal.clone()),
        };
        let refusal = match outcome {
            Ok(rows) => return Ok(Positioned::Found(rows)),
            Err(refusal) => refusal,
        };
        self.at.clear_explanation();
        self.at.note_read(|| format!("Physical plan, because {refusal}"));

        let (bound, context) = match (checked.operators, self.context) {
            (Operators::Optimized(plan, _), Some(context)) => (bind(planned, plan, parameters)?, context),
            (Operators::AwaitingClock(plan, _), Some(context)) => {
                let timed = self.now_ms.map_or_else(|| context.clone(), |now_ms| context.with_now(now_ms));
                (bind(planned, &timed.optimize(plan)?, parameters)?, context)
            }
            _ => return Err(SqlError::unsupported("a shared plan cannot run this query")),
        };
        // `replays` is set if the query reads records, and not only stored rows.
        let bound = if planned.uses.replays { with_ordered_scans(bound)? } else { bound };
        // Whether the records of an append-only table are valid is known only when they are read.
        let has_failures = planned.uses.replays
            || planned.uses.views.iter().any(|(_, view)| view.fails_at(checked.lsn))
            || can_have_unfit_rows(planned);
        let bound =
            if has_failures { Box::pin(with_needed_rows_at(bound, context, checked.lsn)).await? } else { bound };
        let plan = match self.settings.skips_errors() {
            true => skip_errors::rewrite(bound, context, self.at.notices.clone())?,
            false if !self.settings.fast_path() => Box::pin(with_index_joins(bound, context)).await?,
            false => {
                let plan = Box::pin(with_short_parts(bound, &refusal, context, reading)).await?;
                Box::pin(with_index_joins(plan, context)).await?
            }
        };
        Ok(Positioned::Plan(context.physical(&plan).await?, pins.clone()))
    }
}

/// Waits until an input of the plan has advanced or has changed its state.
async fn next_step(planned: &Planned) {
    let mut inputs = Vec::from_iter(planned.uses.stored().map(ViewHandle::lsn));
    let mut steps = FuturesUnordered::from_iter(inputs.iter_mut().map(watch::Receiver::changed));
    let _ = tokio::time::timeout(STEP_WAIT_MAX, steps.next()).await;
}

/// Whether a table can have a row with a value that does not fit its column. Reading such a value fails the query.
fn can_have_unfit_rows(planned: &Planned) -> bool {
    planned.uses.tables.iter().any(daybook_view::TableHandle::can_have_unfit_rows)
}

impl Positioned {
    /// Starts the query.
    pub fn rows(self, context: &QueryContext) -> Result<SendableRecordBatchStream, SqlError> {
        match self {
            Self::Found(rows) => Ok(rows.into_stream()),
            Self::Plan(physical, pins) => {
                let rows = execute_stream(interruptible(physical)?, context.task()).map_err(to_sql_error)?;
                let schema = rows.schema();
                let pinned = rows.inspect(move |_| {
                    let _kept = &pins;
                });
                Ok(Box::pin(RecordBatchStreamAdapter::new(schema, pinned)))
            }
        }
    }
}

/// Asks the stored tables to keep `lsn` readable, and waits for them if the plan is short. A table that is behind
/// can process many entries at once. The scans wait one after another, so the second table could otherwise skip `lsn`.
async fn prepare_tables(planned: &Planned, at: &ReadAt, lsn: Lsn) {
    if planned.uses.tables.len() > 1 {
        planned.uses.tables.iter().for_each(|table| table.stop_at(lsn));
    }
    // A session that writes finds keys without waiting for the stored rows.
    if at.is_writing() || !planned.operators.is_short() {
        return;
    }
    for table in &planned.uses.tables {
        // If this fails, the scan reports the reason.
        let _ = table.reach_rows(lsn).await;
    }
}

/// Converts a position error to the one reported once retries have stopped.
fn final_error(mut error: SqlError, is_in_transaction: bool) -> SqlError {
    // For example, a view was replaced after the transaction had begun.
    if is_in_transaction && error.sqlstate == PASSED {
        return SqlError::new(sqlstate::SERIALIZATION_FAILURE, error.message)
            .with_detail("since the transaction began, it was replaced or erased, or has changed too much")
            .with_hint("run the transaction again");
    }
    error.sqlstate = if error.sqlstate == NOT_YET { sqlstate::QUERY_CANCELED } else { GONE };
    error
}
