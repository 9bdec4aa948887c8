//! Executes `SELECT` and `COPY … TO`, and the queries inside other statements.
//!
//! This file connects the stages of the crate. A query takes these steps:
//!
//! 1. [`plan_query`] takes the plan from the session's cache, or makes it. A cached plan is used only if the same row
//!    policies still apply.
//! 2. [`requested_position`] derives from `AS OF`, the token and the settings where the query wants to read.
//! 3. If this member does not store one of the inputs, the query is sent to a member that does (`forward.rs`).
//! 4. If the plan is *short*, which means that it reads a few rows, and its inputs are up to date, it runs at
//!    once.
//! 5. Otherwise `read.rs` waits for a position, and prepares the plan there.
//!
//! A plan can become outdated during that wait. For example, a query waits for a view, and another session replaces
//! that view or adds a row policy. The check at the position then fails, and the query is planned again, up to
//! [`REPLANS_MAX`] times. It is also planned again if `daybook.rebuild` must compute a past state of a view from the
//! log, and if it uses `now()` with `AS OF`.
//!
//! Finally, the errors and notices of the running query lose the details that its user may not see.
//!
//! A *position* is the LSN of the log at which the query reads all its inputs. A client that has written at LSN 900 can
//! set that LSN as its *token*, and its query then waits until the inputs have reached it. `session/dispatch.rs` calls
//! `select` and `copy` with the parsed statement `kind`, whose address identifies its plan in the cache.

use std::sync::Arc;
use std::time::{Duration, Instant};

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{DataType as SqlType, TimezoneInfo};
use daybook_files::FileExport;
use daybook_handle::PastPosition;
use daybook_query::{AsOf, QueryContext, SqlError, build, parse_expression, to_sql_error};
use daybook_statement::query::types_of;
use daybook_statement::{CopyOut, Kind, QueryStatement};
use daybook_text::sqlstate;
use daybook_types::{Lsn, TimestampMs};
use daybook_view::ViewHandle;
use futures::TryStreamExt;

use super::own_changes::with_own_changes;
use super::placement::has_moved_input;
use super::recorded_calls::Recording;
use crate::context::engine_context::EngineContext;
use crate::context::members::message::Purpose;
use crate::context::output::{self, Rows};
use crate::context::read_at::ReadAt;
use crate::context::requested_position::RequestedPosition;
use crate::context::settings::Settings;
use crate::context::statement_timeout::limit_planning;
use crate::execute::answer::Answer;
use crate::execute::forward::{RemoteStatement, forward_query, remote_inputs};
use crate::execute::session_state::SessionState;
use crate::execute::source::wait::{has_sources_token, wait_for_inputs};
use crate::execute::write::lock_rows::locked_rows;
use crate::plan::frame_offsets::with_frame_offsets;
use crate::plan::reuse::Reuse;
use crate::plan::row_locks::plan_with_locks;
use crate::plan::{Planned, plan};
use crate::read::choose_read_lsn::{SOURCES_TOKEN, last_common, nearest, token_lsn};
use crate::read::incomplete_inputs::Completeness;
use crate::read::{GONE, Positioned, Reader, omitted_records};
use crate::scan::as_of_removed_records::PastRead;
use crate::scan::short_plan::{Reading, ShortRows};

/// How often a query is planned again, because a view or a policy has changed while it waited for its position.
const REPLANS_MAX: usize = 3;
/// How long a statement waits for the values of a migrated column. Only a source that is behind needs longer.
const VALUES_WAIT_MAX: Duration = Duration::from_secs(5);
const VALUES_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) async fn select(
    session: &mut SessionState,
    kind: &Arc<Kind>,
    query: &QueryStatement,
    parameters: &[ScalarValue],
) -> Result<Answer, SqlError> {
    let planned = planned_for_client(session, kind, query, parameters).await?;
    select_planned(session, planned, kind, query, parameters).await
}

