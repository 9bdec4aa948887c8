//! Parameters as the offsets of a window frame, as in `ROWS $1 PRECEDING`. SQLAlchemy writes every offset in this way.
//!
//! The planner needs constants there. So the statement is first planned with the offset 0, which gives the types of its
//! parameters and its columns. That plan never runs. Each execution plans a copy of the query that has the values.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{Expr, Query, Value, ValueWithSpan, WindowFrameBound, WindowType};
use daybook_query::{SqlError, visit_expressions};
use daybook_statement::query::PARAMETERS_MAX;
use daybook_statement::{Kind, QueryStatement};

/// Replaces each such parameter by 0, and returns their indexes.
pub(super) fn replace_by_zero(query: &mut Query) -> Vec<usize> {
    let mut indexes = Vec::new();
    replace(query, &mut |index| {
        indexes.push(index);
        0
    });
    indexes
}

/// The copy of `query` with the values, and a new, empty statement. The cache of plans is keyed by the address of a
/// statement, so the copy does not get the plan for other values.
pub(crate) fn with_frame_offsets(
    query: &QueryStatement,
    parameters: &[ScalarValue],
) -> Result<(Arc<Kind>, QueryStatement), SqlError> {
    let mut copy = query.clone();
    let mut invalid = None;
    replace(&mut copy.query, &mut |index| {
        parameters.get(index).and_then(offset).unwrap_or_else(|| {
            invalid = Some(index + 1);
            0
        })
    });

    if let Some(number) = invalid {
        let message =
            format!("parameter ${number} is the offset of a window frame, so it must be an integer of at least 0");
        return Err(SqlError::unsupported(message).with_hint("write any other offset as a constant"));
    }
    Ok((Arc::new(Kind::Empty), copy))
}

fn offset(value: &ScalarValue) -> Option<u64> {
    let is_whole = value.data_type().is_integer() || value.data_type().is_string();
    let Ok(ScalarValue::UInt64(offset)) = value.cast_to(&DataType::UInt64) else { return None };
    offset.filter(|_| is_whole)
}

/// `value` gets the index of a parameter.
fn replace(query: &mut Query, value: &mut dyn FnMut(usize) -> u64) {
    visit_expressions(query, &mut |expr| {
        let Expr::Function(call) = expr else { return };
        let Some(WindowType::WindowSpec(window)) = &mut call.over else { return };
        let Some(frame) = &mut window.window_frame else { return };

        for bound in [Some(&mut frame.start_bound), frame.end_bound.as_mut()].into_iter().flatten() {
            if let WindowFrameBound::Preceding(Some(offset)) | WindowFrameBound::Following(Some(offset)) = bound
                && let Some(index) = parameter_index(offset)
            {
                **offset = Expr::value(Value::Number(value(index).to_string(), false));
            }
        }
    });
}

/// 0 for `$1`, also with a cast to an integer.
fn parameter_index(offset: &Expr) -> Option<usize> {
    use datafusion::sql::sqlparser::ast::DataType::{BigInt, Int, Integer, SmallInt};
    match offset {
        Expr::Cast { expr, data_type: SmallInt(_) | Int(_) | Integer(_) | BigInt(_), .. } => parameter_index(expr),
        Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) => {
            name.strip_prefix('$')?.parse::<usize>().ok().filter(|number| *number <= PARAMETERS_MAX)?.checked_sub(1)
        }
        _ => None,
    }
}
