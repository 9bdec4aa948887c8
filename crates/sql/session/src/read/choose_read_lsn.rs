//! Chooses the LSN at which a statement reads, and waits until its inputs can be read there.
//!
//! A materialized view processes the log in *steps*, and can be read only at an LSN that a step has not skipped. A view
//! that is behind combines many entries into one step. So if one view steps from LSN 90 to 105 and another from 90 to
//! 100, a join of both has no common LSN after 90. [`announce`] prevents that: it asks all inputs to end a step at the
//! LSN that the statement needs.
//!
//! The result is a *cut*: the LSN, with the end offsets of all partitions if the statement reads topics. [`find`]
//! serves each kind of request:
//!
//! - By default, the statement needs at least the LSN that was applied when it began, or that of its token. It waits
//!   for its views, and reads at an LSN that all of them have.
//! - With `daybook.stale_reads`, it reads at the lowest LSN of its views, and does not wait.
//! - With `AS OF`, it reads the past. The log remembers the offsets for only some of the old LSNs. If the requested one
//!   is not among them, the statement reads at the nearest earlier one, and a notice says so. Stored tables and views
//!   need no offsets, so they are exact while they retain their changes.
//!
//! `Uses` describes the inputs of the plan: `views` are its materialized views, `tables` its stored tables (those with
//! a key), and `stored()` both. `topics` is true if it reads any table or topic, and `replays` if it must read records
//! of the log, because they are not those of a stored table. A *token* names the LSN of a write that the client wants
//! to see.

use std::time::Duration;

use daybook_handle::{Cut, NearestCut, PastPosition, ShardClient, Token};
use daybook_query::SqlError;
use daybook_text::sqlstate;
use daybook_types::{Lsn, TimestampMs};
use daybook_view::{SnapshotError, ViewHandle};
use tokio::time::Instant;

use crate::context::notices::Notices;
use crate::context::requested_position::RequestedPosition;
use crate::plan::inputs::Uses;
use crate::read::view_progress;
use crate::scan::scan_error::snapshot_error;

/// The token for everything that the databases of sources have committed when a statement begins.
pub(crate) const SOURCES_TOKEN: &str = "sources";

/// A statement's deadline for waiting, and the queue for notices about the wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitLimit<'a> {
    pub deadline: Instant,
    pub wait: Duration,
    notices: &'a Notices,
}

impl<'a> WaitLimit<'a> {
    pub fn new(wait: Duration, notices: &'a Notices) -> Self {
        Self { deadline: Instant::now() + wait, wait, notices }
    }

    pub fn is_over(self) -> bool {
        Instant::now() >= self.deadline
    }
}

/// The LSN in a token. Fails if the token is from a history that this cluster does not have.
pub(crate) fn token_lsn(shard: &ShardClient, token: &str) -> Result<Lsn, SqlError> {
    let invalid = || {
        SqlError::invalid_parameter(format!("\"{token}\" is not a valid token"))
            .with_hint("use the token that a write returned, for example 0:1042, or 'sources'")
    };
    let token: Token = token.trim().parse().map_err(|()| invalid())?;
    if token.shard != shard.id() {
        return Err(SqlError::invalid_parameter(format!(
            "the token belongs to shard {}, but this is shard {}",
            token.shard,
            shard.id()
        )));
    }

    shard.timelines().check(token.entry).map_err(|cause| {
        SqlError::invalid_parameter(format!("the write of token {token} does not exist here: {cause}"))
            .with_hint("check whether the write must be repeated, and continue without this token")
    })
}

/// Chooses the position for a statement that reads `uses`. For `AtLeast`, attempt 0 uses the LSN that all views have
/// already reached. Later attempts use the highest LSN of any view, because the LSNs in between may be unavailable.
pub(crate) async fn find(
    shard: &ShardClient,
    uses: &Uses,
    wanted: RequestedPosition,
    wait_limit: WaitLimit<'_>,
    attempt: usize,
) -> Result<Cut, SqlError> {
    match wanted {
        RequestedPosition::Exactly(lsn) => {
            reach(shard, uses, lsn, wait_limit).await?;
            // Only topics need offsets. A view can be read at any LSN of the changes that it retains.
            if uses.topics { past(shard, uses, PastPosition::Lsn(lsn), wait_limit).await } else { at(shard, uses, lsn) }
        }
        RequestedPosition::Time(time) => {
            let cut = past(shard, uses, PastPosition::Time(time), wait_limit).await?;
            reach(shard, uses, cut.lsn, wait_limit).await?;
            Ok(cut)
        }
        RequestedPosition::Available if uses.views.is_empty() => latest(shard, uses),
        RequestedPosition::Available => at(shard, uses, common(uses, false)),
        RequestedPosition::AtLeast(lsn) => {
            if uses.views.len() > 1 {
                announce(uses, lsn);
            }
            reach(shard, uses, lsn, wait_limit).await?;
            if uses.views.is_empty() {
                return latest(shard, uses);
            }
            // The first attempt begins with the lowest LSN of the views. Another input can have skipped that one, so
            // `last_common` goes back to an LSN that all have. It is used only if it is not before the requested one.
            let newest = common(uses, attempt > 0);
            let unskipped = (attempt == 0 && uses.views.len() > 1).then(|| last_common(uses.stored(), newest));
            let lsn = unskipped.flatten().filter(|found| *found >= lsn).unwrap_or(newest);
            reach(shard, uses, lsn, wait_limit).await?;
            at(shard, uses, lsn)
        }
    }
}

