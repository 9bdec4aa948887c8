//! Parses `ALTER TABLE`, `ALTER VIEW` and `ALTER MATERIALIZED VIEW`: renames, `SET SCHEMA` and changes of options. The
//! actions for columns and constraints are read by `alter_table.rs`. The session executes the resulting [`Alter`].

use std::collections::BTreeMap;

use daybook_command::DefinitionKind;
use daybook_query::{SqlError, view_options};
use daybook_sql_catalog::IndexDefinition;
use daybook_text::{QualifiedName, Token, TokenCursor, stored_name};

use super::TableAction;

/// A change to one table or view that keeps all state.
#[derive(Clone, Debug)]
pub struct Alter {
    pub tag: &'static str,
    /// The kind that the relation must have. As in PostgreSQL, `ALTER TABLE` also accepts views.
    pub kind: Option<DefinitionKind>,
    pub if_exists: bool,
    /// The name in the catalog, such as `sales.orders`. The session sets it from `written_name` and the search path.
    pub name: String,
    pub written_name: QualifiedName,
    pub action: AlterAction,
    /// For `SET SCHEMA`, which is a rename: the schema, and the byte of the statement at which it is named.
    pub new_schema: Option<(String, usize)>,
}

#[derive(Clone, Debug)]
pub enum AlterAction {
    Rename {
        to: String,
    },
    Table(Vec<TableAction>),
    /// `None` removes an option.
    SetOptions(BTreeMap<String, Option<String>>),
    CreateIndex {
        if_not_exists: bool,
        /// The name of the new index, without a schema.
        index: Option<String>,
        definition: IndexDefinition,
    },
}

impl Alter {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect("ALTER")?;
        let (tag, kind) = if words.accept(&["TABLE"]) {
            ("ALTER TABLE", None)
        } else if words.accept(&["VIEW"]) {
            ("ALTER VIEW", Some(DefinitionKind::View))
        } else if words.accept(&["MATERIALIZED", "VIEW"]) {
            ("ALTER MATERIALIZED VIEW", Some(DefinitionKind::MaterializedView))
        } else {
            return Err(unsupported(&words));
        };

        let if_exists = words.accept(&["IF", "EXISTS"]);
        words.accept(&["ONLY"]);
        let written_name = words.name()?;
        let (action, new_schema) = if words.accept(&["SET", "SCHEMA"]) {
            let byte = words.byte();
            let schema = words.identifier()?;
            words.expect_end()?;
            (AlterAction::Rename { to: stored_name(Some(&schema), &written_name.name) }, Some((schema, byte)))
        } else {
            (action(words)?, None)
        };
        Ok(Self { tag, kind, if_exists, name: written_name.stored(), written_name, action, new_schema })
    }
}

fn action(mut words: TokenCursor<'_>) -> Result<AlterAction, SqlError> {
    if TableAction::is_next(&words) {
        return TableAction::parse_all(words).map(AlterAction::Table);
    }

    let action = if words.accept(&["RENAME", "TO"]) {
        AlterAction::Rename { to: words.identifier()? }
    } else if words.sees(&["RENAME", "CONSTRAINT"]) {
        return Err(unsupported(&words).with_hint("drop the constraint, and add it with the new name"));
    } else if words.accept(&["RENAME"]) {
        words.accept(&["COLUMN"]);
        let column = words.identifier()?;
        words.expect("TO")?;
        AlterAction::Table(vec![TableAction::RenameColumn { column, to: words.identifier()? }])
    } else if words.accept(&["SET"]) {
        AlterAction::SetOptions(
            view_options(&mut words)?.into_iter().map(|(name, value)| (name, Some(value))).collect(),
        )
    } else if words.accept(&["RESET"]) {
        AlterAction::SetOptions(identifiers(&mut words)?.into_iter().map(|name| (name, None)).collect())
    } else {
        return Err(unsupported(&words));
    };
    words.expect_end()?;
    Ok(action)
}

fn identifiers(words: &mut TokenCursor<'_>) -> Result<Vec<String>, SqlError> {
    words.expect_token(&Token::LParen)?;
    let mut names = vec![words.identifier()?];
    while words.accept_token(&Token::Comma) {
        names.push(words.identifier()?);
    }

    words.expect_token(&Token::RParen)?;
    Ok(names)
}

fn unsupported(words: &TokenCursor<'_>) -> SqlError {
    SqlError::unsupported("this form of ALTER is not supported")
        .with_hint(
            "use RENAME, SET SCHEMA, SET (option = value), or ADD, ALTER or DROP for a column or a constraint; \
             change a view with CREATE OR REPLACE",
        )
        .at_byte(words.text, words.byte())
}
