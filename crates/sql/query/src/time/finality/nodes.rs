//! Derives for each node of a plan which of its rows are *final*, so that no later input can change them. The answer is
//! a `Finality`. It says whether rows are only added or can be *retracted*, and gives each time column (`times`) a
//! *bound*, below which no row changes. A bound is an offset from a *watermark*, the time before which a table gets no
//! more rows.
//!
//! The derivation begins with what the scanned tables promise, and applies one rule for each kind of node. Suppose that
//! `orders` is append-only, and complete up to 10:00 in `at`. `WHERE total > 5` keeps both promises. A count for each
//! hour can retract its rows, but not for the hours that have ended by 10:00. After `LIMIT 10`, a new row can displace
//! any other, so the result is `unbounded` and promises nothing.
//!
//! The compiler of views calls [`PlanFinality::of`] for an optimized plan. The same rules apply to a plan as it was
//! written, to place the filter of `EMIT ON WINDOW CLOSE`, which delays each row until it is final.

use std::collections::{BTreeMap, HashMap};
use std::marker::PhantomData;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, JoinType};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Distinct, Expr, ExprSchemable, Filter, LogicalPlan, TableScan, Union};
use daybook_function::STAND_IN;

use super::Finality;
use super::joins::{Side, of_join};
use crate::correlated_subqueries::is_correlated;
use crate::time::clock::reads_clock;
use crate::time::emit::AT_ONCE_US;
use crate::time::{TimeCondition, clock, has_zone};
use crate::typing::{element, needs_key};
use crate::walk::plan::{columns, subquery};

/// The finality of a plan and of the nodes in it.
pub struct PlanFinality<'a> {
    /// The finality of each node, by its address, which is unique while the plan is borrowed.
    nodes: HashMap<*const LogicalPlan, Finality>,
    plan: PhantomData<&'a LogicalPlan>,
    /// The finality of the plan's result.
    pub result: Finality,
}

/// Returns the finality of a scanned table, with all its columns.
type Tables<'a> = &'a dyn Fn(&TableScan) -> Option<Finality>;

struct Derivation<'a> {
    tables: Tables<'a>,
    /// Whether the plan has passed the stage `typing`.
    is_typed: bool,
    /// Whether a filter such as `due <= now()` counts as one that only adds rows.
    has_timers: bool,
    nodes: HashMap<*const LogicalPlan, Finality>,
}

impl<'a> PlanFinality<'a> {
    /// Derives the finality of an optimized plan. Any row can change in a table for which `tables` returns `None`.
    pub fn of(plan: &'a LogicalPlan, tables: Tables<'_>) -> Self {
        let mut derivation = Derivation { tables, is_typed: true, has_timers: false, nodes: HashMap::new() };
        let result = derivation.of(plan);
        Self { nodes: derivation.nodes, plan: PhantomData, result }
    }

    /// The finality of the result for a sink that appends it. Unlike [`Self::of`], it uses that the clock never goes back.
    /// Operators do not, because the layout of their stored state depends on their finality.
    pub fn for_appends(plan: &LogicalPlan, tables: Tables<'_>) -> Finality {
        Derivation { tables, is_typed: true, has_timers: true, nodes: HashMap::new() }.of(plan)
    }

    /// The finality of a node. `None` for a copy of a node, and inside a recursive query.
    pub fn of_node(&self, node: &LogicalPlan) -> Option<&Finality> {
        self.nodes.get(&std::ptr::from_ref(node))
    }

    pub(in crate::time) fn of_untyped(plan: &LogicalPlan, tables: Tables<'_>) -> Finality {
        Derivation { tables, is_typed: false, has_timers: false, nodes: HashMap::new() }.of(plan)
    }
}

