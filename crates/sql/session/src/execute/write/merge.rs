//! Runs a `MERGE`, and finds the rows that a join has returned more than once.
//!
//! The queries of all clauses begin before the first write, so each clause sees the table as it was before the statement.

use datafusion::arrow::array::{AsArray, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::scalar::ScalarValue;
use daybook_query::to_sql_error;
use daybook_text::sqlstate;
use daybook_write::{KeyHash, KeySet};

use super::plan::Changes;
use super::rows::Run;
use crate::execute::done;
use crate::session::Session;
use crate::statement::write::Write;
use crate::{Answer, SqlError};

/// The keys that the clauses of a `MERGE` have changed. Without a key, all values of a row take its place: a condition
/// cannot distinguish equal rows, so if two clauses apply to them, both apply to each.
#[derive(Default)]
pub(super) struct MergedRows {
    by_earlier_clauses: KeySet,
    by_this_clause: Vec<KeyHash>,
}

impl Session {
    pub(super) async fn merge(&mut self, clauses: &[Write], parameters: &[ScalarValue]) -> Result<Answer, SqlError> {
        // The runs share the relations of `pg_write`, which end with the first run that is dropped.
        let mut runs = Vec::new();
        let mut results = Vec::new();
        for clause in clauses {
            runs.push(self.start_run(clause, parameters).await?);
        }
        for run in &runs {
            results.push(self.query_source(run).await?);
        }

        let reads = self.transaction.reads.clone();
        let mut merged = MergedRows::default();
        for (run, result) in runs.iter_mut().zip(results) {
            run.merged = Some(merged);
            self.transaction.reads = reads.clone();
            self.write_source(run, result).await?;
            self.end_reads(run)?;

            merged = run.merged.take().unwrap_or_default();
            merged.by_earlier_clauses.extend(merged.by_this_clause.drain(..));
        }
        Ok(done(&format!("MERGE {}", runs.iter().map(|run| run.count).sum::<usize>())))
    }
}

/// For each row of `result`, which the query of `changes` has returned, whether it is the first one for its row of the table.
/// As in PostgreSQL, `UPDATE` and `DELETE` ignore the others, and `MERGE` fails.
pub(super) fn first_occurrences(run: &mut Run, changes: &Changes, result: &RecordBatch) -> Result<Vec<bool>, SqlError> {
    let table = &run.plan.table;
    let identities = match changes.row_number {
        Some(at) => {
            let numbers = cast(result.column(at), &DataType::Int64).map_err(to_sql_error)?;
            let numbers = numbers.as_primitive::<Int64Type>().values();
            Some(Vec::from_iter(numbers.iter().map(|number| KeyHash::of(&number.to_be_bytes()))))
        }
        None if table.definition.has_removals() => None,
        None => Some(table.deletions(result)?.hashes),
    };
    let is_first = match &identities {
        Some(identities) => Vec::from_iter(identities.iter().map(|row| run.affected.insert(*row))),
        None => vec![true; result.num_rows()],
    };

    let Some(merged) = &mut run.merged else { return Ok(is_first) };
    let keys = match identities.filter(|_| !table.definition.has_removals()) {
        Some(keys) => keys,
        None => table.row_hashes(&table.typed_rows(table.stored_columns(result)?)?)?,
    };
    if is_first.contains(&false) || keys.iter().any(|key| merged.by_earlier_clauses.contains(key)) {
        return Err(SqlError::new(sqlstate::CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time")
            .with_hint("Ensure that not more than one source row matches any one target row."));
    }
    merged.by_this_clause.extend(keys);
    Ok(is_first)
}
