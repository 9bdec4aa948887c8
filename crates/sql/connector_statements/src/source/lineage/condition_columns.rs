//! Binds the columns of a row condition to their numbers, so that a rename does not change which rows it selects.
//!
//! Suppose that the condition is `region = 'eu'`, and that the columns `region` and `origin` exchange their names. The
//! database must then be asked for `origin = 'eu'`.

use daybook_text::{SpannedToken, Token, is_keyword, tokenize};
use serde::{Deserialize, Serialize};

use super::TableFacts;
use crate::source::TableName;

/// The columns that a condition reads in one table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BoundCondition {
    /// The id of the table, or 0 after the source has moved to another database.
    pub id: u32,
    pub table: TableName,
    pub text: String,
    columns: Vec<BoundColumn>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BoundColumn {
    written: String,
    /// The last name that it had. If it is dropped, the column that gets this name succeeds it.
    name: String,
    number: u32,
}

/// A word of a condition that can name a column.
struct Reference {
    name: String,
    /// Includes the name of the table, if one precedes it.
    bytes: std::ops::Range<usize>,
}

impl BoundCondition {
    /// Binds `text` in a table. If that has replaced another table, `earlier` has the names that the columns had there.
    pub fn new(text: &str, table: &TableFacts, earlier: Option<&Self>) -> Self {
        let bind = |Reference { name: written, .. }| {
            let latest = earlier.and_then(|earlier| earlier.column(&written)).map(|column| &column.name);
            let mut names = latest.into_iter().chain([&written]);
            let found = names.find_map(|name| table.columns.iter().find(|column| column.name == *name))?;
            Some(BoundColumn { written: written.clone(), name: found.name.clone(), number: found.number })
        };
        let columns = references(text).into_iter().filter_map(bind).collect();
        Self { id: table.id, table: table.name.clone(), text: text.to_owned(), columns }
    }

    /// Follows renamed and replaced columns, and binds those that did not exist before.
    pub fn follow(&mut self, table: &TableFacts) {
        self.table.clone_from(&table.name);
        for column in &mut self.columns {
            let by_number = table.columns.iter().find(|found| found.number == column.number);
            if let Some(found) = by_number.or_else(|| table.columns.iter().find(|found| found.name == column.name)) {
                column.number = found.number;
                column.name.clone_from(&found.name);
            }
        }

        let mut added = Self::new(&self.text, table, None).columns;
        added.retain(|column| self.column(&column.written).is_none());
        self.columns.extend(added);
    }

    /// The condition, with `spell(number, latest name)` in place of each column.
    pub fn spelled(&self, spell: &impl Fn(u32, &str) -> String) -> String {
        let mut text = self.text.clone();
        for reference in references(&self.text).into_iter().rev() {
            if let Some(column) = self.column(&reference.name) {
                text.replace_range(reference.bytes, &spell(column.number, &column.name));
            }
        }
        text
    }

    fn column(&self, written: &str) -> Option<&BoundColumn> {
        self.columns.iter().find(|column| column.written == written)
    }
}

/// A condition has no subqueries, so its other names are those of functions, types, collations and fields.
fn references(text: &str) -> Vec<Reference> {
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
