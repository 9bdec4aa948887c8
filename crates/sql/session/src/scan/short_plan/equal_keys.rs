//! Finds the rows with equal keys, for the joins and the `GROUP BY` of short plans. These plans read at most about a
//! thousand rows. For so few, sorting needs less preparation than a hash table.
//!
//! A *short plan* runs a query of a few rows without a physical plan of DataFusion. `Compiler` (`short_plan.rs`)
//! translates a logical plan into one, and its `state` is DataFusion's session. A `Computed` is a compiled expression.
//! Any `None` here makes the query use a physical plan instead.

use std::cmp::Ordering;

use datafusion::arrow::array::{ArrayRef, DynComparator, make_comparator};
use datafusion::arrow::compute::SortOptions;
use datafusion::common::DFSchema;
use datafusion::logical_expr::{Expr, ExprSchemable};

use super::{Compiler, ROWS_MAX};
use crate::scan::computed::Computed;

/// Compares a row of one list of columns with a row of another.
struct KeyOrder(Vec<DynComparator>);

impl Compiler<'_> {
    /// Compiles a key of a join or a group. Returns `None` for floating-point and nested types, in which equal values,
    /// such as 0 and -0, can have different bytes.
    pub(super) fn key(&self, key: &Expr, columns: &DFSchema) -> Option<Computed> {
        let kind = key.get_type(columns).ok()?;
        (!kind.is_floating() && !kind.is_nested()).then(|| Computed::compile(key, columns, self.state))?
    }
}

/// The rows of each key, in the order of their first rows. NULL equals NULL.
pub(super) fn groups(keys: &[ArrayRef], rows: usize) -> Option<Vec<Vec<u32>>> {
    let order = KeyOrder::of(keys, keys)?;
    let sorted = order.sorted(rows)?;

    let groups = sorted.chunk_by(|first, second| order.compare(*first, *second).is_eq());
    let mut groups = Vec::from_iter(groups.map(<[u32]>::to_vec));
    groups.sort_unstable_by_key(|rows| rows[0]);
    Some(groups)
}

/// The pairs of rows whose keys are equal and not NULL, in the order of the first side. Each side has its keys and its number
/// of rows. `None` if the pairs are too many.
pub(super) fn pairs(first: (&[ArrayRef], usize), second: (&[ArrayRef], usize)) -> Option<Vec<(u32, u32)>> {
    let sorted = KeyOrder::of(second.0, second.0)?.sorted(second.1)?;
    let order = KeyOrder::of(first.0, second.0)?;

    let mut pairs = Vec::new();
    for row in 0..u32::try_from(first.1).ok()? {
        if first.0.iter().any(|key| key.data_type().is_null() || key.is_null(row as usize)) {
            continue;
        }
        let start = sorted.partition_point(|other| order.compare(row, *other).is_gt());
        let partners = sorted[start..].iter().take_while(|other| order.compare(row, **other).is_eq());
        pairs.extend(partners.map(|other| (row, *other)));
        if pairs.len() > ROWS_MAX {
            return None;
        }
    }
    Some(pairs)
}

impl KeyOrder {
    fn of(first: &[ArrayRef], second: &[ArrayRef]) -> Option<Self> {
        let column = |(first, second): (&ArrayRef, &ArrayRef)| {
            let is_same_type = first.data_type() == second.data_type();
            is_same_type.then(|| make_comparator(first, second, SortOptions::default()).ok())?
        };
        first.iter().zip(second).map(column).collect::<Option<_>>().map(Self)
    }

    fn compare(&self, first: u32, second: u32) -> Ordering {
        let mut orders = self.0.iter().map(|compare| compare(first as usize, second as usize));
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }

    /// Equal rows keep their order. Both lists of columns must be the same.
    fn sorted(&self, rows: usize) -> Option<Vec<u32>> {
        let mut sorted = Vec::from_iter(0..u32::try_from(rows).ok()?);
        sorted.sort_by(|first, second| self.compare(*first, *second));
        Some(sorted)
    }
}
