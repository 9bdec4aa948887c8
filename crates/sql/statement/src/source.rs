//! Parses `CREATE TABLE … FROM SOURCE`, and passes the other statements for sources to `daybook_connector_statements`.
//! A source copies the tables of another (*upstream*) database into topics. This statement makes one of them readable
//! in SQL.

use daybook_connector_statements::source::{SourceKind, SourceStatement, TableName};
use daybook_query::SqlError;
use daybook_text::{QualifiedName, Token, TokenCursor};

use super::Kind;

/// `CREATE TABLE [IF NOT EXISTS] name [(column type, …)] FROM SOURCE source TABLE schema.table`, which takes its
/// columns from the upstream table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableOfSource {
    pub name: String,
    pub written_name: QualifiedName,
    pub if_not_exists: bool,
    /// Columns with the SQL type that replaces their default type.
    pub types: Vec<(String, String)>,
    pub source: String,
    pub table: TableName,
    /// The option `members`: only the members of the cluster that have this label store the rows of the table.
    pub label: Option<String>,
}

pub fn parse(words: &TokenCursor<'_>, kinds: &[SourceKind]) -> Result<Kind, SqlError> {
    SourceStatement::parse(words.text, kinds).map(Kind::Source)
}

impl TableOfSource {
    /// Parses the tokens after `CREATE TABLE`.
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let if_not_exists = words.accept(&["IF", "NOT", "EXISTS"]);
        let written_name = words.name()?;
        let mut types = Vec::new();
        if words.accept_token(&Token::LParen) {
            while types.is_empty() || words.accept_token(&Token::Comma) {
                types.push((words.identifier()?, words.data_type()?.to_string()));
            }
            words.expect_token(&Token::RParen)?;
        }
        words.expect("FROM")?;
        words.expect("SOURCE")?;
        let source = words.identifier()?;
        words.expect("TABLE")?;
        let shift = words.text[..words.byte()].chars().count();
        let start = words.byte();
        words.advance();
        super::write::until(&mut words, &[&["WITH"]]);
        let table =
            TableName::parse(words.text[start..words.byte()].trim_end()).map_err(|error| error.moved_by(shift))?;
        let label = words.accept(&["WITH"]).then(|| super::index::label(&mut words)).transpose()?;
        words.expect_end()?;
        Ok(Self { name: written_name.stored(), written_name, if_not_exists, types, source, table, label })
    }
}
