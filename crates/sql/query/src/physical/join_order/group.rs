//! Chooses the order within a *group* of adjacent inner, semi and anti joins, which give the same rows in any order.
//!
//! The group is taken apart into its inputs and its conditions. Each input begins as a *part* of its own. Each step
//! lists the joins of two parts that are possible, lets the caller's `JoinChooser` pick one, and replaces the two parts
//! by their join. For a query, that is the join with the smallest estimated result. This repeats until one part
//! remains.
//!
//! Semi and anti joins come from `EXISTS` and `NOT EXISTS`. They only remove rows, and are called *restrictions* here.
//!
//! A join whose condition can fail (`needs_guard`), as a division can, is not part of a group, so that this condition
//! sees the same rows as in the written order.
//!
//! `Ordered` (in `join_order.rs`) is a plan whose joins have their final order, with an `estimate` of its rows.
//! `Matches` estimates the rows of a join from those of its sides. `with_chosen_sides` can exchange the two sides of a
//! join, so `Group::result` keeps the original order of the columns.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use datafusion::common::tree_node::TreeNode;
use datafusion::common::{Column, DFSchema, JoinConstraint, JoinType, NullEquality, Result};
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction};
use datafusion::logical_expr::{Expr, Join, LogicalPlan};

use super::estimate::Matches;
use super::{JoinChooser, JoinStep, Ordered, swapped, with_chosen_sides};
use crate::needs_guard;
use crate::walk::plan::subquery;

/// A set of the inputs of a group, with one bit for each.
type Inputs = u32;

/// The work grows with the fourth power of this number.
const INPUTS_MAX: usize = Inputs::BITS as usize;

/// A group as it is written.
#[derive(Default)]
struct Written {
    inputs: Vec<LogicalPlan>,
    keys: Vec<(Expr, Expr)>,
    filters: Vec<Expr>,
    /// Semi and anti joins that return rows of their left input.
    restrictions: Vec<Join>,
}

/// The work that remains.
struct Group {
    parts: Vec<Part>,
    conditions: Vec<Condition>,
    restrictions: Vec<Restriction>,
    result: Vec<Column>,
}

/// Some inputs, which are already joined.
struct Part {
    inputs: Inputs,
    rows: Ordered,
}

/// A condition of an inner join.
struct Condition {
    inputs: Inputs,
    test: Expr,
    /// The operands of an equality, with the inputs that each reads.
    operands: Option<[(Inputs, Expr); 2]>,
}

/// A semi or anti join. It can be applied to any part that has `inputs`.
struct Restriction {
    inputs: Inputs,
    /// The bit of its right side. These bits follow those of the inputs.
    own_bit: Inputs,
    join: Join,
    right: Ordered,
}

enum NextJoin {
    Join { first: usize, second: usize },
    Restrict { part: usize, restriction: usize },
}

/// `None` if `plan` is not the last join of a group with a choice of orders.
pub(super) fn ordered(plan: &LogicalPlan, chooser: &mut dyn JoinChooser) -> Result<Option<Ordered>> {
    if !matches!(plan, LogicalPlan::Join(_)) {
        return Ok(None);
    }
    let mut written = Written::default();
    written.add(plan)?;
    let Some(mut group) = Group::new(written, plan.schema().columns(), chooser)? else { return Ok(None) };

    while let Some(step) = group.next_step(chooser) {
        group.perform(step, chooser)?;
    }
    assert!(group.parts.len() == 1 && group.conditions.is_empty() && group.restrictions.is_empty());
    group.parts.swap_remove(0).rows.with_columns(group.result).map(Some)
}

impl Written {
    fn add(&mut self, plan: &LogicalPlan) -> Result<()> {
        match plan {
            LogicalPlan::Projection(own)
                if matches!(*own.input, LogicalPlan::Join(_))
                    && own.expr.iter().all(|value| matches!(value, Expr::Column(_))) =>
            {
                self.add(&own.input)
            }
            LogicalPlan::Join(join) if can_move(join) => match join.join_type {
                JoinType::Inner => {
                    self.keys.extend(join.on.iter().cloned());
                    self.filters.extend(join.filter.iter().flat_map(split_conjunction).cloned());
                    self.add(&join.left)?;
                    self.add(&join.right)
                }
                JoinType::LeftSemi | JoinType::LeftAnti => {
                    self.restrictions.push(join.clone());
                    self.add(&join.left)
                }
                _ => {
                    self.restrictions.push(swapped(join)?);
                    self.add(&join.right)
                }
            },
            input => {
                self.inputs.push(input.clone());
                Ok(())
            }
        }
    }

