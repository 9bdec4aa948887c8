//! `EMIT ON WINDOW CLOSE`: omits the groups to which a record that is not late could still belong.
//!
//! A filter is placed above each aggregate, and below each window function, that has an event time in its key. If there is
//! none, the result is filtered. All filters use the lowest watermark, so both sides of a join get a window at the same LSN.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, Result, ScalarValue};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::utils::{disjunction, split_conjunction};
use datafusion::logical_expr::{Expr, Filter, LogicalPlan, TableScan, cast, lit};
use daybook_function::{SESSION_END, external};
use daybook_text::sqlstate;

use super::TimeConditionKind::WindowClosed;
use super::{EMIT_MARK, TimeCondition, lower_bound};
use crate::typing::{has_node, original};
use crate::walk::plan::{rewrite, transform_plan};
use crate::{Names, SqlError};

/// Replaces each mark of the clause with its filters.
pub(crate) fn place_filters(plan: LogicalPlan, names: &dyn Names) -> Result<LogicalPlan> {
    let placed = transform_plan(plan, &mut |node| match node {
        LogicalPlan::Filter(filter) if is_mark(&filter.predicate) => {
            // The first pass only finds the tables.
            let (mut placer, query) = (Placer { names, tables: Vec::new() }, Arc::unwrap_or_clone(filter.input));
            placer.query(query.clone())?;
            placer.query(query).map(Transformed::yes)
        }
        other => Ok(Transformed::no(other)),
    });
    Ok(placed?.data)
}

/// Whether `node` is one of these filters. Below an aggregate, it would store every row of the open windows.
pub(crate) fn is_filter(node: &LogicalPlan) -> bool {
    let closes = |term| matches!(TimeCondition::of(term), Some((TimeCondition { kind: WindowClosed(_), .. }, _)));
    matches!(node, LogicalPlan::Filter(filter) if split_conjunction(&filter.predicate).into_iter().any(closes))
}

/// Replaces the filters of a query by comparisons with the watermarks at its position.
pub(crate) fn with_watermarks(plan: &LogicalPlan, names: &dyn Names) -> Result<LogicalPlan> {
    if !has_node(plan, is_filter) {
        return Ok(plan.clone());
    }

    rewrite(plan.clone(), &|expression, _| {
        let Some((TimeCondition { kind: WindowClosed(tables), offsets_us, .. }, times)) =
            TimeCondition::of(&expression)
        else {
            return Ok(Transformed::no(expression));
        };
        let watermarks =
            tables.iter().map(|scan| names.watermark_us(&*source_as_provider(&scan.source)?).map_err(external));
        let lowest = watermarks.collect::<Result<Vec<_>>>()?.into_iter().min().flatten();

        let closed = times.iter().zip(offsets_us).filter_map(|(time, offset_us)| {
            Some(cast(time.clone(), DataType::Int64).lt_eq(lit(lowest?.saturating_sub(*offset_us))))
        });
        Ok(Transformed::yes(disjunction(closed).unwrap_or_else(|| lit(false))))
    })
}

fn is_mark(predicate: &Expr) -> bool {
    matches!(predicate, Expr::IsNotNull(value) if matches!(&**value, Expr::Literal(ScalarValue::Utf8(Some(text)), _) if text == EMIT_MARK))
}

struct Placer<'a> {
    names: &'a dyn Names,
    tables: Vec<TableScan>,
}

/// A value that is at least the event time of its record plus an offset.
struct EventTime {
    tables: Vec<TableScan>,
    offset_us: i64,
}

