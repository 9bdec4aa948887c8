//! Executes `EXPLAIN`. For a query, it shows the plan, and which keys and indexes it uses. For a materialized view, it
//! shows the operators that maintain it, with their sizes and their cost. These figures reveal something about the
//! inputs, so they need the rights to read those.

use std::sync::Arc;

use datafusion::physical_plan::display::DisplayableExecutionPlan;
use datafusion::physical_plan::execute_stream;
use datafusion::scalar::ScalarValue;
use daybook_dataflow::{Growth, ProcessorUse};
use daybook_query::{SqlError, misplaced_lock, to_sql_error, with_sql_types, without_marks};
use daybook_statement::query::types_of;
use daybook_statement::{Kind, QueryStatement};
use daybook_text::sqlstate;
use daybook_view::CostPart;
use futures::TryStreamExt;

use super::create_and_drop::in_time_zone;
use super::query::{position_query, requested_position};
use crate::context::internal_relations::is_internal;
use crate::context::output;
use crate::context::requested_position::RequestedPosition;
use crate::execute::answer::{Answer, RowsTag};
use crate::execute::forward::{RemoteStatement, forward_explain, remote_inputs};
use crate::execute::session_state::SessionState;
use crate::execute::source::wait::{has_sources_token, wait_for_inputs};
use crate::plan::row_locks::plan_with_locks;
use crate::read::Positioned;
use crate::read::interruptible_plan::{interruptible, without_checks};

const SHORT_PLAN: &str = "Short plan, because the query needs only a few rows";

pub(crate) async fn explain(
    session: &mut SessionState,
    analyze: bool,
    verbose: bool,
    statement: &Kind,
    parameters: &[ScalarValue],
) -> Result<Answer, SqlError> {
    match statement {
        Kind::Query(query) => explain_query(session, analyze, verbose, query, parameters).await,
        Kind::Subscribe(subscribe) => explain_query(session, false, verbose, &subscribe.query, parameters).await,
        Kind::CreateView(view)
            if view.materialized && !view.options.contains_key(daybook_sql_catalog::REFRESH_OPTION) =>
        {
            let checked = session
                .shared
                .views
                .checker()
                .check_with(&in_time_zone(&session.settings, view)?, session.definitions());
            let moved = |error: SqlError| error.moved_by(view.select_offset.unwrap_or_default());
            let checked =
                checked.map_err(|error| moved(super::scheduled_view::suggest_schedule(session, view, error)))?;

            // Only the session's resolver refuses internal relations.
            let context = session.context();
            context.with_names(Arc::new(session.names())).plan_stored(&view.select).map_err(moved)?;
            Ok(lines(checked.operators.iter().map(operator_line)))
        }
        Kind::CreateView(view) => {
            let query = QueryStatement::stored(&view.select)?;
            explain_query(session, false, verbose, &query, parameters).await
        }
        _ => Err(SqlError::unsupported("EXPLAIN does not support this statement")),
    }
}

/// Plans the query and chooses its position in the log, as its execution would. With `daybook.token = 'sources'`,
/// `ANALYZE` first waits for the changes of the captured databases. If another member of the cluster has the inputs,
/// that one explains the query. `Positioned::Found` means that a short plan has already found the rows.
async fn explain_query(
    session: &mut SessionState,
    analyze: bool,
    verbose: bool,
    query: &QueryStatement,
    parameters: &[ScalarValue],
) -> Result<Answer, SqlError> {
    let context = session.context();
    let names = Arc::new(session.names());
    let planned = plan_with_locks(&context, &names, query, &types_of(parameters))?;
    if analyze && planned.locking.is_some() {
        return Err(misplaced_lock());
    }
    // A plan shows the sizes of its inputs.
    session.privileges.authorize_reads(&planned.uses.view_inputs)?;
    if analyze && has_sources_token(&session.settings) && query.as_of.is_none() {
        wait_for_inputs(session, &planned.uses).await?;
    }
    let wanted = requested_position(session, query.as_of.as_ref(), parameters).await?;
    if let Some(inputs) = remote_inputs(session, &planned, query)? {
        let text = format!("EXPLAIN (ANALYZE {analyze}, VERBOSE {verbose}) {}", query.text);
        return forward_explain(session, RemoteStatement { inputs, text, parameters, wanted, earlier: None }).await;
    }

    let mut text = Vec::new();
    if verbose {
        text.extend(planned.operators.description().lines().map(str::to_owned));
    }
    let started = std::time::Instant::now();
    *session.at.explanation.lock() = Some(Vec::new());
    let positioned = position_query(session, &context, &planned, parameters, wanted, None).await;
    let reads = session.at.explanation.lock().take();
    let (rows, shown) = match positioned? {
        Positioned::Found(rows) if analyze => (rows.finish().map_err(to_sql_error)?.num_rows(), SHORT_PLAN.to_owned()),
        Positioned::Found(_) => (0, SHORT_PLAN.to_owned()),
        Positioned::Plan(physical, _pins) if analyze => {
            let physical = interruptible(physical)?;
            let rows = execute_stream(Arc::clone(&physical), context.task())
                .map_err(to_sql_error)?
                .try_fold(0, |rows, batch| async move { Ok(rows + batch.num_rows()) })
                .await
                .map_err(to_sql_error)?;
            (rows, without_checks(&DisplayableExecutionPlan::with_metrics(&*physical).indent(verbose).to_string()))
        }
        Positioned::Plan(physical, _) => (0, DisplayableExecutionPlan::new(&*physical).indent(verbose).to_string()),
    };
    text.extend(shown.lines().map(str::to_owned));
    text.extend(reads.into_iter().flatten());
    if analyze {
        text.push(format!("{rows} rows in {:.3} ms", started.elapsed().as_secs_f64() * 1000.0));
    }
    let lsn = session.last_lsn.map_or_else(String::new, |lsn| lsn.to_string());
    text.push(format!("as of LSN {lsn}"));
    Ok(lines(text.into_iter()))
}