/// Runs a SELECT whose plan the caller has already got from [`planned_for_client`].
pub(super) async fn select_planned(
    session: &mut SessionState,
    mut planned: Arc<Planned>,
    kind: &Arc<Kind>,
    query: &QueryStatement,
    parameters: &[ScalarValue],
) -> Result<Answer, SqlError> {
    // The planner needs a constant in `ROWS $1 PRECEDING`, so a copy of such a query is planned with the values.
    let copy = planned.lacks_frame_offsets.then(|| with_frame_offsets(query, parameters)).transpose()?;
    let (kind, query) = copy.as_ref().map_or((kind, query), |(kind, query)| (kind, query));
    if copy.is_some() {
        planned = planned_for_client(session, kind, query, parameters).await?;
    }

    let recording = Recording::begin(session, &planned);
    let (planned, rows) = rows_of_plan(session, planned, kind, query, parameters, Purpose::Read).await?;
    recording.answer(session, &planned, rows).await
}

pub(crate) async fn copy(
    session: &mut SessionState,
    kind: &Arc<Kind>,
    copy: &CopyOut,
    parameters: &[ScalarValue],
) -> Result<Answer, SqlError> {
    let file = copy.file.as_ref().map(|file| FileExport::authorize(&session.privileges, file)).transpose()?;
    let planned = planned_for_client(session, kind, &copy.query, parameters).await?;
    let began_at = session.shared.shard.applied();
    let (planned, (schema, rows)) =
        rows_of_plan(session, planned, kind, &copy.query, parameters, Purpose::Read).await?;

    match file {
        Some(file) => {
            Box::pin(super::write::reads::note_export(session, &planned.uses, began_at, &file.path())).await?;
            let zone = daybook_value::Zone::named(session.settings.time_zone());
            Ok(crate::execute::answer::done(&format!("COPY {}", Box::pin(file.write(rows, &copy.format, zone)).await?)))
        }
        None => Ok(Answer::CopyOut { schema, rows, format: copy.format.clone() }),
    }
}

/// The plan of `query`, which is (a part of) the statement `kind`.
pub(crate) fn plan_query(
    session: &mut SessionState,
    kind: &Arc<Kind>,
    query: &QueryStatement,
    given: &[Option<DataType>],
) -> Result<Arc<Planned>, SqlError> {
    let definitions = session.definitions();
    if let Some(planned) = session.plans.get(kind, given, &definitions)
        && planned.policies.are_current(&session.privileges.identity, &definitions)
        && session.privileges.first_denied(&planned.uses.open_inputs).is_none()
        && !has_moved_input(&session.shared, &planned.uses)
        && planned.reuse.allows(&session.shared, &definitions, session.shows_read_only())
    {
        session.privileges.authorize_reads(&planned.uses.reads)?;
        return Ok(planned);
    }
    let context = session.statement_context();
    let mut names = session.names();
    names.is_cached = true;
    let names = Arc::new(names);
    let planned = Arc::new(plan_with_locks(&context, &names, query, given)?);
    if !matches!(planned.reuse, Reuse::Never) {
        session.plans.put(kind, given, &names.definitions, &planned);
    }
    Ok(planned)
}

/// If the token is `sources`, waits until the sources behind `query` have copied what their databases have committed.
/// Call it before `plan_query`, because a source can alter its tables meanwhile.
pub(crate) async fn wait_for_query(
    session: &mut SessionState,
    kind: &Arc<Kind>,
    query: &QueryStatement,
    given: &[Option<DataType>],
) -> Result<(), SqlError> {
    if !has_sources_token(&session.settings) || query.as_of.is_some() {
        return Ok(());
    }
    let planned = plan_query(session, kind, query, given)?;
    Box::pin(wait_for_inputs(session, &planned.uses)).await
}

/// Like [`plan_query`], but waits briefly while a policy or a view reads a column that lacks its values (`values_from`
/// is `None`). That happens after a migration in the database that a source copies.
pub(crate) async fn plan_with_values(
    session: &mut SessionState,
    kind: &Arc<Kind>,
    query: &QueryStatement,
    given: &[Option<DataType>],
) -> Result<Arc<Planned>, SqlError> {
    let limit = session.settings.wait().min(session.statement_timeout().unwrap_or(Duration::MAX));
    let deadline = Instant::now() + limit.min(VALUES_WAIT_MAX);

    let mut planned = plan_query(session, kind, query, given)?;
    while planned.values_from().is_none() && Instant::now() < deadline {
        tokio::time::sleep(VALUES_POLL_INTERVAL).await;
        if is_outdated(session, &planned) {
            planned = plan_query(session, kind, query, given)?;
        }
    }
    Ok(planned)
}