    /// The columns that the conditions read.
    fn columns(&self) -> impl Iterator<Item = &Column> {
        let keys = self.keys.iter().flat_map(|(left, right)| [left, right]);
        keys.chain(&self.filters).chain(self.restrictions.iter().flat_map(expressions)).flat_map(Expr::column_refs)
    }

    /// For each column, the bit of the input that has it. That is 0 for the right side of a restriction, whose columns
    /// need no part. Returns `None` if two columns have the same name, because a condition could then mean either.
    fn owners(&self) -> Option<HashMap<Column, Inputs>> {
        let inputs = self.inputs.iter().enumerate().map(|(at, input)| (1 << at, input.schema()));
        let others = self.restrictions.iter().map(|join| (0, join.right.schema()));

        let mut owners = HashMap::new();
        let mut fields = Vec::new();
        for (owner, schema) in inputs.chain(others) {
            owners.extend(schema.columns().into_iter().map(|column| (column, owner)));
            fields.extend(schema.iter().map(|(table, field)| (table.cloned(), Arc::clone(field))));
        }
        DFSchema::new_with_metadata(fields, HashMap::<String, String>::new()).is_ok().then_some(owners)
    }
}

fn can_move(join: &Join) -> bool {
    let is_of_group = match join.join_type {
        JoinType::Inner => join.null_equality == NullEquality::NullEqualsNothing,
        JoinType::LeftSemi | JoinType::LeftAnti | JoinType::RightSemi | JoinType::RightAnti => !join.null_aware,
        _ => false,
    };
    let schema = merge_schema(&[&*join.left, &*join.right]);
    let is_plain = |value: &Expr| {
        let has_subquery = value.exists(|part| Ok(subquery(part).is_some())).unwrap_or(true);
        !has_subquery && !value.is_volatile() && !needs_guard(value, &schema)
    };
    is_of_group && expressions(join).all(is_plain)
}

fn expressions(join: &Join) -> impl Iterator<Item = &Expr> {
    join.on.iter().flat_map(|(left, right)| [left, right]).chain(&join.filter)
}

impl Group {
    /// Orders the joins within each input, and makes each input a part. Returns `None` if the group keeps its written
    /// order: it has no choice, has too many inputs, or has a column whose input is not certain.
    fn new(written: Written, result: Vec<Column>, chooser: &mut dyn JoinChooser) -> Result<Option<Self>> {
        if !(3..=INPUTS_MAX).contains(&(written.inputs.len() + written.restrictions.len())) {
            return Ok(None);
        }
        let Some(owners) = written.owners() else { return Ok(None) };
        if !written.columns().chain(&result).all(|column| owners.contains_key(column)) {
            return Ok(None);
        }

        let inputs_of = |value: &Expr| value.column_refs().into_iter().fold(0, |all, column| all | owners[column]);
        let mut group = Self { parts: Vec::new(), conditions: Vec::new(), restrictions: Vec::new(), result };
        for (left, right) in written.keys {
            let test = left.clone().eq(right.clone());
            let operands = Some([(inputs_of(&left), left), (inputs_of(&right), right)]);
            group.conditions.push(Condition { inputs: inputs_of(&test), test, operands });
        }
        for test in written.filters {
            group.conditions.push(Condition { inputs: inputs_of(&test), test, operands: None });
        }
        for (at, join) in written.restrictions.into_iter().enumerate() {
            let inputs = expressions(&join).fold(0, |all, value| all | inputs_of(value));
            let right = super::ordered(LogicalPlan::clone(&join.right), chooser)?;
            group.restrictions.push(Restriction { inputs, own_bit: 1 << (written.inputs.len() + at), join, right });
        }
        for (at, input) in written.inputs.into_iter().enumerate() {
            group.parts.push(Part { inputs: 1 << at, rows: super::ordered(input, chooser)? });
        }
        Ok(Some(group))
    }

