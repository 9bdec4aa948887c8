//! The leaves of a short plan whose rows are in memory: `VALUES`, the rows of the running write, the catalogs, and the
//! last iteration of a recursive query.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::ScalarValue;
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{self as logical, EmptyRelation, TableScan};

use super::compile::{Compiler, ROWS_OF_LIST, Wanted};
use super::expression::batch;
use super::{Node, Operator, Outcome, Refusal, Run, with_type};
use crate::context::written_rows::{WrittenScan, written_rows};
use crate::scan::computed::Computed;
use crate::scan::described_rows::DescribedRows;

/// A longer list of `VALUES` is not worth compiling twice.
const VALUES_MAX: usize = 4096;
/// A filter of this many rows in memory takes about as long as reading one stored row.
const ROWS_PER_STORED_ROW: usize = 64;

#[derive(Debug)]
struct GivenRows {
    source: Source,
    columns: Vec<usize>,
    schema: SchemaRef,
}

#[derive(Debug)]
enum Source {
    Constant(RecordBatch),
    /// A relation of the running write, by its name.
    Written(String),
    /// An index into `Run::work_tables`.
    WorkTable(usize),
}

#[derive(Debug)]
struct Values {
    rows: Vec<Vec<Computed>>,
    schema: SchemaRef,
}

impl Compiler<'_> {
    pub(super) fn scan(&mut self, scan: &TableScan, wanted: Wanted) -> Outcome<Node> {
        let provider =
            source_as_provider(&scan.source).ok().filter(|_| scan.skip.is_none()).ok_or(Refusal::Operator)?;
        let source = if let Some(written) = provider.downcast_ref::<WrittenScan>() {
            Source::Written(written.name.clone())
        } else if let Some(catalog) = provider.downcast_ref::<DescribedRows>() {
            Source::Constant(catalog.rows()?)
        } else if let Some(table) = provider.downcast_ref::<CteWorkTable>() {
            let recursion = self.recursions.iter().rfind(|(name, _)| name == table.name());
            Source::WorkTable(recursion.ok_or(Refusal::Operator)?.1)
        } else {
            return self.read(scan, wanted);
        };

        let rows =
            GivenRows { source, columns: scanned_columns(scan), schema: Arc::clone(scan.projected_schema.inner()) };
        Ok(Node::new(rows, ROWS_OF_LIST))
    }

    pub(super) fn empty(&self, empty: &EmptyRelation) -> Outcome<Node> {
        let schema = Arc::clone(empty.schema.inner());
        let rows = match empty.produce_one_row {
            true => batch(&schema, Vec::new(), 1)?,
            false => RecordBatch::new_empty(Arc::clone(&schema)),
        };
        let columns = (0..rows.num_columns()).collect();
        Ok(Node::new(GivenRows { source: Source::Constant(rows), columns, schema }, 1))
    }

    pub(super) fn values(&self, values: &logical::Values) -> Outcome<Node> {
        if values.values.iter().map(Vec::len).sum::<usize>() > VALUES_MAX {
            return Err(Refusal::TooManyRows);
        }
        let rows =
            values.values.iter().map(|row| row.iter().map(|value| Computed::constant(value, self.state)).collect());
        let rows = rows.collect::<Option<Vec<_>>>().ok_or(Refusal::Expression)?;
        Ok(Node::new(Values { rows, schema: Arc::clone(values.schema.inner()) }, ROWS_OF_LIST))
    }
}

impl Operator for GivenRows {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let rows = match &self.source {
            Source::Constant(rows) => rows.clone(),
            Source::Written(name) => written_rows(run.reading.at, name, Some(&self.columns))?,
            Source::WorkTable(at) => run.work_tables[*at].clone().ok_or(Refusal::Operator)?,
        };
        run.spend(rows.num_rows() / ROWS_PER_STORED_ROW)?;
        with_columns(&rows, &self.columns, &self.schema)
    }
}

impl Operator for Values {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        run.spend(self.rows.len())?;
        let mut columns = Vec::new();
        for (at, field) in self.schema.fields().iter().enumerate() {
            let value = |row: &Vec<Computed>| {
                with_type(row[at].scalar(&run.values).ok_or(Refusal::Failure)?, field.data_type())
            };
            columns.push(ScalarValue::iter_to_array(self.rows.iter().map(value).collect::<Outcome<Vec<_>>>()?)?);
        }
        batch(&self.schema, columns, self.rows.len())
    }
}

pub(super) fn scanned_columns(scan: &TableScan) -> Vec<usize> {
    scan.projection.clone().unwrap_or_else(|| (0..scan.source.schema().fields().len()).collect())
}

/// These `columns` of `rows`, with the `schema` of the plan. Stored rows can have outdated metadata, such as the labels of
/// an enum.
pub(super) fn with_columns(rows: &RecordBatch, columns: &[usize], schema: &SchemaRef) -> Outcome<RecordBatch> {
    let columns = columns.iter().map(|at| rows.columns().get(*at).cloned()).collect::<Option<_>>();
    batch(schema, columns.ok_or(Refusal::Unreadable)?, rows.num_rows())
}
