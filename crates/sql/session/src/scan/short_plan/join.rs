//! Compiles and runs a join in a *short plan*, which reads a few rows by keys without a physical plan of DataFusion.
//!
//! Take `orders o JOIN customers c ON c.id = o.customer WHERE o.id = 7`. The *outer* input, here `orders`, is read
//! first, and has the customer 42. The *inner* input was compiled as if it had the condition `c.id = $n`, so it looks
//! up one key when the join sets that parameter to 42. It may return more rows, because the join compares the keys
//! itself to find the *partners* of each row.
//!
//! `Compiler` (`short_plan.rs`) calls `join` once for a plan, which tries both orders and keeps the one that reads
//! fewer rows. Each execution calls `LookupJoin::rows`. Any `None` here makes the query use a physical plan instead.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, UInt32Array};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::utils::SingleRowListArrayBuilder;
use datafusion::common::{JoinType, NullEquality, ScalarValue};
use datafusion::logical_expr::{Expr, Join, LogicalPlan};

use super::equal_keys::{groups, pairs};
use super::{Compiler, Node, Run, Source, parameter};
use crate::scan::computed::{Computed, batch};
use crate::scan::join_sides::Sides;

/// A large row with many partners is copied for each of them.
const COPIED_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug)]
pub(super) struct LookupJoin {
    pub outer: Side,
    pub inner: Side,
    /// Which input of the query is the outer one. `sides.order(left, right)` returns the outer value first. Applied
    /// again, it restores the order.
    sides: Sides,
    /// The inner side gets the keys of the outer one like parameters. This is the index of the first of them in
    /// `Run::values`. `None` if the join needs all inner rows, also those without a partner.
    first_value: Option<usize>,
    kind: Kind,
    /// Which input is *preserved*, so that `kind` is about its rows: the right one of a right join, and otherwise the
    /// left one. `preserved.order(left, right)` returns it first. This is independent of which input is read first.
    preserved: Sides,
    /// The condition besides the keys, with the columns of both sides.
    filter: Option<(Computed, SchemaRef)>,
    schema: SchemaRef,
}

#[derive(Debug)]
pub(super) struct Side {
    pub node: Node,
    keys: Vec<Computed>,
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
    /// Chooses the side to begin with. Returns the join and about how many rows it reads. `terms` are conditions that
    /// hold for each result row that the query needs. They are passed down, so that a side can find its rows by a key
    /// or an index.
    pub(super) fn join(&mut self, join: &Join, terms: &[Expr]) -> Option<(Source, u64)> {
        let both = [Sides::OuterIsLeft, Sides::OuterIsRight].into_iter();
        let (best, cost) = both.filter_map(|sides| self.join_from(join, sides, terms)).min_by_key(|(_, cost)| *cost)?;
        Some((Source::Join(Box::new(best)), cost))
    }

    /// Compiles the join for one order of its inputs, and estimates how many rows it reads.
    fn join_from(&mut self, join: &Join, sides: Sides, terms: &[Expr]) -> Option<(LookupJoin, u64)> {
        let (kind, preserved) = kind_of(join)?;
        // The terms may restrict the preserved side, and in an inner join both sides. On the other side of an outer
        // join, omitting a row would add a result row with NULL.
        let (is_left_preserved, is_right_preserved) = preserved.order(true, kind == Kind::Inner);
        let (outer_terms, mut inner_terms) = sides.order(
            if is_left_preserved { terms_of(&join.left, terms) } else { Vec::new() },
            if is_right_preserved { terms_of(&join.right, terms) } else { Vec::new() },
        );
        let (outer_plan, inner_plan) = sides.order(&join.left, &join.right);
        let (outer_keys, inner_keys): (Vec<_>, Vec<_>) =
            join.on.iter().map(|(left, right)| sides.order(left, right)).unzip();
        let outer = self.side(outer_plan, &outer_keys, outer_terms)?;

        // An execution has one list of values: the parameters, the results of subqueries, and the keys of joins.
        // `value_count` is its length so far, so increasing it reserves places for the keys of this join.
        let first_value = sides.needs_only_partners(join).then_some(self.value_count);
        if let Some(first) = first_value {
            self.value_count += inner_keys.len();
            let lookups = inner_keys.iter().zip(first..).map(|(key, at)| Expr::clone(key).eq(parameter(at, None)));
            inner_terms.extend(lookups);
        }
        let inner = self.side(inner_plan, &inner_keys, inner_terms)?;

        let filter = match &join.filter {
            Some(filter) => {
                let columns = join.left.schema().join(join.right.schema()).ok()?;
                Some((Computed::compile(filter, &columns, self.state)?, Arc::clone(columns.inner())))
            }
            None => None,
        };
        // Each outer row is read once, and causes one lookup of the inner side.
        let cost = outer.node.cost.saturating_mul(inner.node.cost.saturating_add(1));
        let schema = Arc::clone(join.schema.inner());
        Some((LookupJoin { outer, inner, sides, first_value, kind, preserved, filter, schema }, cost))
    }

