//! Converts dates, times and intervals to one type where they are compared or combined, as in `coalesce(day, now())`.
//! It chooses the type that PostgreSQL would choose.
//!
//! DataFusion would choose nanoseconds, which only cover the years 1677 to 2262, and could drop the time zone.

use std::mem::take;

use datafusion::common::Result;
use datafusion::logical_expr::cast;
use daybook_function::{Type, failure};
use daybook_text::sqlstate;

use super::numbers::{Operand, element, type_of, with_element};

/// Casts all operands to the greatest of their temporal types, in the order of [`Type`]. For example, a `date` beside a
/// `timestamp` becomes a `timestamp`.
pub(super) fn unify(operands: &mut [Operand<'_>]) -> Result<()> {
    let kinds: Vec<_> = operands.iter().map(|(value, schema)| type_of(value, schema)).collect();
    let elements = kinds.iter().map(element).filter(|kind| kind.is_temporal());
    let Some(common) = elements.max_by_key(|kind| Type::of(kind)) else { return Ok(()) };
    let has_arrays = kinds.iter().any(|kind| kind.is_nested());
    for ((value, _), kind) in operands.iter_mut().zip(&kinds) {
        let from = Type::of(element(kind));
        let to = Type::of(common);
        // Beside an array, a constant or a parameter can be an array or an element.
        if kind == common || kind.is_null() || has_arrays && (from == to || !element(kind).is_temporal()) {
            continue;
        }
        // `cost` is `None` if PostgreSQL has no implicit cast between the two types.
        if from.cost(&to).is_none() {
            return Err(failure(
                sqlstate::DATATYPE_MISMATCH,
                format!("types {from} and {to} cannot be matched; add a cast"),
            ));
        }
        **value = cast(take(*value), with_element(kind, common));
    }
    Ok(())
}