/// Asks all inputs to end a step at `lsn`. A single input is not asked, because any later LSN is as good, and each stop
/// costs it a step.
pub(crate) fn announce(uses: &Uses, lsn: Lsn) {
    if uses.views.len() + uses.tables.len() > 1 {
        uses.stored().for_each(|relation| relation.stop_at(lsn));
    }
}

/// The last LSN up to `lsn` at which all `relations` can be read without waiting.
pub(crate) fn last_common<'a>(relations: impl Iterator<Item = &'a ViewHandle> + Clone, mut lsn: Lsn) -> Option<Lsn> {
    loop {
        let lowest = relations.clone().try_fold(lsn, |lsn, relation| relation.last_readable(lsn))?;
        if lowest == lsn {
            return Some(lsn);
        }
        lsn = lowest;
    }
}

/// Finds the cut for `AS OF`. If the log no longer knows that cut, but all tables of the statement retain their changes
/// back to it, the result is the exact LSN without offsets. Otherwise it is that of [`nearest`].
async fn past(
    shard: &ShardClient,
    uses: &Uses,
    position: PastPosition,
    wait_limit: WaitLimit<'_>,
) -> Result<Cut, SqlError> {
    if let Some(lsn) = lsn_in_histories(uses, position).await {
        return Ok(without_offsets(lsn));
    }

    let found = shard.nearest_cut(position);
    if matches!(found, NearestCut::Exact(_)) || uses.replays {
        return accept(shard, found, wait_limit.notices);
    }

    for table in &uses.tables {
        // If this fails, the scan reports the reason.
        let _ = table.reach(shard.applied()).await;
    }
    let lsn = match position {
        PastPosition::Lsn(lsn) => Some(lsn),
        PastPosition::Time(_) if !uses.views.is_empty() => None,
        PastPosition::Time(time) => {
            let known = if let NearestCut::Earlier(cut) = &found { cut.lsn } else { Lsn(0) };
            uses.tables.iter().try_fold(known, |last, table| Some(last.max(table.last_change_until(time)?)))
        }
    };
    lsn.and_then(|lsn| retained(uses, lsn)).map_or_else(|| accept(shard, found, wait_limit.notices), Ok)
}

/// The exact LSN for `position`, if the statement reads only tables that keep all versions back to it.
async fn lsn_in_histories(uses: &Uses, position: PastPosition) -> Option<Lsn> {
    let has_other_inputs = uses.replays || !uses.views.is_empty();
    if has_other_inputs || uses.tables.iter().any(|table| table.history.is_none()) {
        return None;
    }

    let mut last = None;
    for history in uses.tables.iter().flat_map(|table| &table.history) {
        // If the index fails, the stored rows or the topic can still give the answer.
        let lsn = match position {
            PastPosition::Lsn(lsn) => (history.reach(lsn).await.ok()?.start() <= lsn).then_some(lsn),
            PastPosition::Time(time) => history.last_change_until(time).await.ok()?,
        };
        last = last.max(Some(lsn?));
    }
    last
}

/// A position without offsets, if the statement reads only tables whose retained changes reach back to `lsn`.
fn retained(uses: &Uses, lsn: Lsn) -> Option<Cut> {
    let is_retained = !uses.replays && !uses.tables.is_empty() && uses.tables.iter().all(|table| table.retains(lsn));
    is_retained.then(|| without_offsets(lsn))
}

pub(crate) fn without_offsets(lsn: Lsn) -> Cut {
    Cut::new(lsn, TimestampMs::NONE, Default::default())
}

/// The cut at `position`. If only an earlier one is known, a notice names its LSN.
pub(crate) fn nearest(shard: &ShardClient, position: PastPosition, notices: &Notices) -> Result<Cut, SqlError> {
    accept(shard, shard.nearest_cut(position), notices)
}

