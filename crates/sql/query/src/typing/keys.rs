//! Replaces values by *keys* where they are compared, sorted or grouped, if Arrow would order them differently from
//! PostgreSQL.
//!
//! For example, the `numeric` values 1.0 and 1.00 are equal but have different bytes, and so do the floats 0 and -0.
//! The key is a function of the value whose result Arrow compares correctly. Types without such a difference are left
//! as they are, so that scans can still use their conditions.
//!
//! `compared_text` handles texts that have a comparison of their own, such as an enum, which sorts in the order of its
//! labels. An `Operand` is an expression with the schema of its input.

use std::mem::take;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::{Expr, SortExpr};
use daybook_function::{has_key, has_sort_key, sort_key};

use super::constants::read_strings;
use super::numbers::{Operand, convert, convert_all, digits, for_operator, number_types, type_of};
use super::{compared_text, json, times, uuids};

/// Replaces the operands of a comparison by values whose order in Arrow is their order in PostgreSQL.
pub(super) fn comparable(operands: &mut [Operand<'_>]) -> Result<()> {
    read_strings(operands)?;
    compared_text::equatable(operands)?;
    uuids::read_constants(operands)?;
    times::unify(operands)?;
    json::comparable(operands)?;
    if let Some(kinds) = number_types(operands)? {
        // The optimizer and the scans recognize comparisons of plain columns, so integers and Arrow decimals are not
        // converted among themselves. `digits` is `None` for all other types, such as floats and our `numeric`.
        let to = for_operator(&kinds);
        if digits(&to).is_none()
            || to.is_decimal() && operands.iter().any(|(value, schema)| digits(&type_of(value, schema)).is_none())
        {
            convert_all(operands, &to)?;
        }
    }
    // DataFusion's comparisons of floats already treat -0 as 0.
    if let Some(kind) = keyed_type(operands).filter(|kind| !kind.is_floating()) {
        for (value, schema) in operands {
            **value = sort_key(convert(take(*value), &kind, schema)?);
        }
    }
    Ok(())
}

/// Replaces a value by the key with which it is sorted and partitioned.
pub(super) fn key(value: &mut Expr, schema: &DFSchema) {
    if compared_text::needs_key(value, schema) {
        compared_text::key(value, schema);
    }
    if has_sort_key(&type_of(value, schema)) {
        *value = sort_key(take(value));
    } else if json::is_jsonb(value, schema) {
        *value = json::key(take(value));
    }
}

/// Replaces each value of an `ORDER BY` by its key. Also removes repeated keys, on which some of DataFusion's operators
/// fail.
pub(super) fn order_keys(order: &mut Vec<SortExpr>, schema: &DFSchema) {
    for mut next in take(order) {
        compared_text::order_key(&mut next.expr, schema);
        key(&mut next.expr, schema);
        if order.iter().all(|earlier| earlier.expr != next.expr) {
            order.push(next);
        }
    }
}

pub(crate) fn needs_key(value: &Expr, schema: &DFSchema) -> bool {
    has_key(&type_of(value, schema)) || json::is_jsonb(value, schema) || compared_text::needs_key(value, schema)
}

/// The common type of the operands, if it has a sort key.
pub(super) fn keyed_type(operands: &[Operand<'_>]) -> Option<DataType> {
    let kinds = operands.iter().map(|(value, schema)| type_of(value, schema)).filter(has_sort_key);
    kinds.reduce(|one, other| comparison_coercion(&one, &other).unwrap_or(one))
}
