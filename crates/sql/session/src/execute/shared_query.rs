//! Runs a SELECT, or the query of a write, with a plan that another query has already made.
//!
//! Parsing and planning take much longer than reading a few rows by key. So all sessions share such plans by the
//! *shape* of the query, which is its text without the constants: `… WHERE id = 7` and `… WHERE id = 8` use one plan.
//! This file looks up that plan, runs it, and adds a missing one (`plan/shared_plan.rs`).
//!
//! If that plan is missing or gives no result, the query continues as it is written. So every error that depends on the
//! text, on a value or on a right comes from the session's own plan.
//!
//! Only *short* plans are shared: those that read a few rows, and need no physical plan of
//! DataFusion. `shaped.written()` parses the query as the client has written it, which a known shape otherwise avoids.
//!
//! A `Planned` (`plan.rs`) is an optimized plan, and its `uses` lists its inputs. `given` are the parameter types that
//! the client has specified. A *position* is the LSN at which a query reads. The lookup in the cache gives
//! `Found::NoRoom` if the plan is missing and the cache cannot take it. `session.at.is_writing()` is true while a write
//! runs, or the open transaction has written.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_statement::query::types_of;
use daybook_statement::{Kind, QueryStatement, Shape, ShapedQuery, Statement};
use daybook_text::sqlstate;

use super::answer::{Answer, Described};
use super::query::{
    begin_read, client_rows, current_lsn, plan_query, planned_for_client, position_with, report_rejected,
    requested_position, select_planned, short_rows_now,
};
use super::recorded_calls::Recording;
use super::session_state::SessionState;
use super::source::wait::has_sources_token;
use crate::context::members::message::Purpose;
use crate::context::output::Rows;
use crate::context::statement_timeout::limit_planning;
use crate::plan::Planned;
use crate::plan::reuse::Reuse;
use crate::plan::shared_plan::{PlanRequest, SharedPlan};
use crate::plan::shared_plans::Found;
use crate::read::Positioned;

/// A query whose session may use shared plans.
struct Candidate<'a> {
    text: &'a str,
    shape: &'a Shape,
    given: &'a [Option<DataType>],
    definitions: Arc<SqlCatalog>,
}

/// Splits `text` into its statements. A single SELECT gets its shape, and is not parsed if that shape is known.
pub(crate) fn parse(session: &SessionState, text: &str) -> Result<Vec<Statement>, SqlError> {
    let shape = session.settings.fast_path().then(|| Shape::of(text)).flatten();
    match shape {
        Some(shape) if is_known(session, text, &shape) => Ok(vec![Statement::of_known_shape(text, shape)]),
        shape => {
            let mut statements = Statement::split(text, &session.shared.options.source_kinds)?;
            if let (Some(shape), [only]) = (shape, &mut statements[..]) {
                only.add_shape(text, shape);
            }
            Ok(statements)
        }
    }
}

fn is_known(session: &SessionState, text: &str, shape: &Shape) -> bool {
    session.shared_plans.knows(shape)
        || session.plans.shaped.knows(shape)
        || session.plans.statement_with(shape.statement(text), None).is_some()
}

/// The query as it is written. If the session has planned the same text before, this is that statement, with its plan.
fn written<'a>(
    session: &SessionState,
    shaped: &'a ShapedQuery,
    given: &[Option<DataType>],
) -> Result<(&'a Arc<Kind>, &'a QueryStatement), SqlError> {
    shaped.written_or(|| session.plans.statement_with(&shaped.text, Some(given)).cloned())
}

pub(crate) fn describe(
    session: &mut SessionState,
    shaped: &ShapedQuery,
    given: &[Option<DataType>],
) -> Result<Described, SqlError> {
    shaped.described_with.get_or_init(|| given.to_vec());
    let candidate = Candidate::of(session, shaped, given);
    let found = candidate.as_ref().map(|candidate| candidate.find(session));
    if let Some(Found::Plan(shared)) = &found
        && may_run(session, &shared.planned)
    {
        let schema = Some(Arc::clone(&shared.planned.schema));
        return Ok(Described { parameters: shared.client_parameters().to_vec(), schema });
    }

    let (kind, query) = written(session, shaped, given)?;
    let planned = plan_query(session, kind, query, given)?;
    session.plans.offer(kind);
    if let (Some(candidate), Some(Found::Missing)) = (&candidate, found) {
        candidate.share(session, query, &planned);
    }
    Ok(Described { parameters: planned.parameters.clone(), schema: Some(Arc::clone(&planned.schema)) })
}

