//! Prints a syntax tree as text that is parsed to the same meaning.
//!
//! sqlparser's `Display` does not ensure that. If a quote follows a backslash or another quote, it assumes that the quote is
//! already escaped. So it prints the value `\' OR true --` as `'\' OR true --'`, and the rest of the value becomes SQL. It also
//! prints `- -1` as the comment `--1`. Code that puts a part of a tree into SQL text must therefore use [`printed`].

use std::fmt::Display;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, Ident, Query, Select, UnaryOperator, Value, VisitMut};

use crate::SqlError;
use crate::walk::ast::{Pass, walk};

pub fn printed_query(query: &Query) -> String {
    printed(query)
}

pub(crate) fn printed<T: Clone + Display + VisitMut>(node: &T) -> String {
    let mut escaped = node.clone();
    let _ = walk(&mut escaped, &mut Escape);
    escaped.to_string()
}

/// Doubles all quotes, because `Display` leaves a pair of them unchanged.
struct Escape;

impl Pass for Escape {
    fn visit_identifier(&mut self, name: &mut Ident) {
        if let Some(quote) = name.quote_style {
            name.value = name.value.replace(quote, &format!("{quote}{quote}"));
        }
    }

    fn visit_value(&mut self, value: &mut Value) {
        if let Value::SingleQuotedString(text) | Value::NationalStringLiteral(text) = value {
            *text = text.replace('\'', "''");
        }
    }

    /// Hints are comments, and have no effect.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        select.optimizer_hints.clear();
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if let Expr::UnaryOp { op, expr: operand } = expr
            && *op != UnaryOperator::Not
            && operand.to_string().starts_with(['-', '+', '~', '@', '|'])
        {
            **operand = Expr::Nested(operand.clone());
        }
        ControlFlow::Continue(())
    }
}
