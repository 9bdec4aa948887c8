//! The joins of a short plan.
//!
//! Take `orders o JOIN customers c ON c.id = o.customer WHERE o.id = 7`. The *outer* input, here `orders`, is read
//! first, and has the customer 42. The *inner* input was compiled as if it had the condition `c.id = $n`, so it looks
//! up one key when the join sets that parameter to 42. It may return more rows, because the join compares the keys
//! itself to find the *partners* of each row.
//!
//! The compiler tries both orders, and keeps the one that reads fewer rows.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{JoinType, NullEquality, ScalarValue};
use datafusion::logical_expr::{Expr, Join, LogicalPlan};

use super::compile::{Compiler, ROWS_OF_LIST, ROWS_OF_RELATION_MIN, Wanted};
use super::expression::{Expression, batch, evaluate_all};
use super::row_order::{groups, pairs, taken};
use super::{Node, Operator, Outcome, Refusal, Run};
use crate::scan::index_scan::needs_a_value;
use crate::scan::join_sides::Sides;

/// This many pairs take about as long as reading one row.
const PAIRS_PER_ROW: usize = 4;

#[derive(Debug)]
struct LookupJoin {
    outer: Side,
    inner: Side,
    /// Which input of the query is the outer one. `sides.order(left, right)` returns the outer value first. Applied
    /// again, it restores the order.
    sides: Sides,
    /// The inner side gets the keys of the outer one like parameters. These are their indexes in `Run::values`. There
    /// are none if the join needs all inner rows, also those without a partner.
    key_values: Vec<usize>,
    kind: Kind,
    /// Which input is *preserved*, so that `kind` is about its rows: the right one of a right join, and otherwise the
    /// left one. `preserved.order(left, right)` returns it first. This is independent of which input is read first.
    preserved: Sides,
    /// The condition besides the keys, with the columns of both sides.
    filter: Option<(Expression, SchemaRef)>,
    schema: SchemaRef,
}

#[derive(Debug)]
struct Side {
    node: Node,
    keys: Vec<Expression>,
}

/// What the join returns for a row of the preserved side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// One row for each partner.
    Inner,
    /// One row for each partner, or one row with NULL if there is no partner.
    Outer,
    /// The row, if it has a partner.
    Semi,
    /// The row, if it has none.
    Anti,
}

/// The rows of one side, with their keys.
struct SideRows {
    rows: RecordBatch,
    keys: Vec<ArrayRef>,
}

impl Compiler<'_> {
    pub(super) fn join(&mut self, join: &Join, wanted: &Wanted) -> Outcome<Node> {
        let (kind, preserved) = kind_of(join)?;
        // The optimizer does not see that a list of parameters drops the rows without a partner.
        let (_, other) = preserved.order(&join.left, &join.right);
        if kind == Kind::Outer && wanted.terms.iter().any(|term| needs_a_value(term, other.schema(), self.state)) {
            return self.join(&Join { join_type: JoinType::Inner, ..join.clone() }, wanted);
        }

        let (first, second) = preserved.order(Sides::OuterIsLeft, Sides::OuterIsRight);

        let mut best = self.join_from(join, first, wanted);
        let is_final = |best: &LookupJoin| !self.may_choose() || best.cost() <= 2 * ROWS_OF_LIST;
        if !best.as_ref().is_ok_and(is_final)
            && let Ok(other) = self.join_from(join, second, wanted)
            && !best.as_ref().is_ok_and(|best| best.cost() <= other.cost())
        {
            best = Ok(other);
        }

        let best = best?;
        let cost = best.cost();
        Ok(Node::new(best, cost))
    }

    /// Compiles the join for one order of its inputs.
    fn join_from(&mut self, join: &Join, sides: Sides, wanted: &Wanted) -> Outcome<LookupJoin> {
        let (kind, preserved) = kind_of(join)?;
        // Rows of the preserved side may be omitted, and in an inner join those of both sides. On the other side of an
        // outer join, omitting a row would add a result row with NULL.
        let (is_left_preserved, is_right_preserved) = preserved.order(true, kind == Kind::Inner);
        let of_side = |side: &LogicalPlan, is_preserved: bool| match is_preserved {
            true => wanted.of_side(side.schema()),
            false => Wanted::default(),
        };
        let (of_outer, of_inner) =
            sides.order(of_side(&join.left, is_left_preserved), of_side(&join.right, is_right_preserved));
        let (outer_plan, inner_plan) = sides.order(&join.left, &join.right);
        let (outer_keys, inner_keys): (Vec<_>, Vec<_>) =
            join.on.iter().map(|(left, right)| sides.order(left, right)).unzip();
        let outer = self.side(outer_plan, &outer_keys, of_outer)?;

        // Only the outer side can end early, because each of its rows needs all its partners.
        let mut of_inner = Wanted::with_terms(of_inner.terms);
        let mut key_values = Vec::new();
        for key in inner_keys.iter().filter(|_| sides.needs_only_partners(join)) {
            let (at, parameter) = self.new_value(None);
            self.join_values.insert(at);
            key_values.push(at);
            of_inner.terms.push(Expr::clone(key).eq(parameter));
        }
        let inner = self.side(inner_plan, &inner_keys, of_inner)?;

        let filter = match &join.filter {
            Some(filter) => {
                let columns = join.left.schema().join(join.right.schema())?;
                Some((self.expression(filter, &columns)?, Arc::clone(columns.inner())))
            }
            None => None,
        };
        let schema = Arc::clone(join.schema.inner());
        Ok(LookupJoin { outer, inner, sides, key_values, kind, preserved, filter, schema })
    }

    fn side(&mut self, plan: &LogicalPlan, keys: &[&Expr], wanted: Wanted) -> Outcome<Side> {
        Ok(Side { node: self.node(plan, wanted)?, keys: self.keys(keys.iter().copied(), plan.schema())? })
    }
}

