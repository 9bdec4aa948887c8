//! Runs a `MERGE`, and finds the rows that a join has returned more than once.
//!
//! The queries of all clauses begin before the first write, so each clause sees the table as it was before the statement.

use datafusion::scalar::ScalarValue;
use daybook_query::SqlError;
use daybook_statement::write::Write;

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
    // The runs share the internal relations of the write, which end with the first run that is dropped.
    let mut runs = Vec::new();
    let mut results = Vec::new();
    for clause in clauses {
        runs.push(start_run(session, clause, parameters).await?);
    }
    for run in &runs {
        results.push(query_source(session, run).await?);
    }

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