fn accept(shard: &ShardClient, found: NearestCut, notices: &Notices) -> Result<Cut, SqlError> {
    match found {
        NearestCut::Exact(cut) => Ok(cut),
        NearestCut::Earlier(cut) => {
            let notice = SqlError::new(sqlstate::WARNING, format!("the statement reads as of LSN {}", cut.lsn));
            notices.push(
                notice.with_detail(
                    "older history has fewer steps, and this is the last one before the requested position",
                ),
            );
            Ok(cut)
        }
        NearestCut::BeforeHistory { oldest } => {
            Err(SqlError::invalid_parameter("topics can't be read as of that position")
                .with_detail(format!("history is available from LSN {oldest} to LSN {}", shard.applied()))
                .with_hint("use an LSN in this range"))
        }
    }
}

fn latest(shard: &ShardClient, uses: &Uses) -> Result<Cut, SqlError> {
    if uses.topics { Ok(shard.cut()) } else { at(shard, uses, shard.applied()) }
}

/// The lowest LSN that a materialized view of the statement has reached, or with `latest` the highest.
fn common(uses: &Uses, latest: bool) -> Lsn {
    let lsns = uses.views.iter().map(|(_, view)| *view.lsn().borrow());
    let found = if latest { lsns.max() } else { lsns.min() };
    found.unwrap_or(Lsn(0))
}

/// The cut at exactly `lsn`.
pub(crate) fn at(shard: &ShardClient, uses: &Uses, lsn: Lsn) -> Result<Cut, SqlError> {
    // Views check their own history.
    if !uses.topics {
        return Ok(without_offsets(lsn));
    }

    match shard.nearest_cut(PastPosition::Lsn(lsn)) {
        NearestCut::Exact(cut) => Ok(cut),
        _ => retained(uses, lsn).ok_or_else(|| {
            SqlError::invalid_parameter(format!("topics can no longer be read as of exactly LSN {lsn}"))
                .with_hint("run the statement in a new transaction, and without daybook.stale_reads")
        }),
    }
}

/// Waits until the log and every view have reached `lsn`.
pub(crate) async fn reach(
    shard: &ShardClient,
    uses: &Uses,
    lsn: Lsn,
    wait_limit: WaitLimit<'_>,
) -> Result<(), SqlError> {
    let _waiting = daybook_account::WaitTimer::start();
    if tokio::time::timeout_at(wait_limit.deadline, shard.wait_applied(lsn)).await.is_err() {
        let applied = shard.applied();
        return Err(late(format!("the log has not reached LSN {lsn} after {}", seconds(wait_limit.wait)))
            .with_detail(format!("it is at LSN {applied}"))
            .with_hint("check that the token or LSN comes from this server, or SET daybook.wait_ms to wait longer"));
    }
    for (name, view) in &uses.views {
        let reached = view.wait(lsn, wait_limit.deadline.saturating_duration_since(Instant::now()));
        // The progress of a view counts all its rows, so it is not shown to a user from whom a row policy hides some.
        let shows_progress = !uses.restricted.contains(name);
        let notices = if shows_progress { wait_limit.notices.clone() } else { Notices::default() };
        match view_progress::report_until(view, &notices, reached).await {
            Ok(()) => {}
            Err(SnapshotError::NotYet { lsn: at, .. }) => {
                if shows_progress && let Some(progress) = view_progress::describe(view) {
                    return Err(late(progress)
                        .with_detail(format!("the statement waited for {}", seconds(wait_limit.wait)))
                        .with_hint("try again later, or SET daybook.wait_ms to wait longer"));
                }
                let behind = lsn.0.saturating_sub(at.0);
                return Err(late(format!(
                    "view \"{name}\" has not reached LSN {lsn} after {}",
                    seconds(wait_limit.wait)
                ))
                .with_detail(format!("it is at LSN {at}, {behind} entries behind"))
                .with_hint(
                    "SET daybook.wait_ms to wait longer, or SET daybook.stale_reads = on to read its current \
                     contents; SELECT * FROM daybook.views shows its progress",
                ));
            }
            Err(error) => return Err(snapshot_error(&error)),
        }
    }
    Ok(())
}

fn late(message: String) -> SqlError {
    SqlError::new(sqlstate::QUERY_CANCELED, message)
}

pub(super) fn seconds(wait: Duration) -> String {
    if wait < Duration::from_secs(1) { format!("{} ms", wait.as_millis()) } else { format!("{} s", wait.as_secs_f64()) }
}
