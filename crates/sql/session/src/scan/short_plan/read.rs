//! Reads the rows of one table or materialized view in a *short plan*, which runs a query of a few rows without a
//! physical plan of DataFusion.
//!
//! `WHERE id = $1` gives a value for the whole primary key, so it becomes the lookup of one `key`. With an index on
//! `(customer, time)`, `WHERE customer = $1 ORDER BY time LIMIT 10` becomes a `range` of that index. The values can
//! also be constants, or come from the other side of a join.
//!
//! `Compiler` (`short_plan.rs`) calls `read` for each scan. If no key or index fits, the query has no short plan. Each
//! execution (`Run`) calls `Read::rows` with its LSN and the values of the parameters. If that finds too many rows, it
//! returns `None`, and the query runs with a physical plan instead.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::ScalarValue;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, TableScan};
use daybook_table::Relation;
use daybook_table::write::WritableTable;
use daybook_view::{TableHandle, ViewHandle};

use super::{Compiler, Node, ROWS_MAX, Run, Source};
use crate::context::engine_context::EngineContext;
use crate::context::read_at::ReadAt;
use crate::scan::computed::{Computed, parameter_index};
use crate::scan::index_scan::{RangeScan, stored_rows};
use crate::scan::relations::TopicScan;
use crate::scan::row_steps::RowSteps;
use crate::scan::table_lookup::TableLookup;

/// The guessed numbers of rows, which decide the order of joins.
const ROWS_OF_LIST: u64 = 4;
const ROWS_OF_PAGE: u64 = 20;
const ROWS_OF_RANGE: u64 = 100;

/// How the rows of one relation are found: by `key`, by `range`, or by either.
#[derive(Debug)]
pub(super) struct Read {
    /// Reads the rows that the materialized view or the table keeps on disk.
    pub view: ViewHandle,
    /// Set if `view` is the rows of a table.
    table: Option<ReadTable>,
    /// Each column of the key, with the value that it must equal.
    key: Option<Vec<(FieldRef, Computed)>>,
    /// If a join gives the values of `key`, this reads the rows when they are several.
    pub range: Option<RangeScan>,
}

#[derive(Debug)]
struct ReadTable {
    stored: TableHandle,
    topic: String,
    /// Set if SQL can write to it by its key.
    writable: Option<Arc<WritableTable>>,
}

impl Compiler<'_> {
    /// Chooses how to read `scan`. `plan` is that scan with its *steps*: the filters, projections, sorts and limits
    /// above it. `terms` are further conditions that hold for each needed row, such as the equality with the key of a
    /// join.
    pub(super) fn read(&self, plan: &LogicalPlan, scan: &TableScan, terms: Vec<Expr>) -> Option<Node> {
        let (view, _) = stored_rows(scan).filter(|_| scan.fetch.is_none() && scan.skip.is_none())?;
        let provider = source_as_provider(&scan.source).ok()?;
        let table = match provider.downcast_ref::<TopicScan>() {
            Some(scan) => Some(ReadTable::of(scan)?),
            None => None,
        };

        let mut filters = scan.filters.clone();
        filters.extend(terms.into_iter().filter(|term| !scan.filters.contains(term)));
        let schema = view.schema();
        let with_value = |column: usize| {
            let field = &schema.fields()[column];
            Some((field, filters.iter().find_map(|filter| required_value(filter, field))?))
        };
        let key = view.key().and_then(|key| key.into_iter().map(with_value).collect::<Option<Vec<_>>>());

        // A range can have more rows than the conditions allow, but the lookup of one key is exact.
        let one_key = key.as_ref().filter(|key| !key.iter().any(|(_, value)| self.is_from_join(value)));
        // So the conditions that give that one key need not be tested again, and the steps omit them.
        let is_applied = |condition: &Expr| {
            one_key.into_iter().flatten().any(|(field, value)| required_value(condition, field) == Some(*value))
        };
        let steps = RowSteps::compile(plan, self.state, &is_applied)?;
        let range = match one_key {
            Some(_) => None,
            None => Some(RangeScan::all(&view, &filters, Some(&steps), self.state).into_iter().next()?),
        };

        // The guess is one row for the primary key, a few if all columns of an index are given, and more otherwise.
        let cost = match range.as_ref().filter(|_| key.is_none()) {
            None => 1,
            Some(range) if range.equal_parts() == range.key.parts.len() => ROWS_OF_LIST,
            Some(_) if steps.order.is_some() => ROWS_OF_PAGE,
            Some(_) => ROWS_OF_RANGE,
        };
        let column =
            |(field, value): (&FieldRef, &Expr)| Some((Arc::clone(field), Computed::constant(value, self.state)?));
        let key = match key {
            Some(key) => Some(key.into_iter().map(column).collect::<Option<_>>()?),
            None => None,
        };
        Some(Node { source: Source::Read(Arc::new(Read { view, table, key, range })), steps, cost })
    }

    /// Whether `value` is a key that a join passes on, and so can be a list. Such keys follow the other parameters.
    fn is_from_join(&self, value: &Expr) -> bool {
        matches!(value, Expr::Placeholder(own) if parameter_index(&own.id) >= Some(self.first_join_value))
    }
}

