//! Parses the `CHECK` and `UNIQUE` constraints in `CREATE TABLE`, and refuses foreign keys, which Daybook does not
//! enforce.
//!
//! The expression of a `CHECK` is kept as text, and is planned when rows are written. A `CHECK` without a name gets the
//! one that PostgreSQL would choose, such as `orders_total_check`, so that `DROP CONSTRAINT` in existing migrations
//! finds it.
//!
//! This file extends `Body` (`parse.rs`), which collects the parenthesized list of columns and constraints. Its
//! `layout` has the byte range of each part, so that `ALTER TABLE` can edit the text. An *item* is one entry of that
//! list. The item that is being read is not in `layout.items` yet, so the length of that vector is its index.

use std::collections::BTreeSet;

use daybook_text::{SpannedToken, SqlError, Token, TokenCursor, is_keyword, sqlstate};

use super::Body;
use super::create_table::{CheckLayout, UniqueConstraint};
use crate::definition::Check;

/// The most `CHECK` constraints of a table. Each is evaluated for every written row.
const CHECKS_MAX: usize = 256;
const UNIQUE_MAX: usize = 32;

pub(super) struct WrittenCheck {
    name: Option<String>,
    expression: String,
    is_validated: bool,
    /// The words of the expression, which include its columns.
    words: BTreeSet<String>,
}

impl Body {
    /// Reads what follows `CHECK`. The constraint begins at the byte `start`. `is_item` is false within a column.
    pub(super) fn read_check(
        &mut self,
        cursor: &mut TokenCursor<'_>,
        name: Option<String>,
        start: usize,
        is_item: bool,
    ) -> Result<(), SqlError> {
        let at = cursor.position();
        let ahead = cursor.remaining();
        if self.checks.len() == CHECKS_MAX {
            return Err(SqlError::syntax(format!("a table can have at most {CHECKS_MAX} CHECK constraints")).at(at));
        }

        cursor.parenthesized()?;
        let tokens = &ahead[1..ahead.len() - cursor.remaining().len() - 1];
        let Some((first, last)) = tokens.first().zip(tokens.last()) else {
            return Err(SqlError::syntax("CHECK needs an expression").at(at));
        };
        let is_refused = |word: &SpannedToken| {
            ["SELECT", "TABLE"].iter().any(|keyword| is_keyword(&word.token, keyword))
                || matches!(word.token, Token::Placeholder(_))
        };
        if tokens.iter().any(is_refused) {
            return Err(SqlError::unsupported("CHECK cannot have a subquery or a parameter").at(at));
        }

        cursor.accept(&["NO", "INHERIT"]);
        let is_validated = !cursor.accept(&["NOT", "VALID"]);
        self.layout.checks.push(CheckLayout {
            bytes: start..start + cursor.text_since(start).len(),
            item: is_item.then_some(self.layout.items.len()),
            is_named: name.is_some(),
        });

        let expression = cursor.text[first.start..last.end].to_owned();
        self.checks.push(WrittenCheck { name, words: daybook_text::words_of(&expression), expression, is_validated });
        Ok(())
    }

    /// Reads what follows `UNIQUE`. The constraint begins at the byte `start`, and can be a part of a `column`.
    pub(super) fn read_unique(
        &mut self,
        cursor: &mut TokenCursor<'_>,
        name: Option<String>,
        start: usize,
        column: Option<&str>,
    ) -> Result<(), SqlError> {
        if self.layout.unique.len() == UNIQUE_MAX {
            let message = format!("a table can have at most {UNIQUE_MAX} UNIQUE constraints");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).at(cursor.position()));
        }

        let constraint = UniqueConstraint::read(cursor, name, column)?;
        let bytes = start..start + cursor.text_since(start).len();
        self.layout.unique.push((constraint, bytes, column.is_none().then_some(self.layout.items.len())));
        Ok(())
    }
}

