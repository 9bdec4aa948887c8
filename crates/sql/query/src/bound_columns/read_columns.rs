//! Finds the columns of its tables on which the result of a stored query depends. A migration may drop any other column
//! without making that view or policy invalid.
//!
//! The optimizer also finds unused columns, but its answer holds only for one session. It reduces
//! `current_user = 'admin' OR tenant = 'acme'` to `true` if the administrator creates that policy. So here every column
//! in an expression counts. A column is unread only if projections pass it on until one discards it, as in
//! `SELECT a FROM (SELECT * FROM t)` and `EXISTS (SELECT * FROM t)`.

use std::collections::{BTreeSet, HashSet};

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, TableScan};

use crate::walk::plan::{subquery, visit_plan_expressions};

/// Indexes of the output columns of a node.
type Positions = BTreeSet<usize>;

/// Calls `visit` for each scan in a plan that is not optimized.
pub(super) fn visit_read_columns(plan: &LogicalPlan, visit: &mut dyn FnMut(&TableScan, Positions)) -> Result<()> {
    let outer = outer_references(plan)?;
    let mut ahead = vec![(plan.clone(), all_of(plan))];

    while let Some((node, mut needed)) = ahead.pop() {
        needed.extend(positions_of(&outer, node.schema()));
        if let LogicalPlan::TableScan(scan) = &node {
            assert!(scan.projection.is_none(), "the positions are those of the table");
            visit(scan, needed);
            continue;
        }
        if let LogicalPlan::Subquery(lateral) = &node {
            ahead.push((LogicalPlan::clone(&lateral.subquery), needed));
            continue;
        }

        let mut used = HashSet::new();
        for (at, value) in node.expressions().into_iter().enumerate() {
            let value = value.unalias();
            if matches!((&node, &value), (LogicalPlan::Projection(_), Expr::Column(_))) && !needed.contains(&at) {
                continue;
            }
            value.apply(|part| {
                used.extend(part.try_as_col().cloned());
                if let Some(inner) = subquery(part) {
                    let needed =
                        if matches!(part, Expr::Exists(_)) { Positions::new() } else { all_of(&inner.subquery) };
                    ahead.push((LogicalPlan::clone(&inner.subquery), needed));
                }
                Ok(TreeNodeRecursion::Continue)
            })?;
        }

        for input in node.inputs() {
            let mut of_input = passed_on(&node, &needed, input);
            of_input.extend(positions_of(&used, input.schema()));
            ahead.push((input.clone(), of_input));
        }
    }
    Ok(())
}

/// The columns of `input` that `node` needs besides those in its expressions.
fn passed_on(node: &LogicalPlan, needed: &Positions, input: &LogicalPlan) -> Positions {
    match node {
        LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) => Positions::new(),
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Filter(_) | LogicalPlan::Sort(_) | LogicalPlan::Limit(_) => {
            needed.clone()
        }
        LogicalPlan::Distinct(Distinct::On(_)) => Positions::new(),
        LogicalPlan::Join(_) | LogicalPlan::Window(_) | LogicalPlan::Unnest(_) => {
            let columns = needed.iter().map(|at| Column::from(node.schema().qualified_field(*at))).collect();
            positions_of(&columns, input.schema())
        }
        _ => all_of(input),
    }
}

fn outer_references(plan: &LogicalPlan) -> Result<HashSet<Column>> {
    let mut columns = HashSet::new();
    visit_plan_expressions(plan, &mut |_, part| {
        if let Expr::OuterReferenceColumn(_, column) = part {
            columns.insert(column.clone());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(columns)
}

/// Includes each column of `schema` that one of `columns` can mean.
fn positions_of(columns: &HashSet<Column>, schema: &DFSchema) -> Positions {
    let fields = schema.iter().enumerate().filter(|(_, (relation, field))| {
        let mut named = columns.iter().filter(|column| column.name == *field.name());
        named.any(|column| column.relation.as_ref().zip(*relation).is_none_or(|(one, other)| one.resolved_eq(other)))
    });
    fields.map(|(at, _)| at).collect()
}

fn all_of(plan: &LogicalPlan) -> Positions {
    (0..plan.schema().fields().len()).collect()
}