impl Derivation<'_> {
    fn of(&mut self, node: &LogicalPlan) -> Finality {
        if let Some(known) = self.nodes.get(&std::ptr::from_ref(node)) {
            return known.clone();
        }

        let mut finality = self.by_rule(node);
        if let Some(cause) = other_change_cause(node) {
            let is_timer =
                self.has_timers && matches!(node, LogicalPlan::Filter(own) if clock::stays_true(&own.predicate));
            let changing = Finality { is_constant: false, ..finality };
            finality = match is_timer {
                true => Finality { event_columns: BTreeMap::new(), ..changing.bounded_by(Vec::new()) },
                false => changing.unbounded(cause),
            };
        }
        if !finality.event_columns.is_empty() && !self.keeps_event_order(node) {
            finality.event_columns.clear();
        }
        self.nodes.insert(node, finality.clone());
        finality
    }

    /// The events of one stream arrive in the order of their versions, which `event_columns` records. This says whether
    /// `node` passes on each event at most once, and in its order. Any other node can repeat or delay an event.
    fn keeps_event_order(&mut self, node: &LogicalPlan) -> bool {
        match node {
            LogicalPlan::TableScan(_) => true,
            LogicalPlan::Projection(_) | LogicalPlan::Filter(_) | LogicalPlan::SubqueryAlias(_) => {
                !has_subquery(node) && !self.of(node.inputs()[0]).event_columns.is_empty()
            }
            LogicalPlan::Limit(own) if crate::is_barrier(node) => !self.of(&own.input).event_columns.is_empty(),
            _ => false,
        }
    }

    fn by_rule(&mut self, node: &LogicalPlan) -> Finality {
        match node {
            LogicalPlan::TableScan(scan) => self.scan(scan),
            LogicalPlan::Values(_) | LogicalPlan::EmptyRelation(_) => {
                Finality { is_constant: true, ..Finality::without_times() }
            }
            LogicalPlan::Projection(own) => {
                let rows = self.of(&own.input);
                let schema = own.input.schema();
                let rows = own.expr.iter().fold(rows, |rows, value| self.with_subqueries(rows, schema, value, false));
                rows.project(&own.expr, schema)
            }
            LogicalPlan::Filter(filter) => self.filter(filter),
            LogicalPlan::SubqueryAlias(own) => self.of(&own.input),
            LogicalPlan::Subquery(own) => self.of(&own.subquery),
            LogicalPlan::Repartition(own) => self.of(&own.input),
            LogicalPlan::Unnest(own) => self.of(&own.input).select(own.dependency_indices.iter().copied().map(Some)),
            LogicalPlan::Union(union) => self.union(union),
            LogicalPlan::Join(join) => of_join(join, [&self.of(&join.left), &self.of(&join.right)], &[]),
            LogicalPlan::Aggregate(own) => match own.group_expr[..] {
                [Expr::GroupingSet(_)] => self.of(&own.input).after_aggregate(own),
                _ if own.aggr_expr.is_empty() => self.distinct(&own.input, &own.group_expr),
                _ => self.of(&own.input).after_aggregate(own),
            },
            LogicalPlan::Distinct(Distinct::All(input)) => self.distinct(input, &columns(input)),
            LogicalPlan::Distinct(Distinct::On(own)) => self.of(&own.input).after_distinct_on(own),
            LogicalPlan::Window(own) => self.of(&own.input).after_window(own),
            LogicalPlan::Sort(own) if own.fetch.is_none() => self.of(&own.input),
            LogicalPlan::Limit(own) if own.fetch.is_none() && own.skip.as_deref().is_none_or(is_zero) => {
                self.of(&own.input)
            }
            LogicalPlan::Sort(_) | LogicalPlan::Limit(_) => {
                self.of(node.inputs()[0]).unbounded("a later row can change which rows LIMIT or OFFSET keeps")
            }
            LogicalPlan::RecursiveQuery(_) => Finality::changing("any row of a recursive query can change"),
            _ => Finality::changing("a part of the query can change any row"),
        }
    }

    fn scan(&self, scan: &TableScan) -> Finality {
        let unknown = || Finality::changing(format!("\"{}\" has no watermark", scan.table_name.table()));
        let table = (self.tables)(scan).unwrap_or_else(unknown);
        match &scan.projection {
            Some(columns) => table.select(columns.iter().copied().map(Some)),
            None => table,
        }
    }

    fn filter(&mut self, filter: &Filter) -> Finality {
        let terms = split_conjunction(&filter.predicate);
        let schema = filter.input.schema();

        let mut rows = self.satisfying(&filter.input, &terms);
        for term in terms {
            rows = self.with_subqueries(rows, schema, term, true);
            if let Some((condition, times)) = TimeCondition::of(term) {
                rows = rows.when_final(condition, times, schema);
            }
            if let Expr::IsNotNull(value) = term
                && let Some(time) = column_in(schema, value).and_then(|column| rows.times.get_mut(&column))
            {
                // The column can no longer have the NULL with which an outer join pads an unmatched row.
                time.is_padded = false;
            }
        }
        rows
    }

    /// The rows of `node` that satisfy `conditions`. In `FROM a, b WHERE …`, these are the conditions of the join.
    fn satisfying(&mut self, node: &LogicalPlan, conditions: &[&Expr]) -> Finality {
        let all_rows = self.of(node);
        match node {
            LogicalPlan::Join(join) if join.join_type == JoinType::Inner && other_change_cause(node).is_none() => {
                of_join(join, [&self.satisfying(&join.left, conditions), &self.of(&join.right)], conditions)
            }
            _ => all_rows,
        }
    }

    /// The finality of `rows` after a node has computed `value` for each. If `is_condition` is set, the node keeps the
    /// rows for which that is true. A subquery in `value` that reads a table can change the result for an old row, so
    /// only the bounds that follow from its condition on the outer row remain.
    fn with_subqueries(&mut self, mut rows: Finality, schema: &DFSchema, value: &Expr, is_condition: bool) -> Finality {
        // More rows in the subquery cannot make `EXISTS` or `IN` false, so such a condition retracts no row.
        let stays_true = match value {
            Expr::Exists(test) => is_condition && !test.negated,
            Expr::InSubquery(test) => is_condition && !test.negated,
            _ => false,
        };

        let plans = subqueries(value);
        for plan in &plans {
            let result = self.of(plan);
            if result.is_constant {
                continue;
            }

            let bounded = match correlation(plan) {
                Some(filter) => {
                    let inner = Side { rows: &self.of(&filter.input), schema: filter.input.schema() };
                    Side { rows: &rows, schema }.with_subquery(inner, &filter.predicate)
                }
                None => rows.bounded_by(Vec::new()),
            };
            rows = bounded.with_input(&result);
            if !stays_true || plans.len() > 1 {
                rows = rows.retracting("a later row can change the result of a subquery");
            }
        }
        rows
    }

    fn union(&mut self, union: &Union) -> Finality {
        let branches = union.inputs.iter().map(|input| self.of(input));
        let mut all = branches.reduce(|all, next| all.union(&next)).unwrap_or_else(Finality::without_times);

        // The conversion of a local time to an instant would change its value.
        all.times.retain(|column, _| {
            let zone = |schema: &DFSchema| has_zone(element(schema.field(*column).data_type()));
            union.inputs.iter().all(|input| zone(input.schema()) == zone(&union.schema))
        });
        all
    }

    /// `DISTINCT` usually only adds rows. But of equal values such as 1.0 and 1.00, it shows the smallest encoding, so
    /// a later row can replace a value. A typed plan has an aggregate call for that, and gets the rule for aggregates
    /// instead.
    fn distinct(&mut self, input: &LogicalPlan, keys: &[Expr]) -> Finality {
        let schema = input.schema();
        // `needs_key` finds the types with several encodings. `STAND_IN` is the type that `numeric` has before typing.
        let has_several_forms =
            |key: &Expr| needs_key(key, schema) || key.get_type(schema).is_ok_and(|own| *element(&own) == STAND_IN);

        let rows = self.of(input).project(keys, schema);
        if self.is_typed || !keys.iter().any(has_several_forms) {
            return rows;
        }
        rows.retracting("DISTINCT can replace a value by an equal one, such as 1.00 by 1.0")
    }
}