/// Shows the state and the operators of the running materialized view `name`. It fails if the view has *stopped*,
/// because its owner has lost a right. A view `is_elsewhere` if only other members maintain it, and `text` is then sent
/// to one of them. It is *stalled* if an error keeps it from continuing, whose message can quote its inputs.
pub(crate) async fn explain_view(session: &mut SessionState, text: &str, name: &str) -> Result<Answer, SqlError> {
    let found = session.shared.definitions().get(name).filter(|found| !is_internal(found)).cloned();
    if found.as_ref().is_some_and(|found| found.is_scheduled()) {
        let message = format!("\"{name}\" is computed on a schedule, so it has no dataflow");
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).with_hint("use EXPLAIN with its query"));
    }
    let Some(view) = found.as_ref().and_then(|_| session.shared.views.view(name)) else {
        let error = match found {
            Some(found) => SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is a {}", found.kind))
                .with_hint("only a materialized view has a dataflow; EXPLAIN SELECT shows how a query is run"),
            None => SqlError::unknown_relation(name),
        };
        return Err(error);
    };

    session.privileges.committed().refuse_stopped(&[name.to_owned()], &session.shared.definitions())?;

    if view.is_elsewhere() {
        let inputs = Vec::from_iter(found);
        let wanted = RequestedPosition::Available;
        return forward_explain(
            session,
            RemoteStatement { inputs, text: text.to_owned(), parameters: &[], wanted, earlier: None },
        )
        .await;
    }

    let status = view.status();
    let state = match &status.state {
        daybook_view::ViewState::Stalled { .. } if !session.names().sees_stall_reason(&view) => "stalled".to_owned(),
        state => state.to_string(),
    };

    let summary = format!(
        "{name}: {state}, LSN {}, {} rows, {} bytes of state, {} records behind {}",
        status.lsn,
        status.rows,
        status.state_bytes,
        status.lag_records,
        processor_text(view.processor_use())
    );
    Ok(lines([summary].into_iter().chain(view.costs().iter().map(cost_line))))
}

fn cost_line(part: &CostPart) -> String {
    let line = part.operator.as_ref().map_or_else(|| part.description(), operator_line);
    match part.same_as {
        Some(_) => format!("{line} (shared, see above)"),
        None => format!("{line} {}", processor_text(part.used)),
    }
}

fn processor_text(used: ProcessorUse) -> String {
    format!("(processor {:.3} ms, recently {:.1}% of a core)", used.total.as_secs_f64() * 1000.0, used.share * 100.0)
}

fn operator_line(operator: &daybook_dataflow::OperatorStatus) -> String {
    let indent = "  ".repeat(operator.depth);
    let detail = if operator.detail.is_empty() { String::new() } else { format!(" {}", operator.detail) };
    let mut line = format!("{indent}{}{detail}", operator.name);
    if operator.rows_in > 0 || operator.rows_out > 0 {
        line.push_str(&format!(" (rows in {}, out {})", operator.rows_in, operator.rows_out));
    }
    if operator.state_rows > 0 || operator.state_bytes > 0 {
        line.push_str(&format!(" (state {} rows, {} bytes)", operator.state_rows, operator.state_bytes));
    }

    if !operator.finality.is_empty() {
        line.push_str(&format!(" ({})", operator.finality));
    }

    line + match operator.growth {
        Growth::Bounded => "",
        Growth::WithKeys => " (grows with the number of keys)",
        Growth::WithRows => " (grows without limit)",
    }
}

fn lines(text: impl Iterator<Item = String>) -> Answer {
    let (schema, rows) = output::one(output::texts(&[(
        "QUERY PLAN",
        text.map(|line| Some(with_sql_types(&without_marks(&line)))).collect(),
    )]));
    Answer::Rows { schema, rows, tag: RowsTag::Explain }
}
