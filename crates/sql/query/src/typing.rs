//! Gives the expressions of a plan PostgreSQL's types and operators.
//!
//! DataFusion's rules differ from PostgreSQL's, and Arrow lacks several types. For example, PostgreSQL gives each
//! `numeric` value its own number of decimal places, while an Arrow decimal has one *scale* for the whole column. And
//! `uuid`, `jsonb` and `char(n)` are all Arrow strings. They differ only in an *annotation*, an entry in the metadata
//! of the field, which DataFusion often loses.
//!
//! So DataFusion's planner is used only to resolve names, with approximate types. This pass then rebuilds its plan from
//! the scans upwards. For each expression, after its operands, it does the following:
//!
//! 1. It refuses operands that PostgreSQL rejects (`refusals.rs`).
//! 2. It chooses the operator or function for the real types, and converts the operands. A number stays an Arrow
//!    decimal while its scale is known from the plan. Otherwise it becomes our `numeric`, which is encoded as bytes.
//! 3. It annotates the result.
//! 4. Where values are compared, sorted or grouped, it replaces them by a *key* whose bytes compare as PostgreSQL
//!    compares the values. For example, the `numeric` values 1.0 and 1.00 have different bytes, but the same key.
//!
//! With `price numeric(10, 2)`, `price * 2` remains a decimal with two places. `price / 3` becomes a `numeric`, because
//! the scale of a quotient depends on the values. Queries and materialized views use the same pass, so they give the
//! same digits.
//!
//! Invariant: every column keeps its name, so the nodes above still find it.

mod aggregates;
mod alternatives;
mod between_in_case;
mod calls;
mod captured_types;
mod collation;
mod compared_text;
mod constants;
mod expressions;
mod grouping;
mod json;
mod keys;
mod lists;
mod numbers;
mod padded_char;
mod parameters;
mod projection;
mod refusals;
mod repeated;
mod sampling;
mod set_operations;
mod stand_in;
mod times;
mod uuids;
mod varchar;

use std::cell::Cell;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchemaRef, JoinConstraint, JoinType, NullEquality, Result};
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Distinct, Expr, Join, LogicalPlan, LogicalPlanBuilder, Subquery, TableScan, TableSource, Union,
};

use crate::Names;
use crate::correlated_subqueries::is_correlated;
use crate::subquery_order::Destination;
use crate::walk::plan::{has_node, on_expr, on_plan, transform_expr};
pub(crate) use collation::collated_columns;
pub(crate) use keys::needs_key;
use keys::{comparable, key, order_keys};
use numbers::narrowed;
pub(crate) use numbers::{element, is_untyped, with_element};
pub use padded_char::is_char_field;
pub use parameters::DECIMAL_PARAMETER;
use projection::{named, project};
pub(crate) use stand_in::{for_planner, original, source};
pub(crate) use varchar::COMPARED_VARCHAR;

/// Must run once, on a plan into which all views have been expanded. Without `names`, it must read no relation.
pub(crate) fn assign(
    plan: LogicalPlan,
    destination: Destination,
    time_zone: &str,
    names: Option<&dyn Names>,
) -> Result<LogicalPlan> {
    let is_catalog =
        |node: &LogicalPlan| matches!(node, LogicalPlan::TableScan(scan) if scan.table_name.table().starts_with("pg_"));
    let is_strict = matches!(destination, Destination::Client) && !has_node(&plan, is_catalog);
    let new_typing = || Typing { is_strict, time_zone: time_zone.to_owned(), ..Typing::default() };

    // Only a typed plan tells whether such a column is searched.
    let has_newer_stems = has_node(&plan, captured_types::scans_newer_stems) && {
        let mut trial = new_typing();
        _ = trial.plan(plan.clone());
        trial.searches_newer_stems.get()
    };
    let mut typing = Typing { has_newer_stems, ..new_typing() };
    collation::apply(typing.plan(plan)?, destination, names)
}

/// The names of the columns to which `USING` or `NATURAL` gives a wider type than that of the side that has their value.
pub(crate) fn widened_by_using(plan: &LogicalPlan) -> Vec<String> {
    let mut typing = Typing { time_zone: "UTC".to_owned(), ..Typing::default() };
    if has_node(plan, |node| matches!(node, LogicalPlan::Join(join) if join.join_constraint == JoinConstraint::Using)) {
        // `assign` reports the errors. The order of subqueries decides whether a window frame is one.
        let _ =
            crate::subquery_order::preserve(plan.clone(), Destination::OuterQuery).and_then(|plan| typing.plan(plan));
    }
    typing.widened
}