impl UniqueConstraint {
    /// Reads what follows `UNIQUE`. In the definition of a `column`, it has no list of columns.
    pub fn read(cursor: &mut TokenCursor<'_>, name: Option<String>, column: Option<&str>) -> Result<Self, SqlError> {
        cursor.accept(&["NULLS", "DISTINCT"]);
        refuse_unique_options(cursor)?;

        let mut columns = Vec::from_iter(column.map(str::to_owned));
        if column.is_none() {
            cursor.expect_token(&Token::LParen)?;
            while columns.is_empty() || cursor.accept_token(&Token::Comma) {
                columns.push(cursor.identifier()?);
            }
            cursor.expect_token(&Token::RParen)?;
        }

        cursor.accept(&["NOT", "DEFERRABLE"]);
        cursor.accept(&["INITIALLY", "IMMEDIATE"]);
        refuse_unique_options(cursor).map(|()| Self { name, columns })
    }
}

fn refuse_unique_options(cursor: &TokenCursor<'_>) -> Result<(), SqlError> {
    let options: [&[&str]; 5] =
        [&["NULLS", "NOT", "DISTINCT"], &["DEFERRABLE"], &["INITIALLY", "DEFERRED"], &["INCLUDE"], &["USING", "INDEX"]];
    let Some(option) = options.into_iter().find(|option| cursor.sees(option)) else { return Ok(()) };
    Err(SqlError::unsupported(format!("UNIQUE with {} is not supported", option.join(" ")))
        .with_hint("omit the option")
        .at(cursor.position()))
}

/// Whether a constraint follows in the list of columns. Its first words are also valid names of columns.
pub(super) fn is_next(cursor: &TokenCursor<'_>) -> bool {
    let mut kind = cursor.clone();
    if kind.accept(&["CONSTRAINT"]) {
        kind.advance();
    }

    let is_known =
        kind.accept_any(&["CHECK", "UNIQUE"]) || kind.accept_any(&["PRIMARY", "FOREIGN"]) && kind.accept(&["KEY"]);
    is_known && (kind.accept_token(&Token::LParen) || kind.sees(&["NULLS"]))
}

/// Reads the optional name of a constraint, and refuses the kinds that are not enforced.
pub(super) fn read_name(cursor: &mut TokenCursor<'_>) -> Result<Option<String>, SqlError> {
    let name = cursor.accept(&["CONSTRAINT"]).then(|| cursor.identifier()).transpose()?;

    let kinds = ["REFERENCES", "FOREIGN"];
    let Some(kind) = kinds.into_iter().find(|kind| cursor.sees(&[kind])) else { return Ok(name) };
    Err(SqlError::unsupported(format!("{kind} is not supported in CREATE TABLE"))
        .with_hint("a table can have NOT NULL, DEFAULT, CHECK, UNIQUE and a PRIMARY KEY")
        .at(cursor.position()))
}

/// The constraints of the table with the stored name `table`. One without a name gets the one that PostgreSQL would choose.
pub(super) fn named(table: &str, body: &Body) -> Result<Vec<Check>, SqlError> {
    let table = table.rsplit('.').next().unwrap_or_default();
    let mut taken = BTreeSet::from_iter((!body.keys.is_empty()).then(|| format!("{table}_pkey")));
    if let Some(name) =
        body.checks.iter().filter_map(|check| check.name.clone()).find(|name| !taken.insert(name.clone()))
    {
        let message = format!("constraint \"{name}\" for relation \"{table}\" already exists");
        return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
    }

    let mut checks = Vec::new();
    for WrittenCheck { name, expression, is_validated, words } in &body.checks {
        let columns = body.columns.iter().map(|(column, _)| &column.name).filter(|column| words.contains(*column));
        let base = match Vec::from_iter(columns)[..] {
            [column] => format!("{table}_{column}_check"),
            _ => format!("{table}_check"),
        };

        let mut names = [base.clone()].into_iter().chain((1..=CHECKS_MAX).map(|number| format!("{base}{number}")));
        let name = name.clone().or_else(|| names.find(|name| taken.insert(name.clone()))).unwrap_or_default();
        checks.push(Check { name, expression: expression.clone(), is_validated: *is_validated });
    }
    Ok(checks)
}
