//! Turns an optimized logical plan into the nodes of a short plan.
//!
//! The compiler goes down from the result, and tells each node which of its rows are [`Wanted`]. For
//! `… JOIN customers c ON c.id = o.customer ORDER BY o.at DESC LIMIT 20`, the scan of `customers` learns the condition
//! `c.id = $n`, and that of the orders learns the order. A read uses this to choose a key or an index. It may return
//! more rows, because the filters, joins and sorts above it still run.
//!
//! The costs are guesses that need no statistics, so a cached plan stays good when the data changes.

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::catalog::Session;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::{Expr, LogicalPlan, SortExpr};
use daybook_query::{LateralJoin, NestedQuery, QueryContext, is_barrier, on_expr, over_input, visit_plan_expressions};

use super::first_rows::RowCount;
use super::subquery::Query;
use super::{Node, Outcome, Refusal, Slots};

/// The guessed numbers of rows, which decide the order of joins.
pub(super) const ROWS_OF_LIST: u64 = 4;
pub(super) const ROWS_OF_PAGE: u64 = 20;
pub(super) const ROWS_OF_RANGE: u64 = 100;
/// A relation that is read completely counts as at least this large, because it can grow.
pub(super) const ROWS_OF_RELATION_MIN: u64 = 200;

/// Both orders of a join can be tried, so the compiled nodes grow exponentially with the joins. After this many, the
/// first order that works is taken.
const CHOSEN_NODES_MAX: usize = 500;
const NODES_MAX: usize = 3000;
/// Each projection can double the size of a sort key.
const KEY_PARTS_MAX: usize = 256;

pub(super) struct Compiler<'a> {
    pub state: &'a dyn Session,
    pub slots: Slots,
    /// The indexes of the values that are the keys of joins, and so can be lists.
    pub join_values: HashSet<usize>,
    pub nested: &'a [NestedQuery],
    /// Those of `nested` that are compiled.
    pub subqueries: Vec<Option<Arc<Query>>>,
    /// The enclosing recursive queries, each with its name and its index in `Run::work_tables`.
    pub recursions: Vec<(String, usize)>,
    pub uses_keys: bool,
    node_count: usize,
}

/// Which rows of a node the query needs.
#[derive(Clone, Default)]
pub(super) struct Wanted {
    /// These are true for each needed row. They only select keys, and are never computed for a row.
    pub terms: Vec<Expr>,
    pub order: Option<Order>,
    /// Set between a limit and its sort.
    pub count: Option<RowCount>,
}

/// Only the first rows in the order of `keys` are needed. Without keys, any rows will do.
#[derive(Clone)]
pub(super) struct Order {
    pub keys: Vec<SortExpr>,
    /// The index in `Run::prefixes` through which the sort says how many rows it wants.
    pub prefix: usize,
}

impl<'a> Compiler<'a> {
    pub fn new(context: &'a QueryContext, parameter_count: usize, nested: &'a [NestedQuery]) -> Self {
        Self {
            state: context.state(),
            slots: Slots { values: parameter_count, ..Slots::default() },
            join_values: HashSet::new(),
            nested,
            subqueries: vec![None; nested.len()],
            recursions: Vec::new(),
            uses_keys: false,
            node_count: 0,
        }
    }

    /// Compiles the whole query. Also returns what its execution needs, and whether it uses a key or an index.
    pub fn finish(mut self, plan: &LogicalPlan) -> Outcome<(Query, Slots, bool)> {
        Ok((self.query(plan)?, self.slots, self.uses_keys))
    }