    fn next_step(&self, chooser: &mut dyn JoinChooser) -> Option<NextJoin> {
        let mut steps = Vec::new();
        let mut descriptions = Vec::new();
        for (first, part) in self.parts.iter().enumerate() {
            let own = &part.rows.estimate;
            for (second, other) in self.parts.iter().enumerate().skip(first + 1) {
                let (keys, filters) = self.between(part, other);
                steps.push(NextJoin::Join { first, second });
                descriptions.push(JoinStep {
                    inputs: part.inputs | other.inputs,
                    sides: [&part.rows.plan, &other.rows.plan],
                    rows: Matches::new(own, &other.rows.estimate, &keys, filters.len()).rows(JoinType::Inner),
                    keys,
                    join_type: JoinType::Inner,
                });
            }
            for (restriction, Restriction { inputs, own_bit, join, right }) in self.restrictions.iter().enumerate() {
                if inputs & !part.inputs == 0 {
                    steps.push(NextJoin::Restrict { part: first, restriction });
                    descriptions.push(JoinStep {
                        inputs: part.inputs | own_bit,
                        sides: [&part.rows.plan, &right.plan],
                        rows: Matches::of_join(join, own, &right.estimate).rows(join.join_type),
                        keys: join.on.iter().map(|(left, right)| (left, right)).collect(),
                        join_type: join.join_type,
                    });
                }
            }
        }
        (!steps.is_empty()).then(|| steps.swap_remove(chooser.choose(&descriptions)))
    }

    /// The keys and the other conditions of a join of two parts.
    fn between(&self, left: &Part, right: &Part) -> (Vec<(&Expr, &Expr)>, Vec<&Expr>) {
        let is_of = |inputs: Inputs, part: &Part| inputs != 0 && inputs & !part.inputs == 0;
        let mut keys = Vec::new();
        let mut filters = Vec::new();
        for condition in self.conditions.iter().filter(|own| own.inputs & !(left.inputs | right.inputs) == 0) {
            match &condition.operands {
                Some([one, other]) if is_of(one.0, left) && is_of(other.0, right) => keys.push((&one.1, &other.1)),
                Some([one, other]) if is_of(other.0, left) && is_of(one.0, right) => keys.push((&other.1, &one.1)),
                _ => filters.push(&condition.test),
            }
        }
        (keys, filters)
    }

    fn perform(&mut self, step: NextJoin, chooser: &dyn JoinChooser) -> Result<()> {
        let (inputs, rows) = match step {
            NextJoin::Join { first, second } => {
                let right = self.parts.remove(second);
                let left = self.parts.remove(first);
                let (keys, filters) = self.between(&left, &right);
                let on = keys.into_iter().map(|(left, right)| (left.clone(), right.clone())).collect();
                let filter = conjunction(filters.into_iter().cloned());

                let inputs = left.inputs | right.inputs;
                self.conditions.retain(|condition| condition.inputs & !inputs != 0);
                let kind = (JoinType::Inner, NullEquality::NullEqualsNothing);
                (inputs, joined(left.rows, right.rows, on, filter, kind, chooser)?)
            }
            NextJoin::Restrict { part, restriction } => {
                let left = self.parts.remove(part);
                let Restriction { join, right, .. } = self.restrictions.remove(restriction);
                let kind = (join.join_type, join.null_equality);
                (left.inputs, joined(left.rows, right, join.on, join.filter, kind, chooser)?)
            }
        };

        let is_last = self.parts.is_empty() && self.restrictions.is_empty();
        let rows = if is_last { rows } else { self.without_unused_columns(rows)? };
        self.parts.push(Part { inputs, rows });
        Ok(())
    }

    fn without_unused_columns(&self, rows: Ordered) -> Result<Ordered> {
        let restricting = self.restrictions.iter().flat_map(|restriction| expressions(&restriction.join));
        let tests = self.conditions.iter().map(|condition| &condition.test).chain(restricting);
        let used: HashSet<&Column> = tests.flat_map(Expr::column_refs).chain(&self.result).collect();

        let mut columns = rows.plan.schema().columns();
        columns.retain(|column| used.contains(column));
        rows.with_columns(columns)
    }
}

fn joined(
    left: Ordered,
    right: Ordered,
    on: Vec<(Expr, Expr)>,
    filter: Option<Expr>,
    (join_type, nulls): (JoinType, NullEquality),
    chooser: &dyn JoinChooser,
) -> Result<Ordered> {
    let left_plan = Arc::new(left.plan);
    let right_plan = Arc::new(right.plan);
    let join = Join::try_new(left_plan, right_plan, on, filter, join_type, JoinConstraint::On, nulls, false)?;
    with_chosen_sides(join, &left.estimate, &right.estimate, chooser)
}
