//! Runs a `MERGE`, and finds the rows that a join has returned more than once.
//!
//! The queries of all clauses begin before the first write, so each clause sees the table as it was before the statement.
//!
//! Each `WHEN` clause is a separate `Write`, and a *run* is the state of its execution. `query_source` begins the query
//! that finds its rows, and `write_source` writes them. `MergedRows` passes the changed keys from clause to clause, so
//! that the statement fails if it would change a row twice.

use datafusion::scalar::ScalarValue;
use daybook_query::SqlError;
use daybook_statement::query::types_of;
use daybook_statement::write::Write;

use super::describe::{plan_part, write_plan};
use super::reads::end_reads;
use super::rows::{query_source, start_run, write_source};
use super::run::MergedRows;
use crate::execute::answer::{Answer, done};
use crate::execute::session_state::SessionState;

pub(super) async fn execute_merge(
    session: &mut SessionState,
    clauses: &[Write],
    parameters: &[ScalarValue],
) -> Result<Answer, SqlError> {
    for clause in clauses.iter().filter(|clause| clause.repeated_input.is_some()) {
        refuse_volatile_input(session, clause, parameters)?;
    }

    // The queries of a write read its current rows from internal tables, of which a session has one set. Dropping any
    // run removes that set, so all runs are kept until the end.
    let mut runs = Vec::new();
    let mut results = Vec::new();
    for clause in clauses {
        runs.push(start_run(session, clause, parameters).await?);
    }
    for run in &runs {
        results.push(query_source(session, run).await?);
    }

    // `reads` has the topics that the queries have read. `end_reads` records that the table has data from them, so that
    // an erasure of personal data can find the copies. Each clause gets the whole list.
    let reads = session.transaction.reads.clone();
    let mut merged = MergedRows::default();
    for (run, result) in runs.iter_mut().zip(results) {
        run.merged = Some(merged);
        session.transaction.reads = reads.clone();
        write_source(session, run, result).await?;
        end_reads(&session.privileges, &mut session.transaction, &session.at, run)?;

        merged = run.merged.take().unwrap_or_default();
        merged.by_earlier_clauses.extend(merged.by_this_clause.drain(..));
    }
    Ok(done(&format!("MERGE {}", runs.iter().map(|run| run.count).sum::<usize>())))
}

/// Each clause computes the source, the join and the conditions of the earlier clauses again. With a call such as
/// `random()` in them, one row could be changed by two clauses, or by none. The call can be inside a view or a function,
/// so only the plan shows it.
fn refuse_volatile_input(
    session: &mut SessionState,
    clause: &Write,
    parameters: &[ScalarValue],
) -> Result<(), SqlError> {
    let plan = write_plan(session, clause)?;
    let Some(input) = &plan.repeated_input else { return Ok(()) };
    if !plan_part(session, input, &types_of(parameters))?.is_volatile {
        return Ok(());
    }
    Err(SqlError::unsupported("a MERGE with several clauses cannot choose its rows with a function such as random()")
        .with_detail("each clause would call the function again, and get another value")
        .with_hint("store the input with these values in a temporary table, and name that table in USING"))
}