    pub fn node(&mut self, plan: &LogicalPlan, wanted: Wanted) -> Outcome<Node> {
        self.node_count += 1;
        if self.node_count > NODES_MAX {
            return Err(Refusal::Operator);
        }

        match plan {
            LogicalPlan::TableScan(scan) => self.scan(scan, wanted),
            LogicalPlan::SubqueryAlias(alias) => self.node(&alias.input, wanted.of_input(plan)),
            LogicalPlan::Limit(limit) if is_barrier(plan) => self.node(&limit.input, wanted.of_input(plan)),
            LogicalPlan::Filter(filter) => self.filter(filter, wanted.of_input(plan)),
            LogicalPlan::Projection(projection) => self.projection(projection, wanted.of_input(plan)),
            LogicalPlan::Limit(limit) => self.limit(limit),
            LogicalPlan::Sort(sort) => self.sort(sort, wanted),
            LogicalPlan::Join(join) => self.join(join, &wanted),
            LogicalPlan::Aggregate(aggregate) => self.grouping(aggregate, wanted.terms),
            LogicalPlan::Window(window) => self.window(window),
            LogicalPlan::Union(union) => self.union(union),
            LogicalPlan::Unnest(unnest) => self.unnest(unnest),
            LogicalPlan::RecursiveQuery(query) => self.recursion(query),
            LogicalPlan::Values(values) => self.values(values),
            LogicalPlan::EmptyRelation(empty) => self.empty(empty),
            _ => self.lateral(LateralJoin::of(plan).ok_or(Refusal::Operator)?, &wanted),
        }
    }

    /// Whether there is time left to look for a better order of a join.
    pub fn may_choose(&self) -> bool {
        self.node_count <= CHOSEN_NODES_MAX
    }

    /// Reserves a place in `Run::values`. Returns its index, and the parameter that stands for it.
    pub fn new_value(&mut self, field: Option<FieldRef>) -> (usize, Expr) {
        self.slots.values += 1;
        let parameter = Placeholder::new_with_field(format!("${}", self.slots.values), field);
        (self.slots.values - 1, Expr::Placeholder(parameter))
    }
}

impl Wanted {
    pub fn with_terms(terms: Vec<Expr>) -> Self {
        Self { terms, ..Self::default() }
    }

    /// The wanted rows of one side of a join, which has these `columns`. Each result row must come from a row of that side.
    pub fn of_side(&self, columns: &DFSchema) -> Self {
        let is_own = |value: &Expr| value.column_refs().into_iter().all(|column| columns.has_column(column));
        let order = self.order.as_ref().and_then(|order| order.with_keys(|key| is_own(key).then(|| key.clone())));
        Self { terms: self.terms.iter().filter(|term| is_own(term)).cloned().collect(), order, count: None }
    }

    /// The wanted rows of the input of `plan`, which handles each row on its own.
    fn of_input(self, plan: &LogicalPlan) -> Self {
        let terms = self.terms.into_iter().filter_map(|term| over_input(term, plan)).collect();
        let order = self.order.and_then(|order| order.with_keys(|key| key_over_input(key, plan)));
        let keeps_rows = !matches!(plan, LogicalPlan::Filter(_));
        Self { terms, order, count: self.count.filter(|_| keeps_rows) }
    }
}

impl Order {
    /// The order by the first keys, as far as `convert` accepts them. `None` if it refuses the first one.
    fn with_keys(&self, convert: impl Fn(&Expr) -> Option<Expr>) -> Option<Self> {
        let keys = Vec::from_iter(self.keys.iter().map_while(|key| Some(key.with_expr(convert(&key.expr)?))));
        (keys.is_empty() == self.keys.is_empty()).then_some(Self { keys, prefix: self.prefix })
    }
}

fn key_over_input(key: &Expr, plan: &LogicalPlan) -> Option<Expr> {
    let of_input = |column: &Column| {
        let at = plan.schema().maybe_index_of_column(column)?;
        Some(match plan {
            LogicalPlan::Projection(projection) => projection.expr[at].clone().unalias(),
            LogicalPlan::SubqueryAlias(alias) => Expr::Column(alias.input.schema().qualified_field(at).into()),
            _ => Expr::Column(column.clone()),
        })
    };

    let mut parts = 0;
    let mut is_complete = true;
    let replaced = key.clone().transform_up(on_expr(&mut |part| {
        parts += 1;
        let Some(new) = part.try_as_col().map(of_input) else { return Ok(Transformed::no(part)) };
        is_complete &= new.is_some();
        Ok(Transformed::yes(new.unwrap_or(part)))
    }));
    replaced.ok().filter(|_| is_complete && parts <= KEY_PARTS_MAX).map(|key| key.data)
}

pub(super) fn has_expression(plan: &LogicalPlan, is_wanted: fn(&Expr) -> bool) -> bool {
    let search = visit_plan_expressions(plan, &mut |_, part| {
        Ok(if is_wanted(part) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    !matches!(search, Ok(TreeNodeRecursion::Continue | TreeNodeRecursion::Jump))
}