impl ReadTable {
    fn of(scan: &TopicScan) -> Option<Self> {
        let Relation::Table { definition, .. } = &*scan.relation else { return None };
        let writable = scan.lookup.as_ref().map(|lookup| Arc::clone(&lookup.table));
        Some(Self { stored: scan.stored.clone()?, topic: definition.topic.clone(), writable })
    }
}

impl Read {
    pub fn table(&self) -> Option<&TableHandle> {
        self.table.as_ref().map(|table| &table.stored)
    }

    /// Whether the open transaction has changed the rows.
    pub fn is_written(&self, at: &ReadAt) -> bool {
        let Some(table) = &self.table else { return false };
        at.writes.lock().as_ref().is_some_and(|writes| writes.uncommitted(&table.topic).is_some())
    }

    /// At least the stored rows that `steps` need.
    pub fn rows(&self, run: &Run, steps: &RowSteps) -> Option<RecordBatch> {
        // If the table has rejected records, or keys in several partitions, the client must get a notice. Only the scan
        // of a physical plan sends that.
        if self.table().map(TableHandle::counts).is_some_and(|(records, lost)| records.rejected + lost != 0) {
            return None;
        }

        let Some(key) = self.key_values(&run.values) else {
            return self.range.as_ref()?.read((&self.view, run.lsn), Some(steps), &run.values, ROWS_MAX).ok()?;
        };
        let mut found = self.view.lookup(run.lsn, &key).ok()??;
        // A view can have a group for NULL, but nothing equals NULL.
        if key.iter().any(ScalarValue::is_null) {
            found.clear();
        }
        if found.len() == 1 { found.pop() } else { concat_batches(&self.view.schema(), &found).ok() }
    }

    /// The row of one key of a table that SQL can write, with the changes of the transaction.
    pub async fn rows_with_writes(
        &self,
        shared: &Arc<EngineContext>,
        at: &Arc<ReadAt>,
        values: &[ScalarValue],
    ) -> Option<RecordBatch> {
        let table = self.table.as_ref().filter(|_| self.range.is_none() && !at.rules().is_as_of)?;
        let writable = table.writable.as_ref()?;
        let key = self.key_values(values).filter(|key| !key.iter().any(ScalarValue::is_null))?;

        let columns = self.view.key()?;
        let of_column = |column: &usize| key[columns.iter().position(|own| own == column)?].to_array().ok();
        let key = writable.definition.primary_key.iter().map(of_column).collect::<Option<Vec<_>>>()?;
        TableLookup::new(Arc::clone(writable), Some(table.stored.clone()), shared, at).rows(&key).await
    }

    /// `None` unless each column of the key has one value.
    fn key_values(&self, values: &[ScalarValue]) -> Option<Vec<ScalarValue>> {
        self.key.as_ref()?.iter().map(|(column, value)| key_value(column, value.scalar(values)?)).collect()
    }
}

fn key_value(column: &Field, value: ScalarValue) -> Option<ScalarValue> {
    match (value.data_type(), column.data_type()) {
        (from, to) if from == *to => Some(value),
        // A number that is out of range matches no row.
        (from, to) if is_widening(to, &from) => value.cast_to(to).or_else(|_| ScalarValue::try_new_null(to)).ok(),
        _ => None,
    }
}

/// The expression without columns that `condition` requires `column` to equal.
fn required_value<'e>(condition: &'e Expr, column: &Field) -> Option<&'e Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition else { return None };
    [(&**left, &**right), (&**right, &**left)].into_iter().find_map(|(side, value)| {
        let side = match side {
            Expr::Cast(cast) if is_widening(column.data_type(), cast.field.data_type()) => &*cast.expr,
            side => side,
        };
        (side.try_as_col()?.name == *column.name() && !value.any_column_refs()).then_some(value)
    })
}

fn is_widening(from: &DataType, to: &DataType) -> bool {
    from.is_signed_integer() && to.is_signed_integer() && from.primitive_width() <= to.primitive_width()
}