pub(crate) async fn select(
    session: &mut SessionState,
    shaped: &ShapedQuery,
    parameters: &[ScalarValue],
) -> Result<Answer, SqlError> {
    // The client has encoded the values for the types that were described. A `uuid` and a text can have the same Arrow type.
    let of_values;
    let given = match shaped.described_with.get() {
        Some(given) => given,
        None => {
            of_values = types_of(parameters);
            &of_values
        }
    };
    let candidate = Candidate::of(session, shaped, given);
    let found = candidate.as_ref().map(|candidate| candidate.find(session));
    if let (Some(candidate), Some(Found::Plan(shared))) = (&candidate, &found)
        && let Some(answer) = candidate.answer(session, shared, parameters).await?
    {
        return Ok(answer);
    }

    let (kind, query) = written(session, shaped, given)?;
    // If a shared plan has described the statement, the session has no plan of its own with those types yet. A plan for
    // the types of the values could have other columns.
    if shaped.described_with.get().is_some() && matches!(found, Some(Found::Plan(_))) {
        plan_query(session, kind, query, given)?;
    }
    let planned = planned_for_client(session, kind, query, parameters).await?;
    session.plans.offer(kind);
    if let (Some(candidate), Some(Found::Missing)) = (&candidate, found)
        && let Some(shared) = candidate.share(session, query, &planned)
        && let Some(answer) = candidate.answer(session, &shared, parameters).await?
    {
        return Ok(answer);
    }
    select_planned(session, planned, kind, query, parameters).await
}

/// The rows that an `UPDATE` or a `DELETE` chooses, and the plan that has read them. `None` if the caller has to run `query`.
/// `shaped` is its text, and `kind` its identity in the session's cache of plans.
pub(super) async fn rows_for_write(
    session: &mut SessionState,
    shaped: &ShapedQuery,
    (kind, query): (&Arc<Kind>, &QueryStatement),
    parameters: &[ScalarValue],
) -> Result<Option<(Arc<SharedPlan>, Rows)>, SqlError> {
    let given = types_of(parameters);
    let Some(candidate) = Candidate::of(session, shaped, &given) else { return Ok(None) };
    let shared = match candidate.find(session) {
        Found::Plan(shared) => Some(shared),
        Found::NoRoom => None,
        Found::Missing => {
            let planned = plan_query(session, kind, query, &given)?;
            let printed = planned.operators.is_short().then(|| shaped.written().ok()).flatten();
            printed.and_then(|(_, printed)| candidate.share(session, printed, &planned))
        }
    };

    let Some(shared) = shared else { return Ok(None) };
    let rows = candidate.run(session, &shared, parameters, &Purpose::Write).await?;
    Ok(rows.map(|rows| (shared, rows)))
}

impl<'a> Candidate<'a> {
    /// `None` if the session has temporary or uncommitted definitions, or needs more than the present rows.
    fn of(session: &SessionState, shaped: &'a ShapedQuery, given: &'a [Option<DataType>]) -> Option<Self> {
        let definitions = session.definitions();
        let is_allowed = session.settings.fast_path()
            && Arc::ptr_eq(&definitions, &session.shared.definitions())
            && !session.transaction.reads_history
            && !has_sources_token(&session.settings);
        is_allowed.then_some(Self { text: &shaped.text, shape: &shaped.shape, given, definitions })
    }

    fn request<'r>(&'r self, session: &'r SessionState) -> PlanRequest<'r> {
        let Self { text, shape, given, definitions } = self;
        let privileges = &session.privileges;
        PlanRequest {
            text,
            shape,
            given,
            user: &privileges.identity,
            privileges,
            settings: &session.settings,
            definitions,
            is_read_only: session.shows_read_only(),
        }
    }

    /// Looks in the cache of all sessions, and then in that of this one.
    fn find(&self, session: &SessionState) -> Found {
        let request = self.request(session);
        match session.shared_plans.find(request) {
            Found::Missing => session.plans.shaped.find(request),
            found => found,
        }
    }