/// The plan of a query whose rows go to the client.
pub(super) async fn planned_for_client(
    session: &mut SessionState,
    kind: &Arc<Kind>,
    query: &QueryStatement,
    parameters: &[ScalarValue],
) -> Result<Arc<Planned>, SqlError> {
    let given = types_of(parameters);
    wait_for_query(session, kind, query, &given).await?;
    let planned = plan_query(session, kind, query, &given)?;
    daybook_statement::check_column_count(planned.schema.fields().len())?;
    if !session.transaction.is_implicit || query.as_of.is_some() {
        return Ok(planned);
    }
    with_own_changes(session, planned, query, &given)
}

/// Runs `query`. Returns the plan that was used, and the rows as clients see them.
pub(crate) async fn planned_rows(
    session: &mut SessionState,
    kind: &Arc<Kind>,
    query: &QueryStatement,
    parameters: &[ScalarValue],
) -> Result<(Arc<Planned>, Rows), SqlError> {
    let given = types_of(parameters);
    wait_for_query(session, kind, query, &given).await?;
    let mut planned = plan_query(session, kind, query, &given)?;
    let copy = planned.lacks_frame_offsets.then(|| with_frame_offsets(query, parameters)).transpose()?;
    let (kind, query) = copy.as_ref().map_or((kind, query), |(kind, query)| (kind, query));
    if copy.is_some() {
        planned = plan_query(session, kind, query, &given)?;
    }
    rows_of_plan(session, planned, kind, query, parameters, Purpose::Write).await
}

async fn rows_of_plan(
    session: &mut SessionState,
    planned: Arc<Planned>,
    kind: &Arc<Kind>,
    query: &QueryStatement,
    parameters: &[ScalarValue],
    purpose: Purpose,
) -> Result<(Arc<Planned>, Rows), SqlError> {
    match &planned.locking {
        Some(locking) => Box::pin(locked_rows(session, locking, parameters, matches!(purpose, Purpose::Read))).await,
        None => unlocked_rows(session, planned, kind, query, parameters, purpose).await,
    }
}

/// Runs a plan that has no locking clauses, here or on another member.
pub(super) async fn unlocked_rows(
    session: &mut SessionState,
    planned: Arc<Planned>,
    kind: &Arc<Kind>,
    query: &QueryStatement,
    parameters: &[ScalarValue],
    purpose: Purpose,
) -> Result<(Arc<Planned>, Rows), SqlError> {
    assert!(planned.locking.is_none(), "these rows would not be locked");
    let wanted = requested_position(session, query.as_of.as_ref(), parameters).await?;
    let earliest = begin_read(session, &planned, wanted, &purpose);

    let inputs = match remote_inputs(session, &planned, query)? {
        Some(inputs) => inputs,
        None => {
            if let Some(lsn) = current_lsn(session, &planned, wanted)
                && let Some(rows) = short_rows_now(session, &planned, parameters, lsn)
            {
                report_rejected(session, &planned);
                return Ok((planned, rows));
            }
            match Box::pin(rows_at(session, wanted, earliest, Arc::clone(&planned), kind, query, parameters)).await {
                // An input can have moved while the query waited for its position.
                Err(error) => remote_inputs(session, &planned, query)?.ok_or(error)?,
                rows => return rows,
            }
        }
    };

    // `session.reads` remembers which changes of sources the session has seen, so that no later query omits them.
    let earlier = earliest.map(|lsn| (lsn, session.reads.required(&session.shared, &planned)));
    let statement = RemoteStatement { inputs, text: query.text.clone(), parameters, wanted, earlier };
    let rows = Box::pin(forward_query(session, &planned, statement, purpose)).await?;
    session.reads.note(&planned, session.last_lsn.unwrap_or_default());
    Ok((planned, rows))
}

