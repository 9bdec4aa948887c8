//! Decides whether a change of a table's columns can affect a stored query. That query refers to the *bound* columns,
//! which the table had when the query was created.
//!
//! Most migrations concern columns that a query neither names nor reaches with `*`. Such a query keeps its plan, and is
//! shown as it was written. The test looks only at tokens. So it can take a harmless change for one that matters, but
//! never the reverse.

use std::collections::BTreeSet;

use sqlparser::keywords::RESERVED_FOR_TABLE_ALIAS;

use super::ColumnMatch;
use crate::references::{is_at, relation_references};
use crate::scope::word;
use crate::{SpannedToken, SqlError, Token, TokenCursor, is_keyword, stored_name, tokenize};

/// Between two parentheses, these words are not the alias of a relation.
const OPERATORS: [&str; 7] = ["AND", "OR", "IN", "AS", "FROM", "OVER", "FILTER"];

/// The ways in which a text can refer to columns.
#[derive(Debug, Default)]
pub struct Wording {
    /// The stored name of each relation that it names.
    pub relations: Vec<String>,
    /// The contents of its string constants.
    pub strings: BTreeSet<String>,
    words: BTreeSet<String>,
    /// The words that follow neither a period nor `AS`.
    unqualified: BTreeSet<String>,
    /// Whether it can use all columns without naming them: with `*`, `NATURAL`, `TABLE t` or `to_json(t)`.
    takes_all: bool,
    /// Whether it refers to columns by their positions, with an alias such as `t (a, b)`.
    uses_positions: bool,
}

impl Wording {
    pub fn of(text: &str) -> Result<Self, SqlError> {
        let tokens = tokenize(text)?;
        let references = relation_references(text, &tokens);
        let relations = references.iter().map(|each| stored_name(each.schema.as_deref(), &each.name)).collect();
        let ends = BTreeSet::from_iter(references.iter().map(|each| each.tokens.end));
        let mut wording = Self { relations, ..Self::default() };

        for (at, spanned) in tokens.iter().enumerate() {
            let token = &spanned.token;
            let previous = tokens[..at].last().map_or(&Token::EOF, |previous| &previous.token);
            wording.takes_all |= is_wildcard(&tokens, at) || is_keyword(token, "NATURAL") || is_keyword(token, "TABLE");
            // After `FOR SYSTEM_TIME AS OF`, an alias such as `t (a, b)` follows an expression, where it cannot be
            // recognized. So we assume that there is one.
            wording.uses_positions |= is_keyword(token, "SYSTEM_TIME");

            wording.strings.extend(TokenCursor::new(text, &tokens[at..]).peek_string().map(str::to_owned));
            let Some(name) = word(text, spanned) else { continue };
            if is_at(&tokens, at + 1, &Token::LParen) {
                let can_follow_relation = *previous == Token::RParen || ends.contains(&at);
                wording.uses_positions |= is_keyword(previous, "AS") || can_follow_relation && can_be_alias(token);
                wording.takes_all |= name.contains("json");
            }
            if *previous != Token::Period && !is_keyword(previous, "AS") {
                wording.unqualified.insert(name.clone());
            }
            wording.words.insert(name);
        }
        Ok(wording)
    }

    /// False only if the text certainly means the same with the present columns. `columns` compares these with the
    /// bound ones.
    pub fn is_affected_by(&self, columns: &ColumnMatch<'_>) -> bool {
        self.takes_all && !columns.is_unchanged()
            || self.uses_positions && !columns.keeps_positions()
            || columns.changed_names().any(|name| self.words.contains(name))
            || columns.new_names().any(|name| self.unqualified.contains(name))
    }

    /// False only if the text certainly does not refer to a column with this name.
    pub(super) fn can_refer_to(&self, name: &str) -> bool {
        self.takes_all || self.uses_positions || self.words.contains(name)
    }
}

/// Whether the token is an alias if it follows a relation.
pub(super) fn can_be_alias(token: &Token) -> bool {
    matches!(token, Token::Word(word) if !RESERVED_FOR_TABLE_ALIAS.contains(&word.keyword))
        && !OPERATORS.iter().any(|operator| is_keyword(token, operator))
}

/// False for `count(*)`, and for most multiplications.
fn is_wildcard(tokens: &[SpannedToken], at: usize) -> bool {
    let [.., previous, SpannedToken { token: Token::Mul, .. }] = &tokens[..=at] else { return false };
    match &previous.token {
        Token::LParen => at < 2 || !is_keyword(&tokens[at - 2].token, "COUNT"),
        Token::Word(_) => ["SELECT", "DISTINCT", "ALL"].iter().any(|keyword| is_keyword(&previous.token, keyword)),
        Token::Number(..) => false,
        _ => true,
    }
}
