//! Limits the bytes that `unnest` makes at once.
//!
//! `unnest` repeats the other columns of a row for each element of its lists. For a document of 500 KB with 10,000 items,
//! that is 5 GB in one batch. So its input is divided until the copies of each piece are small: first between the rows, and
//! then between the elements of one row.

use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray, ListArray, RecordBatch};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::common::Result;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::unnest::UnnestExec;
use daybook_query::{copied_bytes, piece_rows};

/// The columns whose lists an operator unnests.
#[derive(Clone, Debug)]
pub(super) struct UnnestedLists(Arc<[usize]>);

impl UnnestedLists {
    pub fn of(operator: &Arc<dyn ExecutionPlan>) -> Option<Self> {
        let lists = operator.downcast_ref::<UnnestExec>()?.list_column_indices();
        Some(Self(lists.iter().map(|list| list.index_in_input_schema).collect()))
    }

    /// `None` if `rows` is small enough, or cannot be divided.
    pub fn halves(&self, rows: &RecordBatch) -> Result<Option<[RecordBatch; 2]>> {
        let lists = self.0.iter().map(|at| rows.column(*at).as_list_opt::<i32>()).collect::<Option<Vec<_>>>();
        let longest = lists.iter().flatten().flat_map(|lists| lists.offsets().lengths()).max().unwrap_or(0);
        let repeated = rows.columns().iter().enumerate().filter(|(at, _)| !self.0.contains(at));
        let repeated_bytes = repeated.map(|(_, values)| copied_bytes(values)).sum();
        if piece_rows(repeated_bytes).is_none_or(|copies_max| longest <= copies_max) {
            return Ok(None);
        }

        let count = rows.num_rows();
        if count > 1 {
            return Ok(Some([rows.slice(0, count / 2), rows.slice(count / 2, count - count / 2)]));
        }
        Ok(Some([self.with_elements(rows, 0, longest / 2)?, self.with_elements(rows, longest / 2, longest)?]))
    }

    /// The only row of `rows`, with the elements from `start` up to `end` in each of its lists.
    fn with_elements(&self, rows: &RecordBatch, start: usize, end: usize) -> Result<RecordBatch> {
        let mut columns = rows.columns().to_vec();
        for at in &*self.0 {
            let list = rows.column(*at).as_list::<i32>();
            let elements = list.value(0);
            let [start, end] = [start, end].map(|index| index.min(elements.len()));

            let (item, _, _, nulls) = list.clone().into_parts();
            let offsets = OffsetBuffer::from_lengths([end - start]);
            columns[*at] = Arc::new(ListArray::try_new(item, offsets, elements.slice(start, end - start), nulls)?);
        }
        Ok(RecordBatch::try_new(rows.schema(), columns)?)
    }
}