/// Records that the session begins to read. Returns the result of [`earliest_lsn`] if the query may omit any changes.
pub(super) fn begin_read(
    session: &mut SessionState,
    planned: &Planned,
    wanted: RequestedPosition,
    purpose: &Purpose,
) -> Option<Lsn> {
    session.shared.awaited_sources.start(session.shared.shard.applied());
    let is_plain_read = matches!(purpose, Purpose::Read) && !wanted.is_as_of();
    let earliest = if is_plain_read { earliest_lsn(session, planned) } else { None };
    // The query can read before the session's last LSN, but `daybook.last_token` must not go back.
    if earliest.is_some() {
        session.token_lsn_min = session.token_lsn_min.max(session.last_lsn.unwrap_or_default());
    }
    earliest
}

/// The LSN that a query must include even if it omits recent changes of sources. `None` if the session lets it omit
/// none.
///
/// While a table or a view processes a large change of a source, a query may read at an LSN before that change instead
/// of waiting (`read/earlier_lsn.rs`). This concerns only plans with *captured* tables, which a source copies from
/// another database.
fn earliest_lsn(session: &SessionState, planned: &Planned) -> Option<Lsn> {
    if session.request.forwarded_position.is_some() {
        return session.request.forwarded_earliest;
    }

    // The later statements of a transaction use the same position, and they can write or read other inputs.
    let is_in_transaction = session.transaction.keeps_snapshot() || session.transaction.snapshot.is_some();
    let settings = &session.settings;
    if planned.topics.captured.is_empty() || is_in_transaction || settings.source_lag_max().is_zero() {
        return None;
    }

    match settings.token() {
        "" => Some(Lsn(0)),
        SOURCES_TOKEN => None,
        token => token_lsn(&session.shared.shard, token).ok(),
    }
}

/// Waits for the `wanted` position, and runs the plan there.
async fn rows_at(
    session: &mut SessionState,
    wanted: RequestedPosition,
    earliest: Option<Lsn>,
    mut planned: Arc<Planned>,
    kind: &Arc<Kind>,
    query: &QueryStatement,
    parameters: &[ScalarValue],
) -> Result<(Arc<Planned>, Rows), SqlError> {
    let given = types_of(parameters);
    let context = session.context();
    let timeout = session.statement_timeout();
    let mut query_at =
        limit_planning(position_query(session, &context, &planned, parameters, wanted, earliest), timeout).await;
    // A plan that has failed for lack of the values of a migrated column waits for them only once.
    let mut has_waited = false;
    for _ in 0..REPLANS_MAX {
        let awaits_values = !has_waited && !planned.is_rebuilt && planned.values_from().is_none();
        if query_at.is_ok() || !awaits_values && !is_outdated(session, &planned) {
            break;
        }
        planned = plan_with_values(session, kind, query, &given).await?;
        has_waited = true;
        query_at =
            limit_planning(position_query(session, &context, &planned, parameters, wanted, earliest), timeout).await;
    }

    // `GONE` means that a view no longer has the requested past state.
    let is_rebuild = query_at.as_ref().is_err_and(|error| error.sqlstate == GONE) && session.settings.rebuild();
    if is_rebuild {
        let names = Arc::new(session.names().rebuilt());
        planned = Arc::new(plan(&context.with_timeout(timeout), &names, query, &given)?);
        session.privileges.authorize_history(&planned.uses.view_inputs)?;
        for name in &planned.uses.definitions {
            session.shared.views.check_time_zone(name, session.settings.time_zone())?;
        }
        query_at =
            limit_planning(position_query(session, &context, &planned, parameters, wanted, earliest), timeout).await;
    }

    // `now()` is a constant in the plan, and its value is known only with the position.
    if query_at.is_ok() && (wanted.is_as_of() || session.transaction.reads_history) && planned.reads_clock {
        let cut = nearest(&session.shared.shard, PastPosition::Lsn(session.at.lsn()), &session.at.notices)?;
        let names = Arc::new(if is_rebuild { session.names().rebuilt() } else { session.names() });
        planned = Arc::new(plan(&context.with_timeout(timeout).with_now(cut.time.0), &names, query, &given)?);

        let exactly = RequestedPosition::Exactly(cut.lsn);
        query_at =
            limit_planning(position_query(session, &context, &planned, parameters, exactly, None), timeout).await;
    }

    let rows = query_at?.rows(&context)?;
    let is_past = is_rebuild || wanted.is_as_of() || session.transaction.reads_history;
    let rows = if is_past {
        past_read(&session.shared, &session.settings, &session.at, is_rebuild).guard(rows)?
    } else {
        rows
    };

    let rows = session.privileges.redact_rows(rows, &planned.uses.view_inputs);
    report_rejected(session, &planned);
    let reports = session.at.take_reports();
    let shows_counts = planned.uses.restricted.is_empty();
    let rows = omitted_records::after_rows(rows, reports, shows_counts, &session.at.notices, &session.privileges);
    let rows = (Arc::clone(&planned.schema), output::rows(&planned.schema, rows, timeout));
    Ok((planned, rows))
}

