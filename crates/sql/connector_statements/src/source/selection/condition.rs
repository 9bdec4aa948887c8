//! Finds the column names in the condition with which a source selects rows, such as `WHERE (region = 'eu')`. If a
//! column is renamed, the source must send the condition to its database with the new name.
//!
//! The condition is in the SQL of that database, which we cannot parse in general. So the text is only split into
//! tokens, and the neighbors of a word decide whether it can be a column.

use daybook_text::{SpannedToken, Token, is_keyword, tokenize};

/// A word of a condition that can name a column.
pub(crate) struct Reference {
    pub name: String,
    /// Includes the name of the table, if one precedes it.
    bytes: std::ops::Range<usize>,
}

/// Returns `text` with each column replaced for which `spell` returns something.
pub(crate) fn with_columns(text: &str, spell: impl Fn(&str) -> Option<String>) -> String {
    let mut changed = text.to_owned();
    for reference in references(text).into_iter().rev() {
        if let Some(spelled) = spell(&reference.name) {
            changed.replace_range(reference.bytes, &spelled);
        }
    }
    changed
}

/// A condition has no subqueries, so its other names are those of functions, types, collations and fields.
pub(crate) fn references(text: &str) -> Vec<Reference> {
    let tokens = tokenize(text).unwrap_or_default();
    let mut found = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let Token::Word(word) = &token.token else { continue };
        let mut before = &tokens[..at];
        while let [rest @ .., SpannedToken { token: Token::Word(_), .. }, SpannedToken { token: Token::Period, .. }] =
            before
        {
            before = rest;
        }

        let is_reserved = RESERVED.iter().any(|keyword| is_keyword(&token.token, keyword));
        if !is_reserved && expects_value(before) && can_follow_column(tokens.get(at + 1)) {
            let name = if word.quote_style.is_some() { word.value.clone() } else { word.value.to_ascii_lowercase() };
            found.push(Reference { name, bytes: tokens[before.len()].start..token.end });
        }
    }
    found
}

/// The keywords that can begin a value. A column with such a name must be quoted.
const RESERVED: [&str; 8] = ["NOT", "NULL", "TRUE", "FALSE", "CASE", "WHEN", "ARRAY", "BOTH"];
/// The keywords that a value can follow.
const BEFORE_VALUE: [&str; 21] = [
    "AND",
    "OR",
    "NOT",
    "CASE",
    "WHEN",
    "THEN",
    "ELSE",
    "BETWEEN",
    "SYMMETRIC",
    "LIKE",
    "ILIKE",
    "TO",
    "ESCAPE",
    "FROM",
    "FOR",
    "IN",
    "ZONE",
    "PLACING",
    "BOTH",
    "LEADING",
    "TRAILING",
];

fn expects_value(before: &[SpannedToken]) -> bool {
    let [rest @ .., last] = before else { return true };
    match &last.token {
        Token::Word(_) => BEFORE_VALUE.iter().any(|keyword| is_keyword(&last.token, keyword)),
        Token::LParen => !rest.last().is_some_and(|function| is_keyword(&function.token, "EXTRACT")),
        Token::DoubleColon | Token::Period | Token::RParen | Token::RBracket => false,
        Token::Number(..) | Token::SingleQuotedString(_) => false,
        _ => true,
    }
}

fn can_follow_column(next: Option<&SpannedToken>) -> bool {
    next.is_none_or(|next| !matches!(next.token, Token::LParen | Token::Period | Token::SingleQuotedString(_)))
}
