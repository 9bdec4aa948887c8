//! Rewrites a correlated subquery into one relation that has its result for all outer rows at once.
//!
//! The subquery refers to some columns of the enclosing query. [`Outer`] is a relation with the values of these
//! columns, usually without duplicates. [`Outer::with`] joins it to the inputs of the subquery, and carries its columns
//! up through each node, as in Neumann and Kemper, "Unnesting Arbitrary Queries" (2015):
//!
//! - A part that does not refer to the outer row is cross joined with the outer values.
//! - In a filter or a projection, each outer reference becomes an ordinary column.
//! - An aggregate also groups by the outer values, and a window also partitions by them.
//! - A limit becomes a condition on `row_number()` for each outer value.
//!
//! For example, `SELECT count(*) FROM orders WHERE customer = c.id` becomes:
//!
//! ```sql
//! SELECT k.id, count(*) FROM (SELECT DISTINCT id FROM customers) k, orders WHERE customer = k.id GROUP BY k.id
//! ```
//!
//! That has no row for a customer without orders, whereas the subquery returns 0. So an aggregate without `GROUP BY` is
//! joined with the outer values once more, and a missing count becomes 0.
//!
//! Outer values are compared with `IS NOT DISTINCT FROM`, because the subquery also has a result for NULL.

use std::sync::Arc;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, JoinType, NullEquality, Result, ScalarValue, TableReference, not_impl_err};
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprFunctionExt, Join, Limit, LogicalPlan, LogicalPlanBuilder, Operator, SortExpr,
    Union, Unnest, binary_expr, ident, lit,
};
use daybook_function::{exact_key, single_outer_row, value_of_exact_key};

use super::free_columns::free_columns;
use super::{has_random_values, size};
use crate::row_range::RowRange;
use crate::shared_rows::check_repeatable;
use crate::walk::plan::transform_expr;

const KEY_PREFIX: &str = "daybook_key";

/// The rows that a subquery is computed for.
#[derive(Clone)]
pub(super) struct Outer {
    /// Distinguishes these rows from those of other subqueries.
    number: usize,
    /// The name of the relation. Its columns are named by [`key`].
    name: String,
    /// The same columns, as the subquery refers to them.
    columns: Vec<Column>,
    /// The fields of `columns` in the outer query. If equal outer rows are merged, `rows` has the [`exact_key`] of each
    /// value, a form in which grouping does not turn a float's -0 into 0.
    fields: Vec<FieldRef>,
    rows: LogicalPlan,
}

/// Whether outer rows with equal values become one. They must, unless the subquery processes each row independently.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rows {
    Each,
    Distinct,
    /// Duplicates are an error, because they would share random values.
    Unique,
}

impl Rows {
    /// Chooses how to treat equal outer rows of a subquery that is computed once for each combination of outer values.
    /// They can share a result only if the subquery has no random values.
    pub fn of(subquery: &LogicalPlan) -> Self {
        if has_random_values(subquery) { Self::Unique } else { Self::Distinct }
    }
}

impl Outer {
    /// Builds the relation with the values that `columns` have in `input`. Unless `rows` is `Each`, the plan reads
    /// `input` a second time, so `check_repeatable` refuses one with random values. `size::check` refuses a plan that
    /// is too large to copy.
    pub fn new(input: &LogicalPlan, columns: Vec<Column>, number: usize, rows: Rows) -> Result<Self> {
        size::check(input)?;
        let name = format!("daybook_outer{number}");
        let fields = columns.iter().map(|column| Ok(Arc::clone(input.schema().qualified_field_from_column(column)?.1)));
        let fields = fields.collect::<Result<Vec<_>>>()?;
        let named = columns.iter().zip(&fields).enumerate().map(|(at, (column, field))| {
            let value = Expr::Column(column.clone());
            if rows == Rows::Each { value } else { exact_key(value, field.data_type()) }.alias(key(number, at))
        });
        let values = LogicalPlanBuilder::from(input.clone()).project(named)?;
        let values = match rows {
            Rows::Each => values,
            Rows::Distinct => check_repeatable(input).and_then(|()| values.distinct())?,
            Rows::Unique => {
                check_repeatable(input)?;
                let keys: Vec<_> = (0..columns.len()).map(|at| ident(key(number, at))).collect();
                let counted = values.aggregate(keys.clone(), [count(lit(1)).alias("rows")])?;
                counted.filter(single_outer_row().call(vec![ident("rows")]))?.project(keys)?
            }
        };
        Ok(Self { rows: values.alias(name.as_str())?.build()?, number, name, columns, fields })
    }

