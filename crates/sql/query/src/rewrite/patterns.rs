//! Turns the operators for regular expressions, such as `~` and `SIMILAR TO`, into calls of our own functions.
//! DataFusion would use Rust's `regex` crate, whose syntax and choice of matches differ from PostgreSQL's.

use datafusion::sql::sqlparser::ast::BinaryOperator::{PGRegexIMatch, PGRegexMatch, PGRegexNotIMatch, PGRegexNotMatch};
use datafusion::sql::sqlparser::ast::{Expr, UnaryOperator, Value};

use super::literals::string;
use crate::build::call;

pub(super) fn as_call(expr: &mut Expr) {
    let text = |text: &str| Expr::value(Value::SingleQuotedString(text.to_owned()));
    let (value, pattern, flags, is_negated) = match &*expr {
        Expr::BinaryOp {
            left,
            op: op @ (PGRegexMatch | PGRegexIMatch | PGRegexNotMatch | PGRegexNotIMatch),
            right,
        } => {
            let flags = if matches!(op, PGRegexIMatch | PGRegexNotIMatch) { "i" } else { "" };
            (left, (**right).clone(), flags, matches!(op, PGRegexNotMatch | PGRegexNotIMatch))
        }
        Expr::SimilarTo { negated, expr: value, pattern, escape_char } => {
            let escape = escape_char.clone().map_or_else(|| text("\\"), |escape| *escape);
            (value, call("similar_to_escape", vec![(**pattern).clone(), escape]), "", *negated)
        }
        Expr::Substring {
            expr: value, substring_from: Some(pattern), substring_for: escape, shorthand: false, ..
        } if string(pattern).is_some() && escape.as_deref().is_none_or(|escape| string(escape).is_some()) => {
            let pattern = escape.iter().fold((**pattern).clone(), |pattern, escape| {
                call("similar_to_escape", vec![pattern, (**escape).clone()])
            });
            *expr = call("regexp_substring", vec![(**value).clone(), pattern]);
            return;
        }
        _ => return,
    };
    let test = call("daybook_matches", vec![(**value).clone(), pattern, text(flags)]);
    *expr = if is_negated {
        Expr::Nested(Box::new(Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(test) }))
    } else {
        test
    };
}
