//! Parses `COMMENT ON kind name IS 'text'`, with which users and tools such as dbt describe a table, a column or
//! another object. The result names the object as it was written. The session finds it, and stores the text.

use daybook_command::DefinitionKind;
use daybook_handle::connection_name;
use daybook_query::{CreateFunction, SqlError};
use daybook_text::{QualifiedName, Token, TokenCursor, sqlstate};

/// `COMMENT ON kind name IS 'text' | NULL`.
#[derive(Clone, Debug)]
pub struct Comment {
    pub target: CommentTarget,
    /// For a column or a policy, the name of its relation.
    pub name: QualifiedName,
    /// `None` removes the comment.
    pub text: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommentTarget {
    /// An object with its own entry in the catalog. There, the name of a schema ends with a period.
    Definition(DefinitionKind),
    Column(String),
    Policy(String),
    Index,
}

impl Comment {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect_all(&["COMMENT", "ON"])?;
        let (target, name) = target(&mut words)?;

        words.expect("IS")?;
        let text = if words.accept(&["NULL"]) { None } else { Some(words.string()?) };
        words.expect_end()?;
        Ok(Self { target, name, text: text.filter(|text| !text.is_empty()) })
    }
}

fn target(words: &mut TokenCursor<'_>) -> Result<(CommentTarget, QualifiedName), SqlError> {
    let (kind, name) = if words.accept(&["TABLE"]) {
        (DefinitionKind::Table, words.name()?)
    } else if words.accept(&["VIEW"]) {
        (DefinitionKind::View, words.name()?)
    } else if words.accept(&["MATERIALIZED", "VIEW"]) {
        (DefinitionKind::MaterializedView, words.name()?)
    } else if words.accept_any(&["FUNCTION", "AGGREGATE", "ROUTINE"]) {
        (DefinitionKind::Function, CreateFunction::parse_reference(words)?)
    } else if words.accept(&["SCHEMA"]) {
        (DefinitionKind::Schema, QualifiedName::exact(words.identifier()? + "."))
    } else if words.accept(&["SOURCE"]) {
        (DefinitionKind::Source, QualifiedName::exact(words.relation_name()?))
    } else if words.accept(&["SINK"]) {
        (DefinitionKind::Sink, QualifiedName::exact(words.relation_name()?))
    } else if words.accept(&["CONNECTION"]) {
        (DefinitionKind::Connection, QualifiedName::exact(connection_name(&words.identifier()?)))
    } else {
        return part(words);
    };
    Ok((CommentTarget::Definition(kind), name))
}

/// The objects that belong to a relation.
fn part(words: &mut TokenCursor<'_>) -> Result<(CommentTarget, QualifiedName), SqlError> {
    if words.accept(&["COLUMN"]) {
        return column(words);
    }
    if words.accept(&["INDEX"]) {
        return Ok((CommentTarget::Index, words.name()?));
    }
    if words.accept(&["POLICY"]) {
        let policy = words.identifier()?;
        words.expect("ON")?;
        return Ok((CommentTarget::Policy(policy), words.name()?));
    }

    let hint =
        "use TABLE, VIEW, MATERIALIZED VIEW, COLUMN, SCHEMA, FUNCTION, INDEX, SOURCE, SINK, CONNECTION or POLICY";
    Err(SqlError::unsupported("this kind of object cannot have a comment").with_hint(hint).at(words.position()))
}

/// `[[database.]schema.]relation.column`.
fn column(words: &mut TokenCursor<'_>) -> Result<(CommentTarget, QualifiedName), SqlError> {
    let all = words.remaining();
    let at = words.position();
    let mut column = words.identifier()?;
    while words.accept_token(&Token::Period) {
        column = words.identifier()?;
    }

    // The last two tokens are the period and the column.
    let count = all.len() - words.remaining().len();
    if count == 1 {
        let error = SqlError::new(sqlstate::SYNTAX_ERROR, "column name must be qualified");
        return Err(error.with_hint("write table.column").at(at));
    }
    Ok((CommentTarget::Column(column), TokenCursor::new(words.text, &all[..count - 2]).name()?))
}
