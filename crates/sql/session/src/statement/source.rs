//! Statements for sources and for tables created from them.

use daybook_query::SqlError;
use daybook_source::{SourceStatement, TableName};
use daybook_text::TokenCursor;

use super::Kind;

/// `CREATE TABLE [IF NOT EXISTS] name FROM SOURCE source TABLE schema.table`, which takes its columns from the upstream
/// table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TableOfSource {
    pub name: String,
    pub if_not_exists: bool,
    pub source: String,
    pub table: TableName,
}

pub(crate) fn parse(words: &TokenCursor<'_>) -> Result<Kind, SqlError> {
    SourceStatement::parse(words.text).map(Kind::Source)
}

impl TableOfSource {
    /// Parses the tokens after `CREATE TABLE`.
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let if_not_exists = words.accept(&["IF", "NOT", "EXISTS"]);
        let name = words.relation_name()?;
        words.expect("FROM")?;
        words.expect("SOURCE")?;
        let source = words.identifier()?;
        words.expect("TABLE")?;
        let shift = words.text[..words.byte()].chars().count();
        let table = TableName::parse(words.rest()).map_err(|error| error.moved_by(shift))?;
        Ok(Self { name, if_not_exists, source, table })
    }
}