    /// The outer columns, as named in the result of [`Outer::with`].
    pub fn own(&self) -> impl Iterator<Item = Expr> + '_ {
        (0..self.columns.len()).map(|at| column(&self.name, self.number, at))
    }

    pub fn rows(&self) -> &LogicalPlan {
        &self.rows
    }

    /// A correlated condition that selects the current outer row.
    pub fn is_current(&self) -> Expr {
        let same = self.own().zip(self.columns.iter().zip(&self.fields)).map(|(own, (column, field))| {
            let outer = Expr::OuterReferenceColumn(Arc::clone(field), column.clone());
            binary_expr(own, Operator::IsNotDistinctFrom, exact_key(outer, field.data_type()))
        });
        conjunction(same).unwrap_or(lit(true))
    }

    /// The conditions that join the rows of the outer query to the results in `relation`.
    pub fn matches<'s>(&'s self, relation: &'s str) -> impl Iterator<Item = Expr> + 's {
        self.columns.iter().zip(&self.fields).enumerate().map(|(at, (own, field))| {
            let own = exact_key(Expr::Column(own.clone()), field.data_type());
            binary_expr(own, Operator::IsNotDistinctFrom, column(relation, self.number, at))
        })
    }

    /// Equality conditions between the outer columns and their copies in `other`.
    fn same_as<'s>(&'s self, other: &'s str) -> impl Iterator<Item = Expr> + 's {
        let others = (0..self.columns.len()).map(|at| column(other, self.number, at));
        self.own().zip(others).map(|(own, other)| binary_expr(own, Operator::IsNotDistinctFrom, other))
    }

    /// Whether `plan` refers to one of these outer columns.
    pub fn is_meant_by(&self, plan: &LogicalPlan) -> bool {
        self.count_references(plan, &[]) > 0
    }

    /// How often `plan` refers to these outer columns. `before` has the relations that precede `plan` in its `FROM`
    /// clause. A reference to a column of those belongs to them, and is not counted.
    fn count_references(&self, plan: &LogicalPlan, before: &[&DFSchema]) -> usize {
        free_columns(plan, before).iter().filter(|column| self.columns.contains(column)).count()
    }

    /// The value in these rows that `expr` refers to, if it is an outer reference. `read` makes a reference to a column.
    pub fn copy_of(&self, expr: &Expr, read: fn(FieldRef, Column) -> Expr) -> Option<Expr> {
        let Expr::OuterReferenceColumn(field, column) = expr else { return None };
        let at = self.columns.iter().position(|known| known == column)?;
        let copy = Column::new(Some(self.name.as_str()), key(self.number, at));
        let stored = self.rows.schema().field(at);
        let kind = self.fields[at].data_type();
        Some(if stored.data_type() == kind {
            read(Arc::clone(field), copy)
        } else {
            value_of_exact_key(read(Arc::clone(stored), copy), kind)
        })
    }

    /// Replaces outer references in `expr` with ordinary columns.
    pub fn inside(&self, expr: &Expr) -> Result<Expr> {
        let moved = transform_expr(expr.clone(), &mut |part| {
            Ok(self.copy_of(&part, |_, copy| Expr::Column(copy)).map_or(Transformed::no(part), Transformed::yes))
        })?;
        Ok(moved.data)
    }

    fn all_inside(&self, exprs: &[Expr]) -> Result<Vec<Expr>> {
        exprs.iter().map(|expr| self.inside(expr)).collect()
    }

    /// The result of `plan` for each outer row: the outer columns, then the plan's columns.
    pub fn with(&self, plan: &LogicalPlan) -> Result<LogicalPlan> {
        let joined = self.with_node(plan)?;
        size::check(&joined).map(|()| joined)
    }

    fn with_node(&self, plan: &LogicalPlan) -> Result<LogicalPlan> {
        if !self.is_meant_by(plan) {
            return match plan {
                LogicalPlan::EmptyRelation(nothing) if nothing.produce_one_row => Ok(self.rows.clone()),
                _ => LogicalPlanBuilder::from(self.rows.clone()).cross_join(plan.clone())?.build(),
            };
        }
        match plan {
            LogicalPlan::Projection(projection) => {
                let input = LogicalPlanBuilder::from(self.with(&projection.input)?);
                let columns = self.all_inside(&projection.expr)?;
                input.project(self.own().chain(named(columns, &projection.schema)))?.build()
            }
            LogicalPlan::Filter(filter) => {
                LogicalPlanBuilder::from(self.with(&filter.input)?).filter(self.inside(&filter.predicate)?)?.build()
            }
            LogicalPlan::SubqueryAlias(alias) => self.renamed(self.with(&alias.input)?, &alias.schema),
            LogicalPlan::Subquery(subquery) => self.with(&subquery.subquery),
            LogicalPlan::Unnest(unnest) => {
                let input = Arc::new(self.with(&unnest.input)?);
                Ok(LogicalPlan::Unnest(Unnest::try_new(input, unnest.exec_columns.clone(), unnest.options.clone())?))
            }
            LogicalPlan::Distinct(Distinct::All(input)) => {
                LogicalPlanBuilder::from(self.with(input)?).distinct()?.build()
            }
            LogicalPlan::Distinct(Distinct::On(own)) => {
                let order = own.sort_expr.as_deref().unwrap_or_default();
                let rows = LogicalPlanBuilder::from(self.first(
                    &own.input,
                    &own.on_expr,
                    order,
                    RowRange::constant(0, Some(1)),
                )?);
                rows.project(self.own().chain(named(self.all_inside(&own.select_expr)?, &own.schema)))?.build()
            }
            LogicalPlan::Sort(sort) => match sort.fetch {
                None => self.with(&sort.input),
                Some(fetch) => self.first(&sort.input, &[], &sort.expr, RowRange::constant(0, Some(fetch))),
            },
            LogicalPlan::Limit(limit) => self.limit(limit, &limit.input),
            LogicalPlan::Aggregate(aggregate) => self.aggregate(aggregate),
            LogicalPlan::Join(join) => self.join(join),
            LogicalPlan::Window(window) => {
                let names = window.schema.columns().split_off(window.input.schema().fields().len());
                let calls = self.all_inside(&window.window_expr)?.into_iter().zip(names).map(|(call, name)| {
                    let mut call = call.unalias();
                    if let Expr::WindowFunction(call) = &mut call {
                        call.params.partition_by.extend(self.own());
                    }
                    call.alias(name.name)
                });
                LogicalPlanBuilder::from(self.with(&window.input)?).window(calls)?.build()
            }
            LogicalPlan::Union(union) => {
                let inputs = union
                    .inputs
                    .iter()
                    .map(|input| self.renamed(self.with(input)?, &union.schema).map(Arc::new))
                    .collect::<Result<_>>()?;
                self.union(inputs, &union.schema)
            }
            LogicalPlan::Values(values) => {
                let rows = values.values.iter().map(|row| {
                    let row = self.own().chain(named(self.all_inside(row)?, &values.schema));
                    LogicalPlanBuilder::from(self.rows.clone()).project(row)?.build().map(Arc::new)
                });
                self.union(rows.collect::<Result<_>>()?, &values.schema)
            }
            other => not_impl_err!("a correlated subquery cannot contain {}", other.display()),
        }
    }

    /// Renames columns by position: first the outer columns, then those of `schema`. Further columns are dropped.
    pub fn renamed(&self, plan: LogicalPlan, schema: &DFSchema) -> Result<LogicalPlan> {
        let mut columns: Vec<Expr> = plan.schema().columns().into_iter().map(Expr::Column).collect();
        let of_plan = columns.split_off(self.columns.len());
        let own = columns
            .into_iter()
            .enumerate()
            .map(|(at, own)| as_named(own, Some(self.name.as_str().into()), &key(self.number, at)));
        LogicalPlanBuilder::from(plan).project(own.chain(named(of_plan, schema)))?.build()
    }

    fn union(&self, inputs: Vec<Arc<LogicalPlan>>, schema: &DFSchema) -> Result<LogicalPlan> {
        match &inputs[..] {
            [only] => Ok(LogicalPlan::clone(only)),
            _ => self.renamed(LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?), schema),
        }
    }

    fn aggregate(&self, aggregate: &Aggregate) -> Result<LogicalPlan> {
        if let [Expr::GroupingSet(_)] = &aggregate.group_expr[..] {
            return not_impl_err!("a correlated subquery cannot contain GROUPING SETS, CUBE or ROLLUP");
        }
        let input = LogicalPlanBuilder::from(self.with(&aggregate.input)?);
        let groups = self.all_inside(&aggregate.group_expr)?;
        let values = self.all_inside(&aggregate.aggr_expr)?;
        let mut columns = named(groups.into_iter().chain(values).collect(), &aggregate.schema);
        let groups: Vec<Expr> = columns.by_ref().take(aggregate.group_expr.len()).collect();
        let found = input.aggregate(self.own().chain(groups), columns)?.build()?;
        if !aggregate.group_expr.is_empty() || self.columns.is_empty() {
            return Ok(found);
        }
        // Without GROUP BY, an outer row gets a result even if it has no rows to aggregate.
        let side = format!("{}_found", self.name);
        let keys = self.own().enumerate().map(|(at, own)| own.alias(key(self.number, at)));
        let fields = aggregate.schema.columns();
        let values = fields.iter().enumerate().map(|(at, field)| Expr::Column(field.clone()).alias(format!("v{at}")));
        let found = LogicalPlanBuilder::from(found).project(keys.chain(values))?.alias(side.as_str())?.build()?;
        let all = LogicalPlanBuilder::from(self.rows.clone()).join_on(found, JoinType::Left, self.same_as(&side))?;
        let values =
            aggregate.aggr_expr.iter().zip(aggregate.schema.fields()).enumerate().map(|(at, (value, field))| {
                let found = Expr::Column(Column::new(Some(side.as_str()), format!("v{at}")));
                // For empty input, all aggregates except count are null.
                let name = value.to_string();
                match ScalarValue::new_zero(field.data_type()) {
                    Ok(zero) if name.starts_with("count(") || name.starts_with("regr_count(") => {
                        datafusion::functions::expr_fn::coalesce(vec![found, lit(zero)])
                    }
                    _ => found,
                }
            });
        let values = named(values.collect(), &aggregate.schema);
        all.project(self.own().chain(values))?.build()
    }

    fn limit(&self, limit: &Limit, input: &LogicalPlan) -> Result<LogicalPlan> {
        // The sort may refer to columns that the projection above it omits.
        match input {
            LogicalPlan::Projection(projection) => {
                let rows = LogicalPlanBuilder::from(self.limit(limit, &projection.input)?);
                let columns = self.all_inside(&projection.expr)?;
                return rows.project(self.own().chain(named(columns, &projection.schema)))?.build();
            }
            LogicalPlan::SubqueryAlias(alias) => return self.renamed(self.limit(limit, &alias.input)?, &alias.schema),
            _ => {}
        }
        let range = RowRange::of(limit)?;
        match input {
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => self.first(&sort.input, &[], &sort.expr, range),
            _ => self.first(input, &[], &[], range),
        }
    }

    /// The first rows of `input` in that order, for each outer row and each value of `keys`.
    fn first(&self, input: &LogicalPlan, keys: &[Expr], order: &[SortExpr], range: RowRange) -> Result<LogicalPlan> {
        let order = order.iter().map(|by| Ok(by.with_expr(self.inside(&by.expr)?))).collect::<Result<Vec<_>>>()?;
        let number = row_number().partition_by(self.own().chain(self.all_inside(keys)?).collect());
        let number = if order.is_empty() { number.build()? } else { number.order_by(order).build()? };
        let numbered = LogicalPlanBuilder::from(self.with(input)?).window([number])?.build()?;
        let Some(number) = numbered.schema().columns().pop().map(Expr::Column) else { return Ok(numbered) };
        let mut rows = LogicalPlanBuilder::from(numbered);
        if let Some(last) = range.last {
            rows = rows.filter(number.clone().lt_eq(last))?;
        }
        if let Some(skipped) = range.skipped {
            rows = rows.filter(number.gt(skipped))?;
        }
        self.renamed(rows.build()?, input.schema())
    }

    /// [`Self::with`] for a join. The outer values are joined to as few sides as possible. A right join is first turned
    /// into a left one, so that the side whose rows are all kept has them.
    fn join(&self, join: &Join) -> Result<LogicalPlan> {
        let columns = || self.own().chain(join.schema.columns().into_iter().map(Expr::Column));
        if join.join_type == JoinType::Right {
            let swapped = LogicalPlanBuilder::from((*join.right).clone());
            let swapped = swapped.join_on((*join.left).clone(), JoinType::Left, conditions(join))?.build()?;
            return LogicalPlanBuilder::from(self.with(&swapped)?).project(columns())?.build();
        }
        if !matches!(join.join_type, JoinType::Inner | JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti) {
            return not_impl_err!("a correlated subquery cannot contain a {} JOIN", join.join_type);
        }
        let condition = self.all_inside(&conditions(join))?;
        let join_with = |left: LogicalPlan, right, condition| {
            LogicalPlanBuilder::from(left).join_on(right, join.join_type, condition)
        };
        let of_right = self.count_references(&join.right, &[join.left.schema()]);
        if of_right == 0 {
            return join_with(self.with(&join.left)?, (*join.right).clone(), condition)?.build();
        }
        // The counts differ if a name in the right side fits both the left side and the outer query. The rewrite would
        // replace both kinds of references.
        if of_right < self.count_references(&join.right, &[]) {
            return not_impl_err!(
                "a LATERAL relation refers to a table with the same name as one in an outer query; give one of them another alias"
            );
        }
        if join.join_type == JoinType::Inner && !self.is_meant_by(&join.left) {
            return join_with(self.with(&join.right)?, (*join.left).clone(), condition)?.project(columns())?.build();
        }
        // Both sides are computed for each outer value, so their rows match only if they belong to the same one.
        let right = Self { name: format!("{}_right", self.name), ..self.clone() };
        let of_right = right.renamed(self.with(&join.right)?, join.right.schema())?;
        let same = self.same_as(&right.name).chain(condition).collect::<Vec<_>>();
        join_with(self.with(&join.left)?, of_right, same)?.project(columns())?.build()
    }
}