impl Finality {
    /// The finality after a filter of `EMIT ON WINDOW CLOSE`, which passes a row once the watermark of `condition` has
    /// reached one of its `times` plus an offset. It passes only final rows, so its output is append-only. A row that
    /// still waits has `time + offset > watermark`, which gives the bound `watermark - offset + 1` microsecond.
    fn when_final(&self, condition: &TimeCondition, times: &[Expr], schema: &DFSchema) -> Self {
        // The offset `AT_ONCE_US` marks a column by which a matched row of an outer join passes without waiting.
        let awaited = times.iter().zip(&condition.offsets_us).filter(|(_, offset_us)| **offset_us != AT_ONCE_US);
        let bounds = awaited.filter_map(|(time, offset_us)| {
            Some((column_in(schema, time)?, condition.watermark.shifted(1_i64.saturating_sub(*offset_us))))
        });
        Self { change_cause: None, is_constant: false, ..self.bounded_by(bounds.collect()) }
    }
}

/// Whether an expression of `node` has a subquery.
pub(in crate::time) fn has_subquery(node: &LogicalPlan) -> bool {
    matches!(node.apply_subqueries(|_| Ok(TreeNodeRecursion::Stop)), Ok(TreeNodeRecursion::Stop))
}

/// Why the result of a node that reads the clock can change.
pub(crate) const CLOCK_CAUSE: &str = "a condition on now() can remove rows";
const CLOCK_VALUE_CAUSE: &str = "a comparison with now() can change the values of a row";

