//! Reads `FETCH FIRST (expression) ROWS`, which SQLAlchemy writes. The parser accepts only a constant or a parameter there.
//!
//! Before parsing, a placeholder takes the place of each expression. Afterwards, the expressions are parsed and put back.

use datafusion::sql::sqlparser::ast::{Expr, Value, ValueWithSpan, VisitMut};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use daybook_text::is_keyword;

use crate::walk::ast::{EachExpr, walk};

/// Begins the name of a placeholder, and is followed by the index of its expression. No placeholder that a client
/// writes has a space.
const PREFIX: &str = "$count ";

/// Replaces each expression by a placeholder, and returns its tokens with their parentheses.
pub(super) fn take(tokens: &mut Vec<TokenWithSpan>) -> Vec<Vec<TokenWithSpan>> {
    let mut counts = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        if let Some((start, end)) = count_after(tokens, at) {
            let placeholder = Token::Placeholder(format!("{PREFIX}{}", counts.len()));
            let placeholder = TokenWithSpan::new(placeholder, tokens[start].span);
            counts.push(tokens.splice(start..=end, [placeholder]).collect());
        }
        at += 1;
    }
    counts
}

/// `counts` are the parsed results of [`take`].
pub(super) fn put_back(tree: &mut impl VisitMut, counts: &[Expr]) {
    let mut replace = |expr: &mut Expr| {
        let Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) = &*expr else { return };
        let position = name.strip_prefix(PREFIX).and_then(|position| position.parse::<usize>().ok());
        if let Some(count) = position.and_then(|position| counts.get(position)) {
            *expr = count.clone();
        }
    };
    let _ = walk(tree, &mut EachExpr(&mut replace));
}

/// The positions of both parentheses, if the tokens from `at` are `FETCH FIRST (…)` or `FETCH NEXT (…)`.
fn count_after(tokens: &[TokenWithSpan], at: usize) -> Option<(usize, usize)> {
    if !is_keyword(&tokens[at].token, "FETCH") {
        return None;
    }

    let rest = tokens.iter().map(|word| &word.token).enumerate().skip(at + 1);
    let mut rest = rest.filter(|(_, token)| !matches!(token, Token::Whitespace(_)));
    rest.next().filter(|(_, token)| is_keyword(token, "FIRST") || is_keyword(token, "NEXT"))?;
    let (start, _) = rest.next().filter(|(_, token)| **token == Token::LParen)?;

    let mut depth = 1_usize;
    for (position, token) in rest {
        match token {
            Token::LParen => depth += 1,
            Token::RParen if depth == 1 => return Some((start, position)),
            Token::RParen => depth -= 1,
            _ => {}
        }
    }
    None
}
