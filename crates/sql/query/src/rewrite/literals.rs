//! Builds and reads string constants in a syntax tree, for the other rewrites. It also splits PostgreSQL's text form of
//! an array, such as `'{1,2}'`, into its elements, because DataFusion does not know that form.

use datafusion::sql::sqlparser::ast::{Expr, Value, ValueWithSpan};
use daybook_value::array_elements;

use crate::SqlError;

pub(super) fn text(text: &str) -> Expr {
    Expr::value(Value::SingleQuotedString(text.to_owned()))
}

/// The text of a string constant.
pub(super) fn string(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text),
            ..
        }) => Some(text),
        _ => None,
    }
}

/// `{1,2}`, the text of an array, as `'1', '2'`.
pub(super) fn array(text: &str) -> Result<Vec<Expr>, SqlError> {
    Ok(array_elements(text)?
        .into_iter()
        .map(|item| Expr::value(item.map_or(Value::Null, Value::SingleQuotedString)))
        .collect())
}