#[derive(Default)]
struct Typing {
    /// Whether [`refusals`] apply. A materialized view is checked as a query when it is created, so that a new refusal does
    /// not stop an existing one. The catalog is exempt, because it represents types such as `regproc` as text.
    is_strict: bool,
    /// Whether the whole statement uses the stems of PostgreSQL 18, because it searches a `tsvector` that has them.
    has_newer_stems: bool,
    /// Set when a function gets such a `tsvector`.
    searches_newer_stems: Cell<bool>,
    /// The time zone of the session or the view.
    time_zone: String,
    widened: Vec<String>,
    /// The columns of the enclosing queries, innermost last.
    outer: Vec<DFSchemaRef>,
    /// The names and columns of the enclosing recursive queries.
    recursive: Vec<(String, SchemaRef)>,
    /// The planner's work tables, each with its typed replacement. Copies of a query are recognized by their common sources.
    work_tables: Vec<[Arc<dyn TableSource>; 2]>,
}

impl Typing {
    fn plan(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        match plan {
            LogicalPlan::TableScan(scan) => self.scan(scan),
            LogicalPlan::Join(join) => self.join(join),
            LogicalPlan::Values(values) => self.values(values),
            LogicalPlan::RecursiveQuery(query) => self.recursive_query(query),
            LogicalPlan::Subquery(mut subquery) => {
                self.subquery(&mut subquery).map(|()| LogicalPlan::Subquery(subquery))
            }
            node => {
                let node = node.map_children(on_plan(&mut |input| self.plan(input).map(Transformed::yes)))?.data;
                self.node(node)
            }
        }
    }

    fn input(&mut self, plan: Arc<LogicalPlan>) -> Result<Arc<LogicalPlan>> {
        self.plan(Arc::unwrap_or_clone(plan)).map(Arc::new)
    }

    /// The inputs of `node` have their final types, and its own schema is still the planner's.
    fn node(&mut self, node: LogicalPlan) -> Result<LogicalPlan> {
        let Some(schema) = node.inputs().first().map(|input| Arc::clone(input.schema())) else { return Ok(node) };
        let depth = self.outer.len();
        // A subquery in ORDER BY can refer to the input of the projection.
        if let LogicalPlan::Sort(sort) = &node
            && let LogicalPlan::Projection(projection) = &*sort.input
        {
            self.outer.push(Arc::clone(projection.input.schema()));
        }
        let node = node.map_expressions(on_expr(&mut |expr| self.expr(expr, &schema).map(Transformed::yes)))?.data;
        self.outer.truncate(depth);
        if self.is_strict {
            refusals::node(&node, &schema)?;
        }
        match node {
            LogicalPlan::Projection(own) => {
                let names = own.schema.columns();
                let values = own.expr.into_iter().map(narrowed).zip(&names);
                let values = values.map(|(value, name)| varchar::annotated(value, name, &schema)).collect();
                project(own.input, values, names)
            }
            LogicalPlan::Aggregate(aggregate) => grouping::aggregate(aggregate),
            LogicalPlan::Window(window) => grouping::window(window),
            LogicalPlan::Union(mut union) => {
                self.common_columns(&mut union.inputs)?;
                Union::try_new_with_loose_types(union.inputs).map(LogicalPlan::Union)
            }
            LogicalPlan::Distinct(Distinct::All(input)) => grouping::distinct(input),
            LogicalPlan::Distinct(Distinct::On(mut own)) => {
                own.sort_expr.iter_mut().for_each(|order| order_keys(order, &schema));
                if own.sort_expr.is_some() {
                    own.on_expr.iter_mut().for_each(|value| compared_text::order_key(value, &schema));
                }
                own.on_expr.iter_mut().for_each(|value| key(value, &schema));
                own.select_expr =
                    own.select_expr.into_iter().map(narrowed).zip(own.schema.columns()).map(named).collect();
                LogicalPlan::Distinct(Distinct::On(own)).recompute_schema()
            }
            LogicalPlan::Filter(mut filter) => {
                lists::reveal(&mut filter.predicate);
                sampling::filter(filter)
            }
            LogicalPlan::Sort(mut sort) => {
                order_keys(&mut sort.expr, &schema);
                Ok(LogicalPlan::Sort(sort))
            }
            LogicalPlan::Unnest(_) => json::unnested(node.recompute_schema()?),
            node => node.recompute_schema(),
        }
    }

    /// DataFusion's planner has seen the table with substitute types, such as a decimal for `numeric`. This restores
    /// the `original` table.
    fn scan(&mut self, scan: TableScan) -> Result<LogicalPlan> {
        match original(&*scan.source).or_else(|| self.work_table(&scan.source)) {
            Some(source) => LogicalPlanBuilder::scan(scan.table_name, source, scan.projection)?.build(),
            None => Ok(LogicalPlan::TableScan(scan)),
        }
    }

    fn work_table(&mut self, source: &Arc<dyn TableSource>) -> Option<Arc<dyn TableSource>> {
        if let Some([_, typed]) = self.work_tables.iter().find(|[known, _]| Arc::ptr_eq(known, source)) {
            return Some(Arc::clone(typed));
        }
        let provider = source_as_provider(source).ok()?;
        let name = provider.downcast_ref::<CteWorkTable>()?.name();
        let (_, schema) = self.recursive.iter().rfind(|(own, _)| own == name)?;
        let typed = provider_as_source(Arc::new(CteWorkTable::new(name, Arc::clone(schema))));
        self.work_tables.push([Arc::clone(source), Arc::clone(&typed)]);
        Some(typed)
    }

