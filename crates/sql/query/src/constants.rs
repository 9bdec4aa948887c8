//! Interprets constants by the type of the other operand, as PostgreSQL does.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable, Operator, cast, lit};
use daybook_types::uuid_of_text;

use crate::functions::{bytea_of_text, failure, uuid_input};
use crate::types::PG_TYPE_KEY;
use crate::typing::is_untyped;

pub(crate) fn is_comparison(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

/// Reads the strings among `operands` as `boolean`, `bytea` or `uuid` if another operand has that type.
pub(crate) fn read_strings(operands: &mut [(&mut Expr, &DFSchema)]) -> Result<()> {
    let Some((other, schema)) = operands.iter().find(|(value, _)| !is_untyped(value)) else { return Ok(()) };
    if !operands.iter().any(|(value, _)| is_untyped(value)) {
        return Ok(());
    }
    let (kind, is_uuid) = (other.get_type(*schema), is_uuid(other, schema));
    for (value, _) in operands {
        let Expr::Literal(ScalarValue::Utf8(Some(text)), None) = &**value else { continue };
        let invalid = |name: &str| failure("22P02", format!("invalid input syntax for type {name}: \"{text:.80}\""));
        **value = match kind {
            Ok(DataType::Boolean) => cast(lit(text), DataType::Boolean),
            Ok(DataType::Binary) => lit(bytea_of_text(text).ok_or_else(|| invalid("bytea"))?),
            _ if is_uuid => lit(uuid_of_text(text).ok_or_else(|| invalid("uuid"))?.to_string()),
            _ => break,
        };
    }
    Ok(())
}

/// A choice among UUIDs is a UUID. DataFusion would drop the annotation that tells it from text.
pub(crate) fn keep_uuid(expr: Expr, schema: &DFSchema) -> Expr {
    let mut choices: Vec<&Expr> = match &expr {
        Expr::Case(case) => {
            case.when_then_expr.iter().map(|(_, then)| &**then).chain(case.else_expr.as_deref()).collect()
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "nullif" | "greatest" | "least") => {
            call.args.iter().collect()
        }
        _ => return expr,
    };
    choices.retain(|value| !is_untyped(value));
    if !choices.is_empty() && choices.iter().all(|value| is_uuid(value, schema)) {
        uuid_input().call(vec![expr])
    } else {
        expr
    }
}

pub(crate) fn is_uuid(value: &Expr, schema: &DFSchema) -> bool {
    value.to_field(schema).is_ok_and(|(_, field)| field.metadata().get(PG_TYPE_KEY).is_some_and(|kind| kind == "uuid"))
}
