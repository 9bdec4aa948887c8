//! [`Run`]: the state of one execution of an `INSERT`, `UPDATE`, `DELETE` or a clause of `MERGE`.
//!
//! A write processes its rows in batches. Between them, the run keeps the plan, the parameters, the number of affected
//! rows and the result of `RETURNING`. It also remembers the changed keys, because a join can return one row several
//! times, and that row must be changed only once.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch};
use datafusion::arrow::compute::{cast, filter_record_batch};
use datafusion::arrow::datatypes::{DataType, Int64Type, SchemaRef};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::scalar::ScalarValue;
use daybook_query::{SqlError, to_sql_error};
use daybook_table::RecordEncoder;
use daybook_table::write::{KeyHash, KeySet};
use daybook_text::sqlstate;
use daybook_value::Zone;
use daybook_view::TableHandle;

use super::plan::{Changes, WritePlan};
use crate::context::written_rows::Scope;
use crate::execute::answer::{Answer, done};

/// One execution of a statement.
pub(crate) struct Run {
    pub plan: Arc<WritePlan>,
    pub format: RecordEncoder,
    pub zone: Zone,
    /// The number of affected rows.
    pub count: usize,
    pub parameters: Vec<ScalarValue>,
    /// Lets the queries of this write, such as that for `RETURNING`, read its current batch of rows.
    pub scope: Scope,
    /// The current rows of the table by key, which are kept beside its topic. `None` if it has no such store.
    pub stored: Option<TableHandle>,
    /// The keys, or the numbers of the rows, that must not be changed a second time.
    pub affected: KeySet,
    /// Set for a clause of a `MERGE`.
    pub merged: Option<MergedRows>,
    pub returned: Option<(SchemaRef, Vec<RecordBatch>)>,
}

/// The keys that the clauses of a `MERGE` have changed. Without a key, all values of a row take its place: a condition
/// cannot distinguish equal rows, so if two clauses apply to them, both apply to each.
#[derive(Default)]
pub(crate) struct MergedRows {
    pub by_earlier_clauses: KeySet,
    pub by_this_clause: Vec<KeyHash>,
}

impl Run {
    pub fn into_answer(self) -> Answer {
        let tag = self.plan.tag;
        let Some((schema, batches)) = self.returned else { return done(&tag.complete(self.count)) };
        let rows =
            RecordBatchStreamAdapter::new(Arc::clone(&schema), futures::stream::iter(batches.into_iter().map(Ok)));
        Answer::Rows { schema, rows: Box::pin(rows), tag }
    }

    pub fn parameter(&self, index: usize, count: usize) -> Result<ArrayRef, SqlError> {
        let missing = || SqlError::new(sqlstate::UNDEFINED_PARAMETER, format!("there is no parameter ${}", index + 1));
        self.parameters.get(index).ok_or_else(missing)?.to_array_of_size(count).map_err(to_sql_error)
    }
}

pub(super) fn selected(rows: &RecordBatch, is_included: &[bool]) -> Result<RecordBatch, SqlError> {
    filter_record_batch(rows, &BooleanArray::from(is_included.to_vec())).map_err(to_sql_error)
}

/// For each row of `result`, which the query of `changes` has returned, whether it is the first one for its row of the table.
/// As in PostgreSQL, `UPDATE` and `DELETE` ignore the others, and `MERGE` fails. `keys` has the hash of the key of each row.
pub(super) fn first_occurrences(
    run: &mut Run,
    changes: &Changes,
    result: &RecordBatch,
    keys: &[KeyHash],
) -> Result<Vec<bool>, SqlError> {
    let table = &run.plan.table;
    // A row is identified by its key. A table without a key (`has_removals`) has numbered rows if the query is a join.
    // Without a join, no row can occur twice.
    let identities = match changes.row_number {
        Some(at) => {
            let numbers = cast(result.column(at), &DataType::Int64).map_err(to_sql_error)?;
            let numbers = numbers.as_primitive::<Int64Type>().values();
            Some(Vec::from_iter(numbers.iter().map(|number| KeyHash::of(&number.to_be_bytes()))))
        }
        None if table.definition.has_removals() => None,
        None => Some(keys.to_vec()),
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
