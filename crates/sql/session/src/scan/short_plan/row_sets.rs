//! The nodes of a short plan that add rows: `UNION ALL`, `unnest`, and recursive queries.

use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray, ListArray, RecordBatch, UInt32Array};
use datafusion::arrow::compute::{concat_batches, take};
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::UnnestOptions;
use datafusion::logical_expr::{self as logical, RecursiveQuery};

use super::compile::{Compiler, ROWS_OF_LIST, Wanted};
use super::expression::batch;
use super::row_order::taken;
use super::{Node, Operator, Outcome, Refusal, Run};

/// One iteration takes about as long as reading this many rows.
const ROWS_PER_ITERATION: usize = 32;

#[derive(Debug)]
struct Union {
    inputs: Vec<Node>,
    schema: SchemaRef,
}

/// Replaces some columns of arrays by their elements.
#[derive(Debug)]
struct Unnest {
    input: Node,
    columns: Vec<usize>,
    options: UnnestOptions,
    schema: SchemaRef,
}

#[derive(Debug)]
struct Recursion {
    first: Node,
    next: Node,
    /// The index in `Run::work_tables` from which `next` reads the rows of the last iteration.
    work_table: usize,
    schema: SchemaRef,
}

impl Compiler<'_> {
    pub(super) fn union(&mut self, union: &logical::Union) -> Outcome<Node> {
        let inputs =
            union.inputs.iter().map(|input| self.node(input, Wanted::default())).collect::<Outcome<Vec<_>>>()?;
        let cost = inputs.iter().map(|input| input.cost).fold(0, u64::saturating_add);
        Ok(Node::new(Union { inputs, schema: Arc::clone(union.schema.inner()) }, cost))
    }

    pub(super) fn unnest(&mut self, unnest: &logical::Unnest) -> Outcome<Node> {
        let fields = unnest.input.schema().fields();
        let is_plain = unnest.dependency_indices.iter().copied().eq(0..fields.len())
            && unnest.struct_type_columns.is_empty()
            && unnest
                .list_type_columns
                .iter()
                .all(|(at, column)| column.depth == 1 && matches!(fields[*at].data_type(), DataType::List(_)));
        if !is_plain {
            return Err(Refusal::Operator);
        }

        let input = self.node(&unnest.input, Wanted::default())?;
        let cost = input.cost.saturating_mul(ROWS_OF_LIST);
        let columns = unnest.list_type_columns.iter().map(|(at, _)| *at).collect();
        let schema = Arc::clone(unnest.schema.inner());
        Ok(Node::new(Unnest { input, columns, options: unnest.options.clone(), schema }, cost))
    }

    pub(super) fn recursion(&mut self, query: &RecursiveQuery) -> Outcome<Node> {
        if query.is_distinct {
            return Err(Refusal::Operator);
        }
        let first = self.node(&query.static_term, Wanted::default())?;

        let work_table = self.slots.work_tables;
        self.slots.work_tables += 1;
        self.recursions.push((query.name.clone(), work_table));
        let next = self.node(&query.recursive_term, Wanted::default());
        self.recursions.pop();

        let next = next?;
        let cost = first.cost.saturating_add(next.cost.saturating_mul(ROWS_OF_LIST));
        Ok(Node::new(Recursion { first, next, work_table, schema: Arc::clone(query.schema.inner()) }, cost))
    }
}

impl Operator for Union {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let parts = self.inputs.iter().map(|input| rows_as(input, &self.schema, run)).collect::<Outcome<Vec<_>>>()?;
        Ok(concat_batches(&self.schema, &parts)?)
    }
}

impl Operator for Unnest {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let rows = self.input.rows(run)?;
        let lists = self.columns.iter().map(|at| rows.column(*at).as_list_opt::<i32>());
        let lists = lists.collect::<Option<Vec<_>>>().ok_or(Refusal::Expression)?;

        // A row is repeated for the elements of its longest array.
        let length_of = |list: &ListArray, row: usize| match list.is_null(row) {
            true => usize::from(self.options.preserve_nulls()),
            false => element_count(list, row).max(usize::from(self.options.expand_empty_as_null())),
        };
        let longest = |row: usize| lists.iter().map(|list| length_of(list, row)).max().unwrap_or(0);
        let lengths = Vec::from_iter((0..rows.num_rows()).map(longest));
        run.spend(lengths.iter().sum())?;

        let origins = (0..).zip(&lengths).flat_map(|(row, length)| std::iter::repeat_n(row, *length));
        let origins = UInt32Array::from_iter_values(origins);
        let others = Vec::from_iter((0..rows.num_columns()).filter(|at| !self.columns.contains(at)));
        let mut repeated = taken(&rows.project(&others)?, &origins)?.into_iter();

        let column = |at: usize| match self.columns.iter().position(|own| *own == at) {
            Some(list) => Ok(take(lists[list].values(), &element_indexes(lists[list], &lengths), None)?),
            None => repeated.next().ok_or(Refusal::Failure),
        };
        batch(&self.schema, (0..rows.num_columns()).map(column).collect::<Outcome<_>>()?, origins.len())
    }
}

impl Operator for Recursion {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let mut parts = Vec::new();
        let mut last = rows_as(&self.first, &self.schema, run)?;
        while last.num_rows() > 0 {
            run.spend(ROWS_PER_ITERATION + last.num_rows())?;
            parts.push(last.clone());
            run.work_tables[self.work_table] = Some(last);
            last = rows_as(&self.next, &self.schema, run)?;
        }
        Ok(concat_batches(&self.schema, &parts)?)
    }
}

fn rows_as(node: &Node, schema: &SchemaRef, run: &mut Run<'_>) -> Outcome<RecordBatch> {
    let rows = node.rows(run)?;
    batch(schema, rows.columns().to_vec(), rows.num_rows())
}

fn element_count(list: &ListArray, row: usize) -> usize {
    if list.is_null(row) { 0 } else { list.value_length(row).unsigned_abs() as usize }
}

/// The positions of the elements of each row, followed by NULLs up to its length in `lengths`.
fn element_indexes(list: &ListArray, lengths: &[usize]) -> UInt32Array {
    let of_row = |(row, length): (usize, &usize)| {
        let elements = (list.value_offsets()[row].unsigned_abs()..).take(element_count(list, row));
        elements.map(Some).chain(std::iter::repeat(None)).take(*length)
    };
    lengths.iter().enumerate().flat_map(of_row).collect()
}
