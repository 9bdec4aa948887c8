//! Parses `DROP` and `REFRESH MATERIALIZED VIEW`, and decides from the words after `CREATE` which parser reads the
//! rest. Tables, views, functions and the other kinds of objects each have their own.

use daybook_connector_statements::source::SourceKind;
use daybook_query::{CreateFunction, CreateView, RoleName, SqlError};
use daybook_sql_catalog::IndexKind;
use daybook_text::{QualifiedName, Token, TokenCursor, is_keyword};

use super::Kind;
use super::source::{self, TableOfSource};

/// `DROP TABLE | [MATERIALIZED] VIEW | FUNCTION | AGGREGATE | SCHEMA [IF EXISTS] names [CASCADE | RESTRICT]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drop {
    pub kind: DropKind,
    pub if_exists: bool,
    /// The names in the catalog, such as `sales.orders`, or `sales.` for a schema. The session sets them from
    /// `written_names` and the search path.
    pub names: Vec<String>,
    pub written_names: Vec<QualifiedName>,
    pub cascade: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropKind {
    Table,
    View,
    MaterializedView,
    Function,
    Aggregate,
    Schema,
}

impl DropKind {
    pub fn words(self) -> &'static str {
        match self {
            Self::Table => "TABLE",
            Self::View => "VIEW",
            Self::MaterializedView => "MATERIALIZED VIEW",
            Self::Function => "FUNCTION",
            Self::Aggregate => "AGGREGATE",
            Self::Schema => "SCHEMA",
        }
    }
}

pub fn create(mut words: TokenCursor<'_>, source_kinds: &[SourceKind]) -> Result<Kind, SqlError> {
    let whole = words.clone();
    words.expect("CREATE")?;
    let or_replace = words.accept(&["OR", "REPLACE"]);
    if words.accept_temporary() {
        if words.sees(&["VIEW"]) {
            return CreateView::parse_words(whole).map(Kind::CreateView);
        }
        return words.expect("TABLE").and_then(|()| table(words, or_replace, true));
    }
    if words.accept(&["TABLE"]) || words.accept(&["UNLOGGED", "TABLE"]) {
        return table(words, or_replace, false);
    }
    if words.accept_any(&["FUNCTION", "AGGREGATE"]) {
        return Ok(Kind::CreateFunction(Box::new(CreateFunction::parse_words(whole)?)));
    }
    if !or_replace && words.accept(&["INDEX"]) {
        return super::index::create_index(words, IndexKind::Plain);
    }
    if !or_replace && words.accept(&["UNIQUE", "INDEX"]) {
        return super::index::create_index(words, IndexKind::Unique);
    }
    if !or_replace && words.accept(&["SCHEMA"]) {
        let if_not_exists = words.accept(&["IF", "NOT", "EXISTS"]);
        let name = (!words.sees(&["AUTHORIZATION"])).then(|| words.identifier()).transpose()?;
        let owner = words.accept(&["AUTHORIZATION"]).then(|| RoleName::parse(&mut words)).transpose()?;
        return words.expect_end().map(|()| Kind::CreateSchema { if_not_exists, name, owner });
    }
    if words.sees(&["SOURCE"]) {
        return source::parse(&whole, source_kinds);
    }
    if words.sees(&["MATERIALIZED", "VIEW"]) || words.sees(&["VIEW"]) {
        return CreateView::parse_words(whole).map(Kind::CreateView);
    }
    let at = words.byte();
    let what = words.peek().map(|word| word.token.to_string().to_uppercase()).unwrap_or_default();
    let hint = match what.as_str() {
        "INDEX" | "UNIQUE" => "use CREATE [UNIQUE] INDEX without OR REPLACE",
        "DATABASE" => "there is one database, daybook; use CREATE SCHEMA",
        _ => "use CREATE TABLE, CREATE VIEW, CREATE MATERIALIZED VIEW or CREATE SOURCE",
    };
    Err(SqlError::unsupported(format!("CREATE {what} is not supported")).with_hint(hint).at_byte(words.text, at))
}

/// `REFRESH MATERIALIZED VIEW [CONCURRENTLY] name [WITH DATA]`.
pub fn refresh(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    for keyword in ["REFRESH", "MATERIALIZED", "VIEW"] {
        words.expect(keyword)?;
    }
    words.accept(&["CONCURRENTLY"]);
    let name = words.name()?;
    words.accept(&["WITH", "DATA"]);
    words.expect_end()?;
    Ok(Kind::Refresh(name))
}

fn table(words: TokenCursor<'_>, or_replace: bool, is_temporary: bool) -> Result<Kind, SqlError> {
    let at = words.byte();
    let unsupported =
        |message: &str, hint: &str| Err(SqlError::unsupported(message).with_hint(hint).at_byte(words.text, at));
    if or_replace {
        return unsupported(
            "a table can't be replaced",
            "use ALTER TABLE … ADD COLUMN, or create a second table over the same topic",
        );
    }
    let has = |keywords: [&str; 2]| {
        words
            .remaining()
            .windows(2)
            .any(|pair| is_keyword(&pair[0].token, keywords[0]) && is_keyword(&pair[1].token, keywords[1]))
    };
    let is_query = crate::write::until(&mut words.clone(), &[&["AS"]]).len() < words.remaining().len();
    if has(["FROM", "SOURCE"]) && !is_query && !is_temporary {
        return Ok(Kind::TableOfSource(TableOfSource::parse(words)?));
    }
    Ok(Kind::CreateTable(Box::new(super::NewTable::parse(words, is_temporary)?)))
}

impl Drop {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect("DROP")?;
        let kind = if words.accept(&["TABLE"]) {
            DropKind::Table
        } else if words.accept(&["MATERIALIZED", "VIEW"]) {
            DropKind::MaterializedView
        } else if words.accept(&["VIEW"]) {
            DropKind::View
        } else if words.accept(&["FUNCTION"]) {
            DropKind::Function
        } else if words.accept(&["AGGREGATE"]) {
            DropKind::Aggregate
        } else if words.accept(&["SCHEMA"]) {
            DropKind::Schema
        } else {
            return Err(words.unexpected("TABLE, VIEW, MATERIALIZED VIEW, SCHEMA, FUNCTION or AGGREGATE"));
        };
        let if_exists = words.accept(&["IF", "EXISTS"]);
        let name = |words: &mut TokenCursor<'_>| match kind {
            DropKind::Function | DropKind::Aggregate => CreateFunction::parse_reference(words),
            DropKind::Schema => words.identifier().map(|schema| QualifiedName::exact(schema + ".")),
            _ => words.name(),
        };

        let mut written_names = vec![name(&mut words)?];
        while words.accept_token(&Token::Comma) {
            written_names.push(name(&mut words)?);
        }
        let cascade = words.accept(&["CASCADE"]);
        words.accept(&["RESTRICT"]);
        words.expect_end()?;
        let names = written_names.iter().map(QualifiedName::stored).collect();
        Ok(Self { kind, if_exists, names, written_names, cascade })
    }
}
