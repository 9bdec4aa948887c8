//! Parses the option `tables` of a database source, which selects the tables, columns and rows to capture. The option
//! is a list of [`TableSelection`]s in these forms:
//!
//! ```text
//! orders                          the table public.orders
//! shop.orders                     a table of another schema
//! shop.*                          every table of a schema, now and later
//! *.*                             every table of the database
//! shop.orders (id, total)         some of its columns
//! shop.orders WHERE (total > 0)   some of its rows
//! ```

pub(crate) mod condition;

use std::fmt;

use daybook_text::{Token, TokenCursor, quoted, tokenize};
use serde::{Deserialize, Serialize};

use crate::source::SqlError;

/// The schema-qualified name of an upstream table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TableName {
    pub schema: String,
    pub table: String,
}

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ColumnName {
    pub table: TableName,
    pub column: String,
}

/// Tables that a source captures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSelection {
    /// `None`: of every schema. Then `table` is `None` too.
    pub schema: Option<String>,
    /// `None`: every table of the schema.
    pub table: Option<String>,
    /// If not empty, only these columns are captured. Requires `table`.
    pub columns: Vec<String>,
    /// Only rows that satisfy this expression are captured. Requires `table`.
    pub filter: Option<String>,
}

impl TableName {
    /// Reads `table` or `schema.table`.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let tokens = tokenize(text)?;
        let mut cursor = TokenCursor::new(text, &tokens);
        let name = Self::read(&mut cursor)?;
        cursor.expect_end()?;
        Ok(name)
    }

    pub(crate) fn read(cursor: &mut TokenCursor<'_>) -> Result<Self, SqlError> {
        let first = cursor.identifier()?;
        if cursor.accept_token(&Token::Period) {
            return Ok(Self { schema: first, table: cursor.identifier()? });
        }
        Ok(Self { schema: "public".to_owned(), table: first })
    }
}

impl ColumnName {
    pub(crate) fn read(cursor: &mut TokenCursor<'_>) -> Result<Self, SqlError> {
        let mut parts = vec![cursor.identifier()?];
        while cursor.accept_token(&Token::Period) {
            parts.push(cursor.identifier()?);
        }
        let column = parts.pop().unwrap_or_default();
        let table = match <[String; 2]>::try_from(parts) {
            Ok([schema, table]) => TableName { schema, table },
            Err(mut parts) if parts.len() == 1 => {
                TableName { schema: "public".to_owned(), table: parts.swap_remove(0) }
            }
            Err(_) => return Err(cursor.unexpected("table.column or schema.table.column")),
        };
        Ok(Self { table, column })
    }
}

impl TableSelection {
    pub fn of(name: TableName) -> Self {
        Self { schema: Some(name.schema), table: Some(name.table), columns: Vec::new(), filter: None }
    }

    /// The one table it names, if it names one.
    pub fn name(&self) -> Option<TableName> {
        Some(TableName { schema: self.schema.clone()?, table: self.table.clone()? })
    }

    /// Whether `name` is one of its tables.
    pub fn takes(&self, name: &TableName) -> bool {
        self.schema.as_ref().is_none_or(|schema| *schema == name.schema)
            && self.table.as_ref().is_none_or(|table| *table == name.table)
    }

    pub(crate) fn read(cursor: &mut TokenCursor<'_>) -> Result<Self, SqlError> {
        if cursor.accept_token(&Token::Mul) {
            if cursor.accept_token(&Token::Period) {
                cursor.expect_token(&Token::Mul)?;
            }
            return Ok(Self { schema: None, table: None, columns: Vec::new(), filter: None });
        }
        let first = cursor.identifier()?;
        let mut selection = if !cursor.accept_token(&Token::Period) {
            Self::of(TableName { schema: "public".to_owned(), table: first })
        } else if cursor.accept_token(&Token::Mul) {
            return Ok(Self { schema: Some(first), table: None, columns: Vec::new(), filter: None });
        } else {
            Self::of(TableName { schema: first, table: cursor.identifier()? })
        };
        if cursor.accept_token(&Token::LParen) {
            loop {
                selection.columns.push(cursor.identifier()?);
                if !cursor.accept_token(&Token::Comma) {
                    break;
                }
            }
            cursor.expect_token(&Token::RParen)?;
        }
        if cursor.accept(&["WHERE"]) {
            selection.filter = Some(cursor.parenthesized()?.0.trim().to_owned());
        }
        Ok(selection)
    }
}

/// Parses a list, using `read` for each item.
pub(crate) fn list<T>(
    text: &str,
    read: impl Fn(&mut TokenCursor<'_>) -> Result<T, SqlError>,
) -> Result<Vec<T>, SqlError> {
    let tokens = tokenize(text)?;
    let mut cursor = TokenCursor::new(text, &tokens);
    let mut items = Vec::new();
    while !cursor.is_end() {
        items.push(read(&mut cursor)?);
        if !cursor.accept_token(&Token::Comma) {
            cursor.expect_end()?;
        }
    }
    Ok(items)
}

/// Formats the name as SQL, with quotes where needed.
impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", quoted(&self.schema), quoted(&self.table))
    }
}

impl fmt::Display for ColumnName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.table, quoted(&self.column))
    }
}

impl fmt::Display for TableSelection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let star = |name: &Option<String>| name.as_deref().map_or_else(|| "*".to_owned(), quoted);
        write!(f, "{}.{}", star(&self.schema), star(&self.table))?;
        if !self.columns.is_empty() {
            let columns: Vec<_> = self.columns.iter().map(|column| quoted(column)).collect();
            write!(f, " ({})", columns.join(", "))?;
        }
        match &self.filter {
            Some(filter) => write!(f, " WHERE ({filter})"),
            None => Ok(()),
        }
    }
}
