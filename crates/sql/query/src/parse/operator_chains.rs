//! Limits the length of chains such as `a + b + c + …` in a query.
//!
//! Each operator adds a level to the expression tree, which the planner traverses recursively. A long chain would
//! overflow the stack, and so end the process. Chains are therefore counted on the tokens, before a tree exists. Long
//! chains of `AND` and `OR` are common in generated queries, so these are allowed, and are rebuilt as balanced trees.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Value};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use daybook_text::sqlstate;

use crate::SqlError;
use crate::walk::ast::Pass;

/// The stack size of threads that plan or run queries, enough for the longest allowed chain of each kind.
pub const STACK_BYTES: usize = 64 * 1024 * 1024;

/// Such as `a + b + c`.
const OPERATORS_MAX: usize = 200;
/// Chains such as `a OR b OR c`, which are converted to a balanced tree.
const CONDITIONS_MAX: usize = 2000;
/// `SELECT … UNION SELECT …`
const SETS_MAX: usize = 200;

/// The counts within one pair of brackets.
#[derive(Default)]
struct Level {
    operators: usize,
    conditions: usize,
    sets: usize,
}

/// Checks chain lengths on the tokens, before a tree is built.
pub(crate) fn refuse_long(tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    let mut level = Level::default();
    let mut outer = Vec::new();
    for token in tokens {
        match &token.token {
            Token::LParen | Token::LBracket => outer.push(std::mem::take(&mut level)),
            Token::RParen | Token::RBracket => level = outer.pop().unwrap_or_default(),
            Token::Comma => {
                level.operators = 0;
                level.conditions = 0;
            }
            Token::Word(word) => match word.keyword {
                Keyword::AND | Keyword::OR => {
                    level.operators = 0;
                    level.conditions += 1;
                }
                Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT => level.sets += 1,
                Keyword::IS | Keyword::LIKE | Keyword::ILIKE | Keyword::SIMILAR | Keyword::COLLATE | Keyword::AT => {
                    level.operators += 1;
                }
                Keyword::SELECT
                | Keyword::FROM
                | Keyword::JOIN
                | Keyword::ON
                | Keyword::WHERE
                | Keyword::GROUP
                | Keyword::HAVING
                | Keyword::ORDER
                | Keyword::WHEN
                | Keyword::THEN
                | Keyword::ELSE => {
                    level.operators = 0;
                    level.conditions = 0;
                }
                _ => {}
            },
            token if is_operator(token) => level.operators += 1,
            _ => {}
        }
        let too_many = |what: &str, max: usize| {
            SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, format!("more than {max} consecutive {what}"))
        };
        if level.operators > OPERATORS_MAX {
            return Err(
                too_many("operators", OPERATORS_MAX).with_hint("put some of them in parentheses, or use concat(…)")
            );
        }
        if level.conditions > CONDITIONS_MAX {
            return Err(too_many("conditions", CONDITIONS_MAX)
                .with_hint("IN (…) takes more values, and so does = ANY ($1) with an array"));
        }
        if level.sets > SETS_MAX {
            return Err(too_many("queries", SETS_MAX).with_hint("VALUES takes any number of rows"));
        }
    }
    Ok(())
}

fn is_operator(token: &Token) -> bool {
    !matches!(
        token,
        Token::EOF
            | Token::Number(..)
            | Token::Char(_)
            | Token::SingleQuotedString(_)
            | Token::DoubleQuotedString(_)
            | Token::DollarQuotedString(_)
            | Token::NationalStringLiteral(_)
            | Token::EscapedStringLiteral(_)
            | Token::UnicodeStringLiteral(_)
            | Token::HexStringLiteral(_)
            | Token::Whitespace(_)
            | Token::Period
            | Token::Colon
            | Token::SemiColon
            | Token::Placeholder(_)
    )
}

/// Rewrites `a OR b OR c OR d` as `(a OR b) OR (c OR d)`, and likewise for AND.
pub(crate) struct Balance;

impl Pass for Balance {
    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if let Expr::BinaryOp { op: op @ (BinaryOperator::And | BinaryOperator::Or), .. } = expr {
            let op = op.clone();
            balance(expr, &op);
        }
        ControlFlow::Continue(())
    }
}

/// The maximum depth of the left edge of a balanced tree.
const DEPTH: usize = 16;

fn balance(expr: &mut Expr, op: &BinaryOperator) {
    let mut depth = 0;
    let mut at = &*expr;
    while let Expr::BinaryOp { left, op: other, .. } = at
        && other == op
    {
        depth += 1;
        at = left;
    }
    if depth <= DEPTH {
        return;
    }
    let mut terms = Vec::with_capacity(depth + 1);
    let mut rest = std::mem::replace(expr, Expr::value(Value::Null));
    loop {
        match rest {
            Expr::BinaryOp { left, op: other, right } if other == *op => {
                terms.push(*right);
                rest = *left;
            }
            first => {
                terms.push(first);
                break;
            }
        }
    }
    terms.reverse();
    while terms.len() > 1 {
        let mut singles = terms.into_iter();
        let mut pairs = Vec::with_capacity(singles.len().div_ceil(2));
        while let Some(left) = singles.next() {
            pairs.push(match singles.next() {
                Some(right) => Expr::BinaryOp { left: Box::new(left), op: op.clone(), right: Box::new(right) },
                None => left,
            });
        }
        terms = pairs;
    }
    *expr = terms.pop().expect("there was one term at least");
}