    fn side(&mut self, plan: &LogicalPlan, keys: &[&Expr], terms: Vec<Expr>) -> Option<Side> {
        let node = self.node(plan, terms)?;
        Some(Side { node, keys: keys.iter().map(|key| self.key(key, plan.schema())).collect::<Option<_>>()? })
    }
}

impl LookupJoin {
    pub fn rows(&self, run: &mut Run) -> Option<RecordBatch> {
        let outer = self.outer.rows(run)?;
        if let Some(first) = self.first_value {
            for (key, at) in outer.keys.iter().zip(first..) {
                run.values[at] = value_or_list(key)?;
            }
        }
        let inner = self.inner.rows(run)?;

        let (left, right) = self.sides.order(outer, inner);
        let (preserved, other) = self.preserved.order(left, right);
        let equal = pairs((&preserved.keys, preserved.rows.num_rows()), (&other.keys, other.rows.num_rows()))?;
        let preserved = preserved.rows;
        let other = other.rows;
        let mut partners = Vec::from_iter(equal.into_iter().map(|(row, partner)| (row, Some(partner))));

        if let Some((filter, schema)) = &self.filter {
            let passes = filter.evaluate(&self.combined(schema, &preserved, &other, &partners)?, &run.values)?;
            let mut passes = BooleanArray::iter(passes.as_boolean_opt()?);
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
                return batch(&self.schema, taken(&preserved, &rows)?.into_iter().map(Some), rows.len());
            }
        }
        self.combined(&self.schema, &preserved, &other, &partners)
    }

    /// The columns of the left and of the right side, for each pair of a preserved row and its partner.
    fn combined(
        &self,
        schema: &SchemaRef,
        preserved: &RecordBatch,
        other: &RecordBatch,
        partners: &[(u32, Option<u32>)],
    ) -> Option<RecordBatch> {
        let preserved = taken(preserved, &UInt32Array::from_iter_values(partners.iter().map(|(row, _)| *row)))?;
        let other = taken(other, &UInt32Array::from_iter(partners.iter().map(|(_, partner)| *partner)))?;
        let (left, right) = self.preserved.order(preserved, other);
        batch(schema, left.into_iter().chain(right).map(Some), partners.len())
    }
}

impl Side {
    fn rows(&self, run: &mut Run) -> Option<SideRows> {
        let rows = self.node.rows(run)?;
        let keys = self.keys.iter().map(|key| key.evaluate(&rows, &run.values)).collect::<Option<_>>()?;
        Some(SideRows { rows, keys })
    }
}

/// The kind of the join, and its preserved side: `OuterIsLeft` here only means the left one.
fn kind_of(join: &Join) -> Option<(Kind, Sides)> {
    if join.null_aware || join.null_equality != NullEquality::NullEqualsNothing {
        return None;
    }
    Some(match join.join_type {
        JoinType::Inner => (Kind::Inner, Sides::OuterIsLeft),
        JoinType::Left => (Kind::Outer, Sides::OuterIsLeft),
        JoinType::Right => (Kind::Outer, Sides::OuterIsRight),
        JoinType::LeftSemi => (Kind::Semi, Sides::OuterIsLeft),
        JoinType::RightSemi => (Kind::Semi, Sides::OuterIsRight),
        JoinType::LeftAnti => (Kind::Anti, Sides::OuterIsLeft),
        JoinType::RightAnti => (Kind::Anti, Sides::OuterIsRight),
        JoinType::Full | JoinType::LeftMark | JoinType::RightMark => return None,
    })
}

/// The `terms` that use only columns of `side`.
fn terms_of(side: &LogicalPlan, terms: &[Expr]) -> Vec<Expr> {
    let is_own = |term: &&Expr| term.column_refs().into_iter().all(|column| side.schema().has_column(column));
    terms.iter().filter(is_own).cloned().collect()
}

/// The only value of `keys`, or else the list of its distinct values. NULL finds no row.
fn value_or_list(keys: &ArrayRef) -> Option<ScalarValue> {
    match keys.len() {
        0 => ScalarValue::try_new_null(keys.data_type()).ok(),
        1 => ScalarValue::try_from_array(keys, 0).ok(),
        count => {
            let groups = groups(std::slice::from_ref(keys), count)?;
            let distinct = take(keys, &UInt32Array::from_iter_values(groups.iter().map(|rows| rows[0])), None).ok()?;
            Some(SingleRowListArrayBuilder::new(distinct).build_list_scalar())
        }
    }
}

/// The columns of `rows` at `indexes`, which can repeat and be NULL.
fn taken(rows: &RecordBatch, indexes: &UInt32Array) -> Option<Vec<ArrayRef>> {
    let mut copies = vec![0_usize; rows.num_rows()];
    indexes.iter().flatten().for_each(|row| copies[row as usize] += 1);
    if indexes.len() == 1 && copies == [1] {
        return Some(rows.columns().to_vec());
    }

    let copies_max = copies.into_iter().max().unwrap_or(0);
    if copies_max > 1 && rows.get_array_memory_size().saturating_mul(copies_max) > COPIED_BYTES_MAX {
        return None;
    }
    rows.columns().iter().map(|column| take(column, indexes, None).ok()).collect()
}