    /// Makes a shared plan, if the plan of `query` as it is `written` is short.
    fn share(&self, session: &mut SessionState, query: &QueryStatement, written: &Planned) -> Option<Arc<SharedPlan>> {
        // A *scheduled* view is computed only by refreshes. A refresh in the open transaction can have made it readable
        // for that session alone. An input that is moving to other members or is stopping prevents sharing too.
        let is_scheduled = |name: &String| self.definitions.get(name).is_some_and(|item| item.is_scheduled());
        let is_shareable = written.operators.is_short()
            && written.locking.is_none()
            && !written.lacks_frame_offsets
            && !(session.at.is_writing() && written.uses.definitions.iter().any(is_scheduled))
            && written.uses.stored().all(|input| input.is_settled() && !input.is_stopping());
        if !is_shareable || !session.shared_plans.is_repeated(self.shape) {
            return None;
        }

        let context = session.context();
        let request = self.request(session);
        // The plan outlives this session, so its memory must not count against the limit of this user.
        daybook_account::for_all_users(|| {
            let shared = Arc::new(SharedPlan::new(request, query, written, &context, &|| session.names()));
            // If the statement was interrupted, that can be why the plan has no operators.
            let is_valid = shared.serves(request) && daybook_query::check_interruption().is_ok();
            let is_for_all = matches!(shared.planned.reuse, Reuse::Everywhere);
            let cache = if is_for_all { &session.shared_plans } else { &session.plans.shaped };
            is_valid.then(|| cache.add(request, &shared)).map(|()| shared)
        })
    }

    async fn answer(
        &self,
        session: &mut SessionState,
        shared: &SharedPlan,
        parameters: &[ScalarValue],
    ) -> Result<Option<Answer>, SqlError> {
        let recording = Recording::begin(session, &shared.planned);
        let Some(rows) = self.run(session, shared, parameters, &Purpose::Read).await? else { return Ok(None) };
        recording.answer(session, &shared.planned, rows).await.map(Some)
    }

    async fn run(
        &self,
        session: &mut SessionState,
        shared: &SharedPlan,
        parameters: &[ScalarValue],
        purpose: &Purpose,
    ) -> Result<Option<Rows>, SqlError> {
        let planned = &shared.planned;
        if !may_run(session, planned) {
            return Ok(None);
        }
        let Some(values) = shared.values(self.request(session), parameters) else { return Ok(None) };
        let Some(rows) = rows(session, planned, &values, purpose).await? else { return Ok(None) };

        report_rejected(session, planned);
        session.shared_plans.count_run();
        Ok(Some(rows))
    }
}

/// Whether the session may use the shared plan. The rights are checked again when the rows are read, but that is too
/// late for a user without them, who must not learn the columns or wait for a view.
fn may_run(session: &SessionState, planned: &Planned) -> bool {
    // A request must see its own writes in a materialized view, and learn that the catalogs lack its grants.
    let has_own_changes = !planned.uses.views.is_empty() && session.at.is_writing()
        || planned.uses.system && !session.transaction.grants.is_empty();
    let needs_own_changes = session.transaction.is_implicit && has_own_changes;
    planned.operators.is_short() && !needs_own_changes && session.privileges.first_denied(&planned.uses.reads).is_none()
}

async fn rows(
    session: &mut SessionState,
    planned: &Planned,
    values: &[ScalarValue],
    purpose: &Purpose,
) -> Result<Option<Rows>, SqlError> {
    let wanted = requested_position(session, None, &[]).await?;
    let earliest = begin_read(session, planned, wanted, purpose);
    if let Some(lsn) = current_lsn(session, planned, wanted) {
        return Ok(short_rows_now(session, planned, values, lsn));
    }

    let timeout = session.statement_timeout();
    let positioned = Box::pin(position_with(session, None, planned, values, wanted, earliest));
    match limit_planning(positioned, timeout).await {
        Ok(Positioned::Found(rows)) => Ok(client_rows(session, planned, rows)),
        // The session's own plan must not wait a second time.
        Err(error) if error.sqlstate == sqlstate::QUERY_CANCELED => Err(error),
        _ => Ok(None),
    }
}