/// Why `node` can change although the inputs that its rule considers do not: it reads the clock, or has a subquery for
/// which it has no rule.
fn other_change_cause(node: &LogicalPlan) -> Option<&'static str> {
    match node {
        LogicalPlan::Filter(filter) => reads_clock(&filter.predicate).then_some(CLOCK_CAUSE),
        LogicalPlan::Join(join) if join.filter.as_ref().is_some_and(reads_clock) => Some(CLOCK_CAUSE),
        LogicalPlan::Projection(own) if own.expr.iter().any(clock::is_in) => Some(CLOCK_VALUE_CAUSE),
        LogicalPlan::Aggregate(own) if own.aggr_expr.iter().any(clock::is_in) => Some(CLOCK_VALUE_CAUSE),
        LogicalPlan::Projection(_) | LogicalPlan::Sort(_) => None,
        _ => has_subquery(node).then_some("a later row can change the result of a subquery"),
    }
}

fn subqueries(value: &Expr) -> Vec<&LogicalPlan> {
    let mut plans = Vec::new();
    let visited = value.apply(|part| {
        plans.extend(subquery(part).map(|own| &*own.subquery));
        Ok(TreeNodeRecursion::Continue)
    });
    visited.expect("the visitor does not fail");
    plans
}

/// The filter with a reference to the outer row through which a subquery reads all its input.
fn correlation(node: &LogicalPlan) -> Option<&Filter> {
    match (node, &node.inputs()[..]) {
        _ if has_subquery(node) || other_change_cause(node).is_some() || crate::time::emit::is_filter(node) => None,
        (LogicalPlan::Filter(filter), _) if !is_correlated(&filter.input) => Some(filter),
        (_, &[input]) => correlation(input),
        _ => None,
    }
}

fn is_zero(count: &Expr) -> bool {
    count.as_literal().is_some_and(|count| count.to_string() == "0")
}

fn column_in(schema: &DFSchema, value: &Expr) -> Option<usize> {
    schema.maybe_index_of_column(value.try_as_col()?)
}