/// Whether a table, a view or a row policy of the plan has changed, so that `plan_query` would now return another one.
fn is_outdated(session: &SessionState, planned: &Planned) -> bool {
    let has_replaced_view = planned.has_replaced_view(&session.shared);
    let current = session.definitions();
    let has_altered_table =
        session.at.rules().may_plan_again && planned.uses.tables.iter().any(|table| table.rows.is_stopping());
    let has_old_restrictions = !planned.policies.are_current(&session.privileges.identity, &current)
        || !planned.columns_of_views.are_current(&current)
        || planned.has_replaced_query(&session.privileges, &planned.definitions, &current);
    !planned.is_rebuilt && (has_replaced_view || has_altered_table || has_old_restrictions)
}

/// The check that a read of the past needs no records that were removed. With `daybook.partial_history`, it sends a
/// notice instead of failing.
fn past_read(shared: &EngineContext, settings: &Settings, at: &ReadAt, is_rebuild: bool) -> PastRead {
    let shard = shared.shard.clone();
    let relations = at.scanned.lock().clone();
    let notices = settings.partial_history().then(|| at.notices.clone());
    PastRead { shard, cut: at.cut(), relations, is_rebuild, notices }
}

/// The LSN at which a short plan can run without waiting, and without a cut of the log.
///
/// The session's *delayed views* are those that it has recently read, and that still process a large change of a
/// source. If there are any, this returns `None`, because the query may have to read at their earlier LSN.
pub(super) fn current_lsn(session: &SessionState, planned: &Planned, wanted: RequestedPosition) -> Option<Lsn> {
    if !planned.operators.is_short() || session.transaction.keeps_snapshot() || session.at.is_writing() {
        return None;
    }

    // These are the materialized views and the tables with a key, which follow the log in the background.
    let inputs = planned.uses.stored();
    let without_inputs = || (!planned.uses.needs_position()).then(|| session.shared.shard.applied());
    let lowest = inputs.clone().map(ViewHandle::latest).min().or_else(without_inputs)?;
    // An input can apply several entries at once, and so can have skipped the LSN of another input.
    let lsn = if inputs.clone().count() > 1 { last_common(inputs, lowest)? } else { lowest };
    let is_wanted = match wanted {
        RequestedPosition::AtLeast(min) => (min..=session.shared.shard.applied()).contains(&lsn),
        RequestedPosition::Available => true,
        _ => false,
    };
    (is_wanted && session.reads.delayed_views(&session.shared, planned, lsn).is_empty()).then_some(lsn)
}

/// The result of a short plan at its [`current_lsn`].
pub(super) fn short_rows_now(
    session: &mut SessionState,
    planned: &Planned,
    parameters: &[ScalarValue],
    lsn: Lsn,
) -> Option<Rows> {
    let short = planned.check(&session.privileges, &session.at, lsn, false).ok()?.operators.short().ok()?;
    if !matches!(completeness(session, planned).awaited_at(lsn, false), Ok(None)) {
        return None;
    }

    let reading = Reading {
        shared: &session.shared,
        at: &session.at,
        settings: &session.settings,
        lsn,
        now_ms: session.now_ms(),
        sends_reports: false,
    };
    let rows = client_rows(session, planned, short.rows_now(reading, parameters).ok()?)?;
    session.last_lsn = Some(lsn);
    session.reads.note(planned, lsn);
    Some(rows)
}

