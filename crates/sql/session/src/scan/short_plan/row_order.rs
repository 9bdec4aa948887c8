//! Compares and copies rows for the sorts, joins, groups and windows of a short plan. For so few rows, sorting needs less
//! preparation than a hash table, and rows from an index are sorted already.

use std::cmp::Ordering;

use datafusion::arrow::array::{Array, ArrayRef, DynComparator, RecordBatch, UInt32Array, make_comparator};
use datafusion::arrow::compute::{SortOptions, take_arrays};
use datafusion::common::DFSchema;
use datafusion::logical_expr::{Expr, SortExpr};

use super::compile::Compiler;
use super::expression::Expression;
use super::{Outcome, Refusal};

/// A large row with many partners is copied for each of them.
const COPIED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Compares a row of one list of columns with a row of another.
pub(super) struct RowOrder(Vec<DynComparator>);

impl Compiler<'_> {
    /// Compiles the keys of a join, a group or a partition. It refuses floating-point and nested types, in which equal
    /// values, such as 0 and -0, can have different bytes.
    pub(super) fn keys<'e>(
        &mut self,
        keys: impl IntoIterator<Item = &'e Expr>,
        columns: &DFSchema,
    ) -> Outcome<Vec<Expression>> {
        let keys = self.expressions(keys, columns)?;
        let is_exact = |key: &Expression| !key.data_type.is_floating() && !key.data_type.is_nested();
        if keys.iter().all(is_exact) { Ok(keys) } else { Err(Refusal::Expression) }
    }
}

impl RowOrder {
    /// The columns for which `options` has no element are ascending.
    pub fn of(first: &[ArrayRef], second: &[ArrayRef], options: &[SortOptions]) -> Outcome<Self> {
        let column = |(at, (first, second)): (usize, (&ArrayRef, &ArrayRef))| {
            if first.data_type() != second.data_type() {
                return Err(Refusal::Expression);
            }
            Ok(make_comparator(first, second, options.get(at).copied().unwrap_or_default())?)
        };
        first.iter().zip(second).enumerate().map(column).collect::<Outcome<_>>().map(Self)
    }

    pub fn compare(&self, first: u32, second: u32) -> Ordering {
        let mut orders = self.0.iter().map(|compare| compare(first as usize, second as usize));
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }

    /// Equal rows keep their order. Both lists of columns must be the same.
    pub fn sorted(&self, rows: usize) -> Vec<u32> {
        let mut sorted = Vec::from_iter((0..).take(rows));
        sorted.sort_by(|first, second| self.compare(*first, *second));
        sorted
    }
}

pub(super) fn options_of(key: &SortExpr) -> SortOptions {
    SortOptions::new(!key.asc, key.nulls_first)
}

/// The rows of each key, in the order of their first rows. NULL equals NULL.
pub(super) fn groups(keys: &[ArrayRef], rows: usize) -> Outcome<Vec<Vec<u32>>> {
    let order = RowOrder::of(keys, keys, &[])?;
    let sorted = order.sorted(rows);

    let groups = sorted.chunk_by(|first, second| order.compare(*first, *second).is_eq());
    let mut groups = Vec::from_iter(groups.map(<[u32]>::to_vec));
    groups.sort_unstable_by_key(|rows| rows[0]);
    Ok(groups)
}

/// The pairs of rows whose keys are equal and not NULL, in the order of the first side. Each side has its keys and its number
/// of rows.
pub(super) fn pairs(
    first: (&[ArrayRef], usize),
    second: (&[ArrayRef], usize),
    count_max: usize,
) -> Outcome<Vec<(u32, u32)>> {
    let sorted = RowOrder::of(second.0, second.0, &[])?.sorted(second.1);
    let order = RowOrder::of(first.0, second.0, &[])?;

    let mut pairs = Vec::new();
    for row in (0..).take(first.1) {
        if first.0.iter().any(|key| key.data_type().is_null() || key.is_null(row as usize)) {
            continue;
        }
        let start = sorted.partition_point(|other| order.compare(row, *other).is_gt());
        let partners = sorted[start..].iter().take_while(|other| order.compare(row, **other).is_eq());
        pairs.extend(partners.map(|other| (row, *other)));
        if pairs.len() > count_max {
            return Err(Refusal::TooManyRows);
        }
    }
    Ok(pairs)
}

/// The columns of `rows` at `indexes`, which can repeat and be NULL.
pub(super) fn taken(rows: &RecordBatch, indexes: &UInt32Array) -> Outcome<Vec<ArrayRef>> {
    if indexes.null_count() == 0 && indexes.values().iter().copied().eq((0..).take(indexes.len())) {
        return Ok(rows.slice(0, indexes.len()).columns().to_vec());
    }

    let mut copies = vec![0_usize; rows.num_rows()];
    indexes.iter().flatten().for_each(|row| copies[row as usize] += 1);
    if let Some(copies_max @ 2..) = copies.into_iter().max() {
        check_copies(rows.get_array_memory_size().saturating_mul(copies_max))?;
    }
    Ok(take_arrays(rows.columns(), indexes, None)?)
}

/// Gives up if copies of rows would need too many `bytes`.
pub(super) fn check_copies(bytes: usize) -> Outcome<()> {
    if bytes > COPIED_BYTES_MAX { Err(Refusal::TooManyRows) } else { Ok(()) }
}
