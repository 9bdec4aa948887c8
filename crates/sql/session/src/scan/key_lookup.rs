//! Queries that read a few rows of a view or a table by their full key, or in a range of the key or of an index.
//!
//! A physical plan contains the read position and the parameters, so each execution needs its own. Building one takes much
//! longer than the lookup. A [`KeyLookup`] contains neither, and is kept with the plan of a prepared statement.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::ScalarValue;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use daybook_query::QueryContext;
use daybook_types::Lsn;
use daybook_view::{TableHandle, ViewHandle};

use crate::context::read_at::ReadAt;
use crate::scan::index_scan::{RangeScan, stored_rows};
use crate::scan::relations::TopicScan;
use crate::scan::row_steps::{Computed, RowSteps, scan_below};

/// For more rows, a physical plan takes a small part of the time.
const RANGE_ROWS_MAX: usize = 1024;

/// It does not check privileges.
#[derive(Clone, Debug)]
pub(crate) struct KeyLookup {
    pub view: ViewHandle,
    /// If `view` is the rows of a table: that table, and the session that can have written to it.
    table: Option<(TableHandle, Arc<ReadAt>)>,
    source: Source,
    /// The types of `$1`, `$2`, …
    parameters: Vec<DataType>,
    steps: RowSteps,
}

#[derive(Clone, Debug)]
enum Source {
    /// Each column of the key, with the value that it must equal.
    Key(Vec<(FieldRef, Computed)>),
    Range(Box<RangeScan>),
}

impl KeyLookup {
    /// Turns `plan` into a direct lookup. Returns `None` unless `plan` only filters, projects, sorts and limits rows
    /// that the key or an index of one relation finds. A plan with a constant that fails is left to the physical
    /// planner, which reports it.
    pub fn compile(plan: &LogicalPlan, parameters: &[FieldRef], context: &QueryContext) -> Option<Self> {
        let scan = scan_below(plan)?;
        let state = context.state();
        let (view, _) = stored_rows(scan)?;
        let provider = source_as_provider(&scan.source).ok()?;
        let table =
            provider.downcast_ref::<TopicScan>().and_then(|scan| Some((scan.stored.clone()?, Arc::clone(&scan.at))));

        let schema = view.schema();
        let with_value = |column: usize| {
            let field = &schema.fields()[column];
            Some((field, scan.filters.iter().find_map(|filter| required_value(filter, field))?))
        };
        let key = view.key().and_then(|key| key.into_iter().map(with_value).collect::<Option<Vec<_>>>());
        let is_applied = |condition: &Expr| {
            key.iter().flatten().any(|(field, value)| required_value(condition, field) == Some(*value))
        };
        let steps = RowSteps::compile(plan, state, &is_applied)?;

        let source = match &key {
            Some(key) => {
                let column =
                    |(field, value): &(&FieldRef, &Expr)| Some((Arc::clone(field), Computed::constant(value, state)?));
                Source::Key(key.iter().map(column).collect::<Option<_>>()?)
            }
            None if steps.is_volatile => return None,
            None => {
                Source::Range(Box::new(RangeScan::all(&view, &scan.filters, Some(&steps), state).into_iter().next()?))
            }
        };

        context.check_constants(plan).ok()?;
        let parameters = parameters.iter().map(|field| field.data_type().clone()).collect();
        Some(Self { view, table, source, parameters, steps })
    }

    /// The table that it reads, unless the session writes. Its transaction then needs more than the stored rows.
    pub fn table(&self) -> Option<&TableHandle> {
        let (table, at) = self.table.as_ref()?;
        let is_writing = at.writes.lock().is_some();
        (!is_writing && at.written.lock().is_none()).then_some(table)
    }

    /// The query's rows as of `at`. Returns `None` on any failure, which the physical plan then reports.
    pub fn rows(&self, at: Lsn, parameters: &[ScalarValue]) -> Option<RecordBatch> {
        // Only a scan reports the records that a table omits.
        if self.table.is_some()
            && self.table().map(TableHandle::counts).is_none_or(|(records, lost)| records.rejected + lost != 0)
        {
            return None;
        }

        let given = parameters.get(..self.parameters.len())?.iter().zip(&self.parameters);
        let typed = given.map(
            |(value, kind)| if value.data_type() == *kind { Some(value.clone()) } else { value.cast_to(kind).ok() },
        );
        let parameters = typed.collect::<Option<Vec<_>>>()?;

        let rows = match &self.source {
            Source::Key(key) => self.rows_of_key(at, key, &parameters)?,
            Source::Range(range) => {
                range.read((&self.view, at), Some(&self.steps), &parameters, RANGE_ROWS_MAX).ok()??
            }
        };
        self.steps.apply(rows, &parameters)
    }

    /// Records which key or index the lookup reads a range of, so that EXPLAIN can show it.
    pub fn note_range(&self, at: &ReadAt) {
        if let Source::Range(range) = &self.source {
            at.note_index(&self.view, Some(&range.key));
        }
    }

    fn rows_of_key(&self, at: Lsn, key: &[(FieldRef, Computed)], parameters: &[ScalarValue]) -> Option<RecordBatch> {
        let key = key.iter().map(|(column, value)| key_value(column, value, parameters)).collect::<Option<Vec<_>>>()?;
        let mut found = self.view.lookup(at, &key).ok()??;
        // A view can have a group for NULL, but nothing equals NULL.
        if key.iter().any(ScalarValue::is_null) {
            found.clear();
        }
        if found.len() == 1 { found.pop() } else { concat_batches(&self.view.schema(), &found).ok() }
    }
}

fn key_value(column: &Field, value: &Computed, parameters: &[ScalarValue]) -> Option<ScalarValue> {
    let value = match value {
        Computed::Parameter(at) => parameters.get(*at)?.clone(),
        other => ScalarValue::try_from_array(&other.value(parameters)?, 0).ok()?,
    };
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
        (side.try_as_col()?.name == *column.name() && !value.any_column_refs() && !value.is_volatile()).then_some(value)
    })
}

fn is_widening(from: &DataType, to: &DataType) -> bool {
    from.is_signed_integer() && to.is_signed_integer() && from.primitive_width() <= to.primitive_width()
}
