//! Gives a string constant the type of the other operand, as PostgreSQL does. In `active = 'yes'`, the constant is a
//! `boolean`, and beside a `bytea` it is read as bytes. DataFusion would convert it by other rules. Other files of the
//! typing pass do the same for numbers, times and UUIDs.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable, Operator, cast, lit};
use daybook_function::{bytea_of_text, failure};
use daybook_text::sqlstate;

use crate::typing::is_untyped;

pub(crate) fn is_comparison(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

/// Reads the strings among `operands` as `boolean` or `bytea` if another operand has that type.
pub(crate) fn read_strings(operands: &mut [(&mut Expr, &DFSchema)]) -> Result<()> {
    let Some((other, schema)) = operands.iter().find(|(value, _)| !is_untyped(value)) else { return Ok(()) };
    if !operands.iter().any(|(value, _)| is_untyped(value)) {
        return Ok(());
    }
    let kind = other.get_type(*schema);
    for (value, _) in operands {
        let Expr::Literal(ScalarValue::Utf8(Some(text)), None) = &**value else { continue };
        let invalid = |name: &str| {
            failure(
                sqlstate::INVALID_TEXT_REPRESENTATION,
                format!("invalid input syntax for type {name}: \"{text:.80}\""),
            )
        };
        **value = match kind {
            Ok(DataType::Boolean) => cast(lit(text), DataType::Boolean),
            Ok(DataType::Binary) => lit(bytea_of_text(text).ok_or_else(|| invalid("bytea"))?),
            _ => break,
        };
    }
    Ok(())
}
