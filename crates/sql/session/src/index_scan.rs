//! Chooses the key or the index that serves the conditions of a scan, or its `ORDER BY … LIMIT` (decision 178).
//!
//! The scan returns at least the rows that the query needs, and the plan filters and sorts them as before. An index
//! therefore never changes an answer.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::cast::as_boolean_array;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, DFSchemaRef};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::{BinaryExpr, Expr, FetchType, LogicalPlan, Operator, SkipType, SortExpr, TableScan};
use daybook_query::{SqlError, to_sql_error, transform_plan};
use daybook_types::Lsn;
use daybook_view::{FirstRows, KeyRange, SnapshotError, ViewHandle};

use crate::read_at::ReadAt;
use crate::relations::{TopicScan, ViewScan};

/// What a query needs of a scan whose rows it only filters, sorts and limits.
#[derive(Clone, Debug)]
pub(crate) struct OrderedLimit {
    /// The first column of ORDER BY, and all its keys.
    column: String,
    order: Vec<SortExpr>,
    count: usize,
    /// The condition, and the columns of the scan over which it is written.
    filter: Option<(Expr, DFSchemaRef)>,
}

/// Tells each scan of stored rows in `plan` if only its first rows are needed.
pub(crate) fn with_ordered_limits(plan: LogicalPlan) -> Result<LogicalPlan, SqlError> {
    let marked = transform_plan(plan, &mut |node| {
        let count = match &node {
            LogicalPlan::Sort(sort) => sort.fetch,
            LogicalPlan::Limit(limit) => match (limit.get_skip_type()?, limit.get_fetch_type()?) {
                (SkipType::Literal(skip), FetchType::Literal(Some(count))) => Some(skip.saturating_add(count)),
                _ => None,
            },
            _ => None,
        };
        let input = if let LogicalPlan::Limit(limit) = &node { &*limit.input } else { &node };
        let Some(limit) = count.and_then(|count| OrderedLimit::of(input, count)) else {
            return Ok(Transformed::no(node));
        };

        node.transform_up(|node| {
            let LogicalPlan::TableScan(scan) = node else { return Ok(Transformed::no(node)) };
            let source = limited(&scan, &limit).map_or_else(|| Arc::clone(&scan.source), provider_as_source);
            Ok(Transformed::yes(LogicalPlan::TableScan(TableScan { source, ..scan })))
        })
    });
    Ok(marked.map_err(to_sql_error)?.data)
}

/// At least the rows at `lsn` that a query with these `filters` and this `limit` needs. `None` if that needs a scan.
pub(crate) fn read_range(
    state: &dyn Session,
    (view, at): (&ViewHandle, &ReadAt),
    lsn: Lsn,
    (filters, limit): (&[Expr], Option<&OrderedLimit>),
) -> Result<Option<RecordBatch>, SnapshotError> {
    let schema = view.schema();
    let filter = limit.and_then(|limit| limit.filter.as_ref());
    let predicate = filter.map(|(filter, columns)| state.create_physical_expr(filter.clone(), columns).ok());
    let passing = |rows: &RecordBatch| {
        let Some(((_, columns), predicate)) = filter.zip(predicate.as_ref()) else { return Some(rows.num_rows()) };
        let numbers = columns.fields().iter().map(|field| schema.index_of(field.name()).ok());
        let rows = rows.project(&numbers.collect::<Option<Vec<_>>>()?).ok()?;
        let passes = predicate.as_ref()?.evaluate(&rows).ok()?.into_array(rows.num_rows()).ok()?;
        Some(as_boolean_array(&passes).ok()?.true_count())
    };

    let all_columns = view.lookup_columns();
    let ranges = all_columns.iter().map(|columns| {
        let fields = || columns.iter().map(|column| schema.field(*column));
        let equal = Vec::from_iter(fields().map_while(|field| bound(state, filters, field, &[Operator::Eq])));
        let next = fields().nth(equal.len()).filter(|field| is_ordered(field.data_type()));
        let first =
            limit.filter(|limit| next.is_some_and(|next| *next.name() == limit.column)).map(|limit| FirstRows {
                count: limit.count,
                is_descending: !limit.order[0].asc,
                has_nulls_first: limit.order[0].nulls_first,
                needs_ties: limit.order.len() > 1,
                passing: &passing,
            });
        let from = next.and_then(|next| bound(state, filters, next, &[Operator::Gt, Operator::GtEq]));
        let to = next.and_then(|next| bound(state, filters, next, &[Operator::Lt, Operator::LtEq]));
        KeyRange { columns, equal, from, to, first }
    });

    let limits = |range: &KeyRange<'_>| [range.from.is_some(), range.to.is_some(), range.first.is_some()];
    let rank = |range: &KeyRange<'_>| (range.equal.len(), limits(range).into_iter().filter(|has| *has).count());
    let Some(range) = ranges.rev().max_by_key(rank).filter(|range| rank(range) != (0, 0)) else { return Ok(None) };

    let rows = view.range(lsn, &range)?;
    if rows.is_some() {
        at.note_index(view, range.columns);
    }
    Ok(rows)
}

