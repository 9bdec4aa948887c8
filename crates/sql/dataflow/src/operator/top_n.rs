//! The first rows of each partition: ORDER BY … LIMIT, and ROW_NUMBER() … <= n. All rows of a partition are stored in
//! order, so that the next row can replace a retracted one. Ties are ordered by the row values.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, UInt64Array};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::physical_expr::PhysicalExpr;
use hashbrown::HashMap;

use super::Operator;
use super::project::evaluate;
use crate::codec::{RowCodec, batch_of};
use crate::state::{Cache, Group, State};
use crate::{DataflowError, ZBatch};

pub(crate) struct TopN {
    pub partition: Vec<Arc<dyn PhysicalExpr>>,
    pub partition_codec: RowCodec,
    pub order: Vec<Arc<dyn PhysicalExpr>>,
    /// Encodes the sort columns in their sort order, followed by all input columns.
    pub codec: RowCodec,
    pub skip: usize,
    /// The number of rows to return after the skipped ones.
    pub fetch: usize,
    /// Whether the last output column is the row number, starting at 1.
    pub numbered: bool,
    pub output: SchemaRef,
    pub output_codec: RowCodec,
    pub rows: Cache<Group>,
}

/// Rows with their row number, or with their multiplicity if rows are not numbered.
type Head = Vec<(Box<[u8]>, i64)>;

impl TopN {
    fn head(&mut self, partition: &[u8]) -> Result<Head, DataflowError> {
        let bound = |rows: usize| i64::try_from(rows).unwrap_or(i64::MAX);
        let (skip, end) = (bound(self.skip), bound(self.skip.saturating_add(self.fetch)));
        let mut head = Head::new();
        let mut passed = 0;
        let rows = self.rows.get(partition)?.into_iter().flat_map(Group::iter);
        for (row, tally) in rows.filter(|(_, tally)| tally.weight > 0) {
            let (from, to) = (passed.max(skip), (passed.saturating_add(tally.weight)).min(end));
            if self.numbered {
                head.extend((from..to).map(|number| (row.into(), number + 1)));
            } else if from < to {
                head.push((row.into(), to - from));
            }
            passed += tally.weight;
            if passed >= end {
                break;
            }
        }
        Ok(head)
    }

    fn output(&self, rows: &[(Box<[u8]>, i64)], sign: i64) -> Result<ZBatch, DataflowError> {
        let columns = self.codec.decode(rows.iter().map(|(row, _)| &**row))?;
        let mut columns = columns[self.order.len()..].to_vec();
        let weights = if self.numbered {
            let numbers = rows.iter().map(|(_, number)| *number as u64);
            columns.push(Arc::new(numbers.collect::<UInt64Array>()) as ArrayRef);
            vec![sign; rows.len()]
        } else {
            rows.iter().map(|(_, weight)| weight * sign).collect()
        };
        Ok(ZBatch { rows: batch_of(&self.output, columns, rows.len())?, weights })
    }
}

impl Operator for TopN {
    fn step(&mut self, inputs: &[&ZBatch], _first: bool) -> Result<ZBatch, DataflowError> {
        let input = inputs[0];
        let partitions = self.partition_codec.encode(&evaluate(&self.partition, input)?)?;
        let mut columns = evaluate(&self.order, input)?;
        columns.extend_from_slice(input.rows.columns());
        let rows = self.codec.encode(&columns)?;
        let mut changed: HashMap<&[u8], Vec<usize>> = HashMap::new();
        for index in 0..input.len() {
            changed.entry(partitions.row(index)).or_default().push(index);
        }
        let mut changed = changed.into_iter().collect::<Vec<_>>();
        changed.sort_unstable_by_key(|(partition, _)| *partition);
        let (mut gone, mut come) = (Head::new(), Head::new());
        for (partition, indices) in changed {
            let before = self.head(partition)?;
            self.rows.update(partition, |group| {
                for index in &indices {
                    group.add(rows.row(*index), input.weights[*index]);
                }
            })?;
            let after = self.head(partition)?;
            // The common prefix is unchanged and is not output.
            let same = before.iter().zip(&after).take_while(|(before, after)| before == after).count();
            gone.extend_from_slice(&before[same..]);
            come.extend_from_slice(&after[same..]);
        }
        let parts = vec![self.output(&gone, -1)?, self.output(&come, 1)?];
        Ok(ZBatch::concat(&self.output, parts)?.consolidate(&self.output_codec)?)
    }

    fn states(&self) -> Vec<&dyn State> {
        vec![&self.rows]
    }

    fn states_mut(&mut self) -> Vec<&mut dyn State> {
        vec![&mut self.rows]
    }
}