/// The result of a short plan as the client gets it.
pub(super) fn client_rows(session: &SessionState, planned: &Planned, found: ShortRows) -> Option<Rows> {
    if let Some(rows) = found.without_effects() {
        return output::convert(&planned.schema, rows).ok().map(output::one);
    }
    let rows = session.privileges.redact_rows(found.into_stream(), &planned.uses.view_inputs);
    Some((Arc::clone(&planned.schema), output::rows(&planned.schema, rows, session.statement_timeout())))
}

pub(super) fn completeness<'a>(session: &'a SessionState, planned: &'a Planned) -> Completeness<'a> {
    Completeness { planned, privileges: &session.privileges, settings: &session.settings }
}

/// Adds the notices that say that the result is behind, or omits records that were late or skipped.
pub(super) fn report_rejected(session: &SessionState, planned: &Planned) {
    for (name, view) in &planned.uses.views {
        if view.omits_failing_rows() {
            session.at.notices.push(omitted_records::of_failing_rows(name));
        }
        if let Some(summary) = view.uncorrected_summary() {
            session.at.notices.push(omitted_records::of_view(Some(name), &summary, &session.privileges));
        }
    }
    for notice in planned.captured.notices(&session.shared) {
        session.at.notices.push(notice);
    }
}

/// Prepares the query for a position where everything it reads can be read. If `earliest` is set, the query may omit
/// recent changes of sources, but must include that LSN.
pub(super) async fn position_query(
    session: &mut SessionState,
    context: &QueryContext,
    planned: &Planned,
    parameters: &[ScalarValue],
    wanted: RequestedPosition,
    earliest: Option<Lsn>,
) -> Result<Positioned, SqlError> {
    position_with(session, Some(context), planned, parameters, wanted, earliest).await
}

/// Like [`position_query`]. Without a `context`, it fails unless the short plan gives the result.
pub(super) async fn position_with(
    session: &mut SessionState,
    context: Option<&QueryContext>,
    planned: &Planned,
    parameters: &[ScalarValue],
    wanted: RequestedPosition,
    earliest: Option<Lsn>,
) -> Result<Positioned, SqlError> {
    let wanted = wanted.not_before(planned.values_from().unwrap_or_default());
    let reader = Reader { earliest, ..reader(session, context) };
    let (positioned, cut, pins) = reader.position(planned, parameters, wanted).await?;
    session.reads.note(planned, cut.lsn);
    session.has_read(&cut, wanted.is_as_of());
    if session.transaction.snapshot.as_ref().is_some_and(|snapshot| snapshot.lsn == cut.lsn) {
        session.transaction.pins.add(&pins);
    }
    if planned.uses.shows_source_status() {
        Box::pin(note_source_status(session)).await;
    }
    Ok(positioned)
}

/// Makes the later queries of the session include the changes that the status of a source has shown. Call it after the
/// scans were prepared, because they read that status.
async fn note_source_status(session: &mut SessionState) {
    let shard = session.shared.shard.clone();
    // A source runs on the leader, so its status can be ahead of this member. Without a leader, it must stay readable.
    if shard.is_replicated() && !session.settings.stale_reads() {
        let _ = tokio::time::timeout(session.settings.wait(), shard.catch_up_for_read()).await;
    }
    session.reads.seen.note_all(shard.applied());
}

fn reader<'a>(session: &'a SessionState, context: Option<&'a QueryContext>) -> Reader<'a> {
    let SessionState { privileges, settings, at, transaction, .. } = session;
    Reader {
        privileges,
        settings,
        at,
        context,
        snapshot: transaction.snapshot.as_ref(),
        reads_history: transaction.reads_history,
        reads: &session.reads,
        now_ms: session.now_ms(),
        earliest: None,
    }
}