    fn join(&mut self, mut join: Join) -> Result<LogicalPlan> {
        join.left = self.input(join.left)?;
        let depth = self.outer.len();
        if is_correlated(&join.right) {
            self.outer.push(Arc::clone(join.left.schema()));
        }
        join.right = self.input(join.right)?;
        self.outer.truncate(depth);
        // Only INTERSECT and EXCEPT are planned as such a join.
        if join.null_equality == NullEquality::NullEqualsNull {
            let mut sides = [join.left, join.right];
            self.common_columns(&mut sides)?;
            [join.left, join.right] = sides;
        }
        let schema = Arc::new(merge_schema(&[&join.left, &join.right]));
        join.filter = join.filter.map(|filter| self.expr(filter, &schema)).transpose()?;
        join.filter.iter().try_for_each(sampling::check_join)?;
        for (left, right) in &mut join.on {
            let sides = [(&*left, &**join.left.schema()), (&*right, &**join.right.schema())];
            padded_char::check_alike(sides)?;
            if self.is_strict {
                refusals::compared(sides.map(|(value, schema)| refusals::kind(value, schema)))?;
            }
            let [first, second] = sides.map(|(value, schema)| numbers::width(&numbers::type_of(value, schema)));
            if join.join_constraint == JoinConstraint::Using
                && if join.join_type == JoinType::Right { second < first } else { first < second }
            {
                self.widened.push(left.qualified_name().1);
            }
            let mut both = [(left, &**join.left.schema()), (right, &**join.right.schema())];
            self.read_alike(&mut both)?;
            varchar::read_as_chars(&mut both);
            comparable(&mut both)?;
        }
        // DataFusion requires the keys of USING to be columns.
        if join.on.iter().any(|(left, right)| left.try_as_col().and(right.try_as_col()).is_none()) {
            join.join_constraint = JoinConstraint::On;
        }
        LogicalPlan::Join(join).recompute_schema()
    }

    fn subquery(&mut self, subquery: &mut Subquery) -> Result<()> {
        subquery.subquery = self.input(Arc::clone(&subquery.subquery))?;
        subquery.outer_ref_columns.iter_mut().for_each(|reference| self.outer_reference(reference));
        Ok(())
    }

    fn outer_reference(&self, expr: &mut Expr) {
        if let Expr::OuterReferenceColumn(field, column) = expr
            && let Some((_, own)) =
                self.outer.iter().rev().find_map(|schema| schema.qualified_field_from_column(column).ok())
        {
            *field = Arc::new(
                field.as_ref().clone().with_data_type(own.data_type().clone()).with_metadata(own.metadata().clone()),
            );
        }
    }

    fn expr(&mut self, expr: Expr, schema: &DFSchemaRef) -> Result<Expr> {
        let typed = transform_expr(expr, &mut |mut part| {
            self.outer_reference(&mut part);
            let subquery = match &mut part {
                Expr::ScalarSubquery(subquery) => Some(subquery),
                Expr::Exists(test) => Some(&mut test.subquery),
                Expr::InSubquery(test) => Some(&mut test.subquery),
                Expr::SetComparison(test) => Some(&mut test.subquery),
                _ => None,
            };
            if let Some(subquery) = subquery {
                self.outer.push(Arc::clone(schema));
                self.subquery(subquery)?;
                self.outer.pop();
            }
            let needs_operator = refusals::needs_operator(&part);
            let typed = self.part(part, schema);
            if needs_operator { typed.map_err(refusals::missing_operator) } else { typed }.map(Transformed::yes)
        })?;
        Ok(typed.data)
    }

    /// The operands and subqueries of `part` already have their final types.
    ///
    /// Each module handles one family of types, and leaves other expressions unchanged. `captured_operation` is for
    /// ranges, `hstore`, network addresses and vectors, `padded_char` for `char(n)`, `compared_text` for enums and
    /// similar texts, and `expressions` for numbers and calls. `lists::hidden` protects an `IN` list from a wrong
    /// optimization.
    fn part(&self, mut part: Expr, schema: &DFSchemaRef) -> Result<Expr> {
        crate::check_interruption().map_err(daybook_function::external)?;
        repeated::check_doubling(&part)?;
        parameters::infer(&mut part, schema)?;
        let mut part = varchar::resolve(part, schema)?;
        if collation::is_clause(&part) {
            return Ok(part);
        }
        if let Some(result) = self.captured_operation(&mut part, schema)? {
            return Ok(result);
        }
        if self.is_strict {
            refusals::expression(&part, schema)?;
        }
        if let Some(separated) = between_in_case::separated(&part, schema, &|pair| self.part(pair, schema))? {
            return Ok(separated);
        }

        let mut part = padded_char::operands(part, schema)?;
        let comparison = compared_text::prepare(&mut part, schema)?;
        let part = json::operators(part, schema)?;
        let part = json::annotated(expressions::typed(part, schema)?, schema)?;
        Ok(compared_text::marked(lists::hidden(uuids::annotated(part, schema)), comparison))
    }
}
