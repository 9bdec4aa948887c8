//! Executes `COMMENT ON`. A comment is stored as a property (a key with a value) of the object's *definition*, its
//! entry in the catalog, beside the `CREATE` statement. So it follows a rename, and changing it does not rebuild a
//! view.

use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::{DefinitionKind, DefinitionRefusal};
use daybook_handle::{PUBLIC_SCHEMA, policy_name};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, Commented};
use daybook_statement::{Comment, CommentTarget};
use daybook_text::{PUBLIC, is_temporary, sqlstate};

use super::pending::change_definition;
use crate::authorize::privileges::{Privileges, resource_of};
use crate::context::define_error::{permission_denied, refusal};
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::draft::current_draft;
use crate::execute::session_state::SessionState;

/// The name must be resolved.
pub(crate) async fn execute_comment(
    session: &mut SessionState,
    Comment { target, name, text }: &Comment,
) -> Result<Answer, SqlError> {
    let name = name.stored();
    let definitions = session.definitions();
    let found = commented_definition(session, target, &name)?;
    authorize_comment(&session.privileges, &found)?;

    let fits = match target {
        CommentTarget::Definition(kind) => *kind == found.shown_kind(),
        _ => found.kind.is_relation(),
    };
    if !fits {
        return Err(refusal(&DefinitionRefusal::OtherKind { kind: found.shown_kind(), name }));
    }

    let changes = match target {
        CommentTarget::Definition(_) => Commented::Definition.changes(&found, text.clone()),
        CommentTarget::Index => Commented::Index(definitions.split_name(&name).1).changes(&found, text.clone()),
        CommentTarget::Column(column) => {
            if crate::plan::catalog::relation(&session.names(), Some(PUBLIC), &name)?.columns.index_of(column).is_err()
            {
                let message = format!("column \"{column}\" of relation \"{name}\" does not exist");
                return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message));
            }
            Commented::Column(column).changes(&found, text.clone())
        }
        CommentTarget::Policy(policy) => {
            let missing = || undefined(&format!("policy \"{policy}\" for table \"{name}\""));
            let policy = definitions.get(&policy_name(&name, policy)).ok_or_else(missing)?;
            Commented::Definition.changes(policy, text.clone())
        }
    };
    change_definition(session, Change::Annotate(changes)).await?.map_err(|error| refusal(&error))?;
    Ok(done("COMMENT"))
}

/// The definition whose owner may write the comment. Only a user who could see it learns that it does not exist.
fn commented_definition(
    session: &SessionState,
    target: &CommentTarget,
    name: &str,
) -> Result<Arc<CatalogItem>, SqlError> {
    let definitions = session.definitions();
    if name == PUBLIC_SCHEMA {
        return Ok(definitions.item_of(definitions.public_schema()));
    }

    let stored = if *target == CommentTarget::Index {
        current_draft(session).view_of_index(name)
    } else {
        Some(name.to_owned())
    };
    let is_visible =
        |found: &Arc<CatalogItem>| session.privileges.sees(found) || session.privileges.identity.owns(found);
    if let Some(found) = stored.and_then(|stored| session.named_definition(&stored)).filter(is_visible) {
        return Ok(found);
    }

    let is_sink = *target == CommentTarget::Definition(DefinitionKind::Sink);
    session
        .privileges
        .authorize(Operation::Describe, if is_sink { Resource::sink(name) } else { Resource::view(name) })?;
    Err(match target {
        CommentTarget::Index => undefined(&format!("index \"{name}\"")),
        CommentTarget::Definition(DefinitionKind::Schema) => {
            crate::context::define_error::unknown_schema(name.trim_end_matches('.'))
        }
        CommentTarget::Definition(DefinitionKind::Function) => {
            SqlError::new(sqlstate::UNDEFINED_FUNCTION, format!("function {name} does not exist"))
        }
        CommentTarget::Definition(kind) if !kind.is_relation() => {
            undefined(&format!("{kind} \"{}\"", name.trim_end_matches(" (connection)")))
        }
        _ => SqlError::unknown_relation(name),
    })
}

/// The owner may write a comment, unless an access rule (an ACL on names) denies it. Another user needs a rule that
/// allows ALTER. No such rule applies to a source or a connection, so there only an administrator may.
fn authorize_comment(privileges: &Privileges, definition: &CatalogItem) -> Result<(), SqlError> {
    let identity = &privileges.identity;
    let resource = resource_of(definition);
    if is_temporary(&definition.name) || identity.owns(definition) && !identity.denies(Operation::Alter, &[resource]) {
        return Ok(());
    }
    if matches!(definition.kind, DefinitionKind::Source | DefinitionKind::Connection) {
        return identity.authorize_administrator("this comment").map_err(|denied| permission_denied(&denied));
    }
    privileges.authorize(Operation::Alter, resource)
}

fn undefined(object: &str) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("{object} does not exist"))
}
