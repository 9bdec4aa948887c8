//! Parameters whose type the planner could not infer.
//!
//! The client sends them as text. PostgreSQL gives them the type of the other operands, so they are converted to it here.
//!
//! For example, a text `$1` that is combined with an integer column is cast to an integer. An `Operand` is an
//! expression with the schema of its input.

use std::mem::take;

use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::Expr;
use daybook_function::uuid_input;

use super::numbers::{Operand, common, convert, element, number_types, type_of};
use super::uuids::holds_uuids;

/// Converts the text parameters among `operands` if the others are UUIDs or numbers.
pub(super) fn read_texts(operands: &mut [Operand<'_>]) -> Result<()> {
    let has_arrays = operands.iter().any(|(value, schema)| type_of(value, schema).is_nested());
    let (texts, mut others): (Vec<_>, Vec<_>) = operands
        .iter_mut()
        .map(|(value, schema)| (&mut **value, *schema))
        .partition(|(value, schema)| is_text(value, schema));
    for (value, schema) in texts {
        if others.iter().any(|(other, schema)| holds_uuids(other, schema)) {
            *value = uuid_input().call(vec![take(value)]);
        } else if !has_arrays
            && let Some(kind) = number_types(&mut others)?.map(|kinds| common(&kinds, true))
            // Beside a decimal, any text is read as `numeric`.
            && (kind.is_integer() || kind.is_floating())
        {
            *value = convert(take(value), &kind, schema)?;
        }
    }
    Ok(())
}

pub(super) fn is_text(value: &Expr, schema: &DFSchema) -> bool {
    matches!(value, Expr::Placeholder(_)) && element(&type_of(value, schema)).is_string() && !holds_uuids(value, schema)
}