/// All conditions of a join.
pub(super) fn conditions(join: &Join) -> Vec<Expr> {
    let equality = match join.null_equality {
        NullEquality::NullEqualsNothing => Operator::Eq,
        NullEquality::NullEqualsNull => Operator::IsNotDistinctFrom,
    };
    let equal = join.on.iter().map(|(left, right)| binary_expr(left.clone(), equality, right.clone()));
    equal.chain(join.filter.clone()).collect()
}

/// The name of an outer column, unique across relations so that it never conflicts.
pub(super) fn key(number: usize, at: usize) -> String {
    format!("{KEY_PREFIX}{number}_{at}")
}

pub(super) fn is_key(expr: &Expr) -> bool {
    matches!(expr, Expr::Column(column) if column.name.starts_with(KEY_PREFIX))
}

fn column(relation: &str, number: usize, at: usize) -> Expr {
    Expr::Column(Column::new(Some(relation), key(number, at)))
}

/// Aliases the expressions with the schema's column names.
fn named<'s>(exprs: Vec<Expr>, schema: &'s DFSchema) -> impl Iterator<Item = Expr> + 's {
    exprs
        .into_iter()
        .zip(schema.iter())
        .map(|(expr, (relation, field))| as_named(expr, relation.cloned(), field.name()))
}

fn as_named(expr: Expr, relation: Option<TableReference>, name: &str) -> Expr {
    let (its_relation, its_name) = expr.qualified_name();
    if its_relation == relation && its_name == name { expr } else { expr.alias_qualified(relation, name) }
}
