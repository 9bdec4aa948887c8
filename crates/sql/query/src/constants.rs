//! Interprets constants by the type of the other operand, as PostgreSQL does.

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{Between, BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, cast};
use datafusion::optimizer::AnalyzerRule;
use daybook_types::uuid_of_text;

use crate::types::PG_TYPE_KEY;
use crate::walk_plan::rewrite;

/// Runs before type coercion. Boolean and uuid literals are normalized.
#[derive(Debug)]
pub(crate) struct PostgresConstants;

impl AnalyzerRule for PostgresConstants {
    fn name(&self) -> &'static str {
        "postgres_constants"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        rewrite(plan, &|mut expr, schema| {
            let (mut parts, compares): (Vec<&mut Expr>, _) = match &mut expr {
                Expr::BinaryExpr(BinaryExpr { left, op, right }) => (vec![left, right], is_comparison(*op)),
                Expr::Between(Between { expr, low, high, .. }) => (vec![expr, low, high], true),
                Expr::InList(list) => (std::iter::once(&mut *list.expr).chain(&mut list.list).collect(), true),
                _ => return Ok(Transformed::no(expr)),
            };
            let is_changed = compares && (beside_booleans(&mut parts, schema) || beside_values(&mut parts, schema));
            Ok(if is_changed { Transformed::yes(expr) } else { Transformed::no(expr) })
        })
    }
}

pub(crate) fn is_comparison(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

/// Whether something changed.
fn beside_values(parts: &mut [&mut Expr], schema: &DFSchema) -> bool {
    let is_text = |part: &Expr| matches!(part, Expr::Literal(ScalarValue::Utf8(Some(_)), _));
    let value = parts.iter().find(|part| !is_text(part)).and_then(|part| part.to_field(schema).ok());
    let Some((_, field)) = value else { return false };
    let mut is_changed = false;
    for part in parts {
        if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = &mut **part
            && let Some(read) = written_as(text, &field)
        {
            is_changed |= *text != read;
            *text = read;
        }
    }
    is_changed
}

/// Reads the strings in `flag = 't'` as booleans. Returns whether there are any.
pub(crate) fn beside_booleans(parts: &mut [&mut Expr], schema: &DFSchema) -> bool {
    let is_text = |part: &Expr| matches!(part, Expr::Literal(ScalarValue::Utf8(Some(_)), _));
    let is_mixed = parts.iter().any(|part| is_text(part))
        && parts.iter().any(|part| matches!(part.get_type(schema), Ok(DataType::Boolean)));
    for part in parts.iter_mut().filter(|part| is_mixed && is_text(part)) {
        **part = cast((**part).clone(), DataType::Boolean);
    }
    is_mixed
}

/// Normalizes `text` to the representation of the field's type.
fn written_as(text: &str, field: &Field) -> Option<String> {
    field.metadata().get(PG_TYPE_KEY).filter(|kind| *kind == "uuid")?;
    uuid_of_text(text).map(|uuid| uuid.to_string())
}