impl Placer<'_> {
    fn query(&mut self, query: LogicalPlan) -> Result<LogicalPlan> {
        let mut placed = transform_plan(query, &mut |node| self.node(node))?;
        if !placed.transformed {
            placed = self.filter_by_columns(placed.data)?;
        }
        if placed.transformed {
            return Ok(placed.data);
        }

        let error = SqlError::new(
            sqlstate::INVALID_OBJECT_DEFINITION,
            "EMIT ON WINDOW CLOSE needs a window over a column with a watermark",
        );
        Err(external(
            error.with_hint("declare WATERMARK FOR the time column of an append-only table, and GROUP BY window_end"),
        ))
    }

    fn node(&mut self, node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        match node {
            LogicalPlan::Aggregate(_) => self.filter_by_columns(node),
            LogicalPlan::Window(mut window) => {
                let keys = match window.window_expr.first().cloned().map(Expr::unalias) {
                    Some(Expr::WindowFunction(call)) => call.params.partition_by,
                    _ => Vec::new(),
                };
                let input = self.filter(Arc::unwrap_or_clone(window.input), keys)?;
                window.input = Arc::new(input.data);
                Ok(Transformed::new_transformed(LogicalPlan::Window(window), input.transformed))
            }
            other => Ok(Transformed::no(other)),
        }
    }

    fn filter_by_columns(&mut self, input: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        let columns = input.schema().columns().into_iter().map(Expr::Column).collect();
        self.filter(input, columns)
    }

    fn filter(&mut self, input: LogicalPlan, keys: Vec<Expr>) -> Result<Transformed<LogicalPlan>> {
        let mut times = Vec::from_iter(keys.into_iter().filter_map(|key| Some((self.of_value(&key, &input)?, key))));
        if times.is_empty() {
            return Ok(Transformed::no(input));
        }

        // A row waits for the end of its window, and not only for its own time.
        if times.iter().any(|(time, _)| time.offset_us != 0) {
            times.retain(|(time, _)| time.offset_us != 0);
        }
        for scan in times.iter().flat_map(|(time, _)| &time.tables) {
            if !self.tables.iter().any(|known| Arc::ptr_eq(&known.source, &scan.source)) {
                self.tables.push(scan.clone());
            }
        }

        let ends = times.into_iter().map(|(time, key)| (key, 1_i64.saturating_sub(time.offset_us)));
        let predicate = TimeCondition::call(WindowClosed(self.tables.clone()), ends);
        Ok(Transformed::yes(LogicalPlan::Filter(Filter::try_new(predicate, Arc::new(input))?)))
    }

    fn of_value(&self, value: &Expr, input: &LogicalPlan) -> Option<EventTime> {
        let (column, offset_us) = match value {
            Expr::Alias(alias) => return self.of_value(&alias.expr, input),
            Expr::WindowFunction(call) if call.fun.name() == SESSION_END => {
                (input.schema().maybe_index_of_column(call.params.args.first()?.try_as_col()?)?, 1)
            }
            _ => lower_bound(value, input.schema())?,
        };

        let time = self.of_column(column, input)?;
        Some(EventTime { offset_us: time.offset_us.checked_add(offset_us)?, ..time })
    }

    fn of_column(&self, column: usize, node: &LogicalPlan) -> Option<EventTime> {
        match node {
            LogicalPlan::TableScan(scan) => {
                let source = original(&*scan.source).unwrap_or_else(|| Arc::clone(&scan.source));
                let name =
                    source.schema().field(self.names.event_time(&*source_as_provider(&source).ok()?)?).name().clone();
                let tables = vec![TableScan { source, ..scan.clone() }];
                (*node.schema().field(column).name() == name).then_some(EventTime { tables, offset_us: 0 })
            }
            LogicalPlan::Projection(projection) => self.of_value(projection.expr.get(column)?, &projection.input),
            LogicalPlan::Aggregate(aggregate) => self.of_value(aggregate.group_expr.get(column)?, &aggregate.input),
            LogicalPlan::SubqueryAlias(alias) => self.of_column(column, &alias.input),
            LogicalPlan::Unnest(unnest) => self.of_column(*unnest.dependency_indices.get(column)?, &unnest.input),
            LogicalPlan::Window(window) => match column.checked_sub(window.input.schema().fields().len()) {
                Some(call) => self.of_value(window.window_expr.get(call)?, &window.input),
                None => self.of_column(column, &window.input),
            },
            LogicalPlan::Union(union) => {
                let times =
                    union.inputs.iter().map(|input| self.of_column(column, input)).collect::<Option<Vec<_>>>()?;
                let offset_us = times.iter().map(|time| time.offset_us).min()?;
                Some(EventTime { tables: times.into_iter().flat_map(|time| time.tables).collect(), offset_us })
            }
            LogicalPlan::Filter(_) | LogicalPlan::Join(_) | LogicalPlan::Sort(_) | LogicalPlan::Distinct(_) => {
                let name = Expr::Column(Column::from(node.schema().qualified_field(column)));
                node.inputs().into_iter().find_map(|input| self.of_value(&name, input))
            }
            _ => None,
        }
    }
}