impl Operator for LookupJoin {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<RecordBatch> {
        let outer = self.outer.rows(run)?;
        for (key, at) in outer.keys.iter().zip(&self.key_values) {
            run.values[*at] = value_or_list(key)?;
        }
        let inner = self.inner.rows(run)?;

        let (left, right) = self.sides.order(outer, inner);
        let (preserved, other) = self.preserved.order(left, right);
        let pairs_max = run.rows_left * PAIRS_PER_ROW;
        let equal =
            pairs((&preserved.keys, preserved.rows.num_rows()), (&other.keys, other.rows.num_rows()), pairs_max)?;
        run.spend(equal.len() / PAIRS_PER_ROW)?;
        let preserved = preserved.rows;
        let other = other.rows;
        let mut partners = Vec::from_iter(equal.into_iter().map(|(row, partner)| (row, Some(partner))));

        if let Some((filter, schema)) = &self.filter {
            let passes = filter.test(&self.combined(schema, &preserved, &other, &partners)?, run)?;
            let mut passes = passes.iter();
            partners.retain(|_| passes.next() == Some(Some(true)));
        }

        let mut has_partner = vec![false; preserved.num_rows()];
        partners.iter().for_each(|(row, _)| has_partner[*row as usize] = true);
        let rows_with = |wanted: bool| (0..).zip(&has_partner).filter(move |(_, has)| **has == wanted).map(|own| own.0);
        match self.kind {
            Kind::Inner => {}
            Kind::Outer => {
                partners.extend(rows_with(false).map(|row| (row, None)));
                partners.sort_by_key(|(row, _)| *row);
            }
            Kind::Semi | Kind::Anti => {
                let rows = UInt32Array::from_iter_values(rows_with(self.kind == Kind::Semi));
                return batch(&self.schema, taken(&preserved, &rows)?, rows.len());
            }
        }
        self.combined(&self.schema, &preserved, &other, &partners)
    }
}

impl LookupJoin {
    /// Each outer row causes a lookup of the inner side, unless that is read completely.
    fn cost(&self) -> u64 {
        match self.inner.node.cost {
            inner @ ROWS_OF_RELATION_MIN.. => self.outer.node.cost.saturating_add(inner),
            inner => self.outer.node.cost.saturating_mul(inner + 1),
        }
    }

    /// The columns of the left and of the right side, for each pair of a preserved row and its partner.
    fn combined(
        &self,
        schema: &SchemaRef,
        preserved: &RecordBatch,
        other: &RecordBatch,
        partners: &[(u32, Option<u32>)],
    ) -> Outcome<RecordBatch> {
        let preserved = taken(preserved, &UInt32Array::from_iter_values(partners.iter().map(|(row, _)| *row)))?;
        let other = taken(other, &UInt32Array::from_iter(partners.iter().map(|(_, partner)| *partner)))?;
        let (left, right) = self.preserved.order(preserved, other);
        batch(schema, [left, right].concat(), partners.len())
    }
}

impl Side {
    fn rows(&self, run: &mut Run<'_>) -> Outcome<SideRows> {
        let rows = self.node.rows(run)?;
        Ok(SideRows { keys: evaluate_all(&self.keys, &rows, run)?, rows })
    }
}

/// The kind of the join, and its preserved side: `OuterIsLeft` here only means the left one.
fn kind_of(join: &Join) -> Outcome<(Kind, Sides)> {
    if join.null_aware || join.null_equality != NullEquality::NullEqualsNothing {
        return Err(Refusal::Operator);
    }
    Ok(match join.join_type {
        JoinType::Inner => (Kind::Inner, Sides::OuterIsLeft),
        JoinType::Left => (Kind::Outer, Sides::OuterIsLeft),
        JoinType::Right => (Kind::Outer, Sides::OuterIsRight),
        JoinType::LeftSemi => (Kind::Semi, Sides::OuterIsLeft),
        JoinType::RightSemi => (Kind::Semi, Sides::OuterIsRight),
        JoinType::LeftAnti => (Kind::Anti, Sides::OuterIsLeft),
        JoinType::RightAnti => (Kind::Anti, Sides::OuterIsRight),
        JoinType::Full | JoinType::LeftMark | JoinType::RightMark => return Err(Refusal::Operator),
    })
}

/// The only value of `keys`, or else the list of its distinct values. NULL finds no row.
fn value_or_list(keys: &ArrayRef) -> Outcome<ScalarValue> {
    Ok(match keys.len() {
        0 => ScalarValue::try_new_null(keys.data_type())?,
        1 => ScalarValue::try_from_array(keys, 0)?,
        count => {
            let groups = groups(std::slice::from_ref(keys), count)?;
            let distinct = take(keys, &UInt32Array::from_iter_values(groups.iter().map(|rows| rows[0])), None)?;
            SingleRowListArrayBuilder::new(distinct).build_list_scalar()
        }
    })
}
