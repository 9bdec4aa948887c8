//! Finds and renames the columns in the text of an expression, such as a `CHECK` constraint or a part of an index.
//! These are stored as text, so after `RENAME COLUMN` they need the new name. The rest of the text keeps its layout.

use std::collections::BTreeSet;
use std::ops::Range;

use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::keywords::ALL_KEYWORDS;
use daybook_text::{Token, TokenCursor, byte_of, quote_identifier, quoted, tokenize};

use crate::{parse_expression, select_from_rows, visit_expressions};

/// A word that can be the name of a column.
pub(crate) struct NameToken {
    /// The index of its token.
    pub at: usize,
    pub name: String,
    pub is_qualified: bool,
    bytes: Range<usize>,
}

/// The names of the columns that the expression of a constraint or an index uses.
pub fn columns_of(expression: &str) -> BTreeSet<String> {
    column_references(expression).into_iter().map(|(_, name)| name).collect()
}

/// Returns `expression` with other names for its columns. `new_name` returns `None` for a column that keeps its name.
/// All names change at once, so two columns can exchange them.
pub fn with_column_names(expression: &str, new_name: &dyn Fn(&str) -> Option<String>) -> String {
    let mut text = expression.to_owned();
    for (bytes, old) in column_references(expression).into_iter().rev() {
        if let Some(new) = new_name(&old).filter(|new| *new != old) {
            let written = written_like(&expression[bytes.clone()], &new);
            text.replace_range(bytes, &written);
        }
    }
    text
}

/// Formats the identifier `name` so that it can replace the identifier `old` in SQL text.
pub fn written_like(old: &str, name: &str) -> String {
    // A quoted name can touch the next word, as in `"a"IS NULL`, so its replacement needs quotes too.
    // `quote_identifier` always adds quotes, and `quoted` only if the characters of the name need them.
    let needs_quotes = old.starts_with('"') || ALL_KEYWORDS.contains(&name.to_ascii_uppercase().as_str());
    if needs_quotes { quote_identifier(name) } else { quoted(name) }
}

/// The words of `text` from left to right. `None` if it has an invalid token.
pub(crate) fn name_tokens(text: &str) -> Option<Vec<NameToken>> {
    let tokens = tokenize(text).ok()?;
    let words = tokens.iter().enumerate().filter(|(_, word)| matches!(word.token, Token::Word(_)));
    let names = words.filter_map(|(at, word)| {
        let name = TokenCursor::new(text, &tokens[at..]).identifier().ok()?;
        let is_qualified = at > 0 && tokens[at - 1].token == Token::Period;
        Some(NameToken { at, name, is_qualified, bytes: word.start..word.end })
    });
    Some(names.collect())
}

/// Returns `text` with a replacement for each of `names`, which are in the order of [`name_tokens`].
pub(crate) fn with_replaced_names(
    text: &str,
    names: &[NameToken],
    replacement: impl Fn(&NameToken) -> String,
) -> String {
    let mut text = text.to_owned();
    for name in names.iter().rev() {
        text.replace_range(name.bytes.clone(), &replacement(name));
    }
    text
}

/// The bytes and the name of each column in `expression`, from left to right. A function or a type can have the name of
/// a column, so only the syntax tree shows which words are columns.
fn column_references(expression: &str) -> Vec<(Range<usize>, String)> {
    let mut starts = BTreeSet::new();
    let mut query = select_from_rows(parse_expression(expression).ok());
    visit_expressions(&mut query, &mut |expr| {
        let name = match &*expr {
            ast::Expr::Identifier(name) => Some(name),
            ast::Expr::CompoundIdentifier(names) => names.last(),
            _ => None,
        };
        let start = name.map(|name| name.span.start).filter(|start| start.line > 0);
        starts.extend(start.map(|start| byte_of(expression, start.line, start.column)));
    });

    let tokens = tokenize(expression).unwrap_or_default();
    let mut references = Vec::new();
    for (at, word) in tokens.iter().enumerate().filter(|(_, word)| starts.contains(&word.start)) {
        let mut cursor = TokenCursor::new(expression, &tokens[at..]);
        let Ok(name) = cursor.identifier() else { continue };
        let is_name_of_argument = cursor.accept_token(&Token::RArrow) || cursor.accept_token(&Token::Assignment);
        if !is_name_of_argument {
            references.push((word.start..word.end, name));
        }
    }
    references
}