/// The position that a statement requests.
pub(crate) async fn requested_position(
    session: &mut SessionState,
    as_of: Option<&AsOf>,
    parameters: &[ScalarValue],
) -> Result<RequestedPosition, SqlError> {
    if let Some(position) = session.request.forwarded_position {
        return Ok(position);
    }

    match as_of {
        Some(AsOf::Lsn(text)) => match Box::pin(evaluate(session, text, DataType::Int64, parameters)).await? {
            ScalarValue::Int64(Some(lsn @ 0..)) => Ok(RequestedPosition::Exactly(Lsn(lsn.unsigned_abs()))),
            _ => Err(SqlError::invalid_parameter("AS OF LSN requires a non-negative integer")),
        },
        Some(AsOf::Timestamp(text)) => {
            let kind = DataType::Timestamp(TimeUnit::Microsecond, Some(session.settings.time_zone().into()));
            match Box::pin(evaluate(session, text, kind, parameters)).await? {
                ScalarValue::TimestampMicrosecond(Some(micros), _) => {
                    Ok(RequestedPosition::Time(TimestampMs(micros.div_euclid(1000))))
                }
                _ => Err(SqlError::invalid_parameter("AS OF TIMESTAMP requires a timestamp")),
            }
        }
        // This member has applied what the statement has waited for.
        None if has_sources_token(&session.settings) => Ok(RequestedPosition::AtLeast(session.shared.shard.applied())),
        None => {
            let token = Some(session.settings.token())
                .filter(|token| !token.is_empty())
                .map(|token| token_lsn(&session.shared.shard, token))
                .transpose()?;
            match token {
                None if session.settings.stale_reads() => Ok(RequestedPosition::Available),
                Some(token) if session.settings.stale_reads() => Ok(RequestedPosition::AtLeast(token)),
                token => Ok(RequestedPosition::AtLeast(token.unwrap_or(Lsn(0)).max(session.shared.shard.applied()))),
            }
        }
    }
}

/// Evaluates an expression without inputs to an integer or a time.
async fn evaluate(
    session: &mut SessionState,
    text: &str,
    kind: DataType,
    parameters: &[ScalarValue],
) -> Result<ScalarValue, SqlError> {
    if let Some(number) = text.strip_prefix('$').and_then(|number| number.parse::<usize>().ok()) {
        let value = parameters.get(number.wrapping_sub(1));
        let value = value
            .ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_PARAMETER, format!("there is no parameter ${number}")))?;
        return value.cast_to(&kind).map_err(to_sql_error);
    }
    let sql_type =
        if kind == DataType::Int64 { SqlType::BigInt(None) } else { SqlType::Timestamp(None, TimezoneInfo::Tz) };
    let value = build::cast(parse_expression(text).map_err(|error| SqlError { position: None, ..error })?, sql_type);
    let query = QueryStatement::of(build::select(vec![build::item(value, "value")], Vec::new(), None));
    let row = row_of(session, &query).await?;
    let value = row.into_iter().next().unwrap_or(ScalarValue::Null);
    value.cast_to(&kind).map_err(to_sql_error)
}

/// The values of the arguments of `EXECUTE` or `AS OF`, which are the only row of `query`.
pub(crate) async fn row_of(session: &mut SessionState, query: &QueryStatement) -> Result<Vec<ScalarValue>, SqlError> {
    let context = session.context().with_timeout(session.statement_timeout());
    let names = Arc::new(session.names());
    let planned = plan(&context, &names, query, &[])?;
    let positioned = if planned.uses.needs_position() {
        let latest = RequestedPosition::AtLeast(session.shared.shard.applied());
        position_query(session, &context, &planned, &[], latest, None).await
    } else {
        reader(session, Some(&context)).without_position(&planned).await
    };

    let rows = output::rows(&planned.schema, positioned?.rows(&context)?, None);
    let rows = session.privileges.redact_rows(rows, &planned.uses.view_inputs);
    let batches: Vec<_> = rows.try_collect().await.map_err(to_sql_error)?;
    let first = batches.iter().find(|batch| batch.num_rows() > 0);
    let Some(first) = first else { return Ok(vec![]) };
    first
        .columns()
        .iter()
        .map(|column| ScalarValue::try_from_array(column, 0))
        .collect::<Result<_, _>>()
        .map_err(to_sql_error)
}