impl OrderedLimit {
    fn of(mut plan: &LogicalPlan, count: usize) -> Option<Self> {
        while let LogicalPlan::Projection(projection) = plan {
            plan = &projection.input;
        }
        let LogicalPlan::Sort(sort) = plan else { return None };
        let (mut plan, mut key) = (&*sort.input, &sort.expr.first()?.expr);

        let mut filter = None;
        loop {
            let at = plan.schema().index_of_column(plain_column(key, plan.schema())?).ok()?;
            match plan {
                LogicalPlan::Projection(projection) => (plan, key) = (&projection.input, &projection.expr[at]),
                _ => {
                    while let LogicalPlan::SubqueryAlias(alias) = plan {
                        plan = &alias.input;
                    }
                    if let LogicalPlan::Projection(projection) = plan {
                        (plan, key) = (&projection.input, &projection.expr[at]);
                        continue;
                    }
                    if let LogicalPlan::Filter(condition) = plan {
                        filter = Some((condition.predicate.clone(), Arc::clone(condition.input.schema())));
                        plan = &condition.input;
                    }

                    let is_repeatable = filter.as_ref().is_none_or(|(filter, _)| !filter.is_volatile());
                    let column = plan.schema().field(at).name().clone();
                    let is_scan = matches!(plan, LogicalPlan::TableScan(scan) if scan.fetch.is_none());
                    let has_subquery = |expr: &Expr| {
                        Ok(matches!(expr, Expr::ScalarSubquery(_) | Expr::Exists(_) | Expr::InSubquery(_)))
                    };
                    let is_simple =
                        filter.as_ref().is_none_or(|(filter, _)| !filter.exists(has_subquery).unwrap_or(true));
                    return (is_scan && is_repeatable && is_simple).then(|| Self {
                        column,
                        order: sort.expr.clone(),
                        count,
                        filter,
                    });
                }
            }
        }
    }
}

fn limited(scan: &TableScan, limit: &OrderedLimit) -> Option<Arc<dyn TableProvider>> {
    let (provider, limit) = (source_as_provider(&scan.source).ok()?, Some(limit.clone()));
    if let Some(view) = provider.downcast_ref::<ViewScan>() {
        return Some(Arc::new(ViewScan { limit, ..view.clone() }));
    }
    Some(Arc::new(TopicScan { limit, ..provider.downcast_ref::<TopicScan>()?.clone() }))
}

/// The value that one of `filters` compares the column with, by one of `operators`.
fn bound(state: &dyn Session, filters: &[Expr], field: &Field, operators: &[Operator]) -> Option<ArrayRef> {
    let is_column = |mut expr: &Expr| {
        if let Expr::Cast(cast) = expr
            && keeps_order(field.data_type(), cast.field.data_type())
        {
            expr = &cast.expr;
        }
        expr.try_as_col().is_some_and(|column| column.name == *field.name())
    };
    let compared = |filter: &Expr| match filter {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_column(left) && operators.contains(op) => {
            constant(state, right, field.data_type())
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_column(right) && operators.contains(&op.swap()?) => {
            constant(state, left, field.data_type())
        }
        Expr::Between(between) if !between.negated && is_column(&between.expr) => match operators[0] {
            Operator::Gt => constant(state, &between.low, field.data_type()),
            Operator::Lt => constant(state, &between.high, field.data_type()),
            _ => None,
        },
        _ => None,
    };
    is_ordered(field.data_type()).then(|| filters.iter().find_map(compared)).flatten()
}

/// The value of an expression without columns, if the type `kind` has exactly that value.
fn constant(state: &dyn Session, expr: &Expr, kind: &DataType) -> Option<ArrayRef> {
    if expr.any_column_refs() || expr.is_volatile() {
        return None;
    }

    let (schema, options) = (DFSchema::empty(), RecordBatchOptions::new().with_row_count(Some(1)));
    let row = RecordBatch::try_new_with_options(Arc::clone(schema.inner()), Vec::new(), &options).ok()?;
    let value = state.create_physical_expr(expr.clone(), &schema).ok()?.evaluate(&row).ok()?.into_array(1).ok()?;
    if value.is_null(0) || !keeps_order(kind, value.data_type()) {
        return None;
    }
    cast_with_options(&value, kind, &CastOptions { safe: false, ..CastOptions::default() }).ok()
}

/// The column whose order is that of `expr`.
fn plain_column<'e>(expr: &'e Expr, schema: &DFSchema) -> Option<&'e Column> {
    match expr {
        Expr::Alias(alias) => plain_column(&alias.expr, schema),
        Expr::Cast(cast) => {
            let column = cast.expr.try_as_col()?;
            let kind = schema.field(schema.index_of_column(column).ok()?).data_type();
            keeps_order(kind, cast.field.data_type()).then_some(column)
        }
        _ => expr.try_as_col(),
    }
}

/// Whether a cast keeps each value as it is.
fn keeps_order(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Timestamp(from, Some(_)), DataType::Timestamp(to, Some(_))) => from == to,
        _ if from.is_signed_integer() && to.is_signed_integer() => from.primitive_width() <= to.primitive_width(),
        _ => from == to || from.is_string() && to.is_string(),
    }
}

/// Whether the stored bytes of the type sort as SQL compares its values.
fn is_ordered(kind: &DataType) -> bool {
    use DataType::*;
    let is_time = matches!(kind, Date32 | Time64(_) | Timestamp(..));
    is_time || kind.is_integer() || kind.is_decimal() || kind.is_string() || matches!(kind, Boolean | Binary)
}
