//! `COMMENT ON`. A comment is a property of a definition, so it rebuilds nothing.

use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::{DefinitionKind, DefinitionRefusal};
use daybook_shards::{PUBLIC_SCHEMA, policy_name};
use daybook_sql_catalog::{CatalogItem, Commented};
use daybook_text::{PUBLIC, is_temporary, sqlstate};

use super::done;
use super::pending::Change;
use crate::define_error::refusal;
use crate::privileges::{permission_denied, resource_of};
use crate::session::Session;
use crate::statement::{Comment, CommentTarget};
use crate::{Answer, SqlError};

impl Session {
    /// The name must be resolved.
    pub(super) async fn comment(&mut self, Comment { target, name, text }: &Comment) -> Result<Answer, SqlError> {
        let name = name.stored();
        let definitions = self.definitions();
        let found = self.commented_definition(target, &name)?;
        self.authorize_comment(&found)?;

        let fits = match target {
            CommentTarget::Definition(kind) => *kind == found.kind,
            _ => found.kind.is_relation(),
        };
        if !fits {
            return Err(refusal(&DefinitionRefusal::OtherKind { kind: found.kind, name }));
        }

        let change = match target {
            CommentTarget::Definition(_) => Commented::Definition.change(&name, text.clone()),
            CommentTarget::Index => Commented::Index(definitions.split_name(&name).1).change(&found.name, text.clone()),
            CommentTarget::Column(column) => {
                if crate::catalog::relation(&self.names(), Some(PUBLIC), &name)?.columns.index_of(column).is_err() {
                    let message = format!("column \"{column}\" of relation \"{name}\" does not exist");
                    return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message));
                }
                Commented::Column(column).change(&name, text.clone())
            }
            CommentTarget::Policy(policy) => {
                let missing = || undefined(&format!("policy \"{policy}\" for table \"{name}\""));
                let policy = definitions.get(&policy_name(&name, policy)).ok_or_else(missing)?;
                Commented::Definition.change(&policy.name, text.clone())
            }
        };
        self.change(Change::Annotate(vec![change])).await?.map_err(|error| refusal(&error))?;
        Ok(done("COMMENT"))
    }

    /// The definition whose owner may write the comment. Only a user who could see it learns that it does not exist.
    fn commented_definition(&self, target: &CommentTarget, name: &str) -> Result<Arc<CatalogItem>, SqlError> {
        let definitions = self.definitions();
        if name == PUBLIC_SCHEMA {
            return Ok(definitions.item_of(definitions.public_schema()));
        }

        let stored =
            if *target == CommentTarget::Index { self.draft().view_of_index(name) } else { Some(name.to_owned()) };
        let is_visible = |found: &Arc<CatalogItem>| self.privileges.sees(found) || self.privileges.identity.owns(found);
        if let Some(found) = stored.and_then(|stored| self.named_definition(&stored)).filter(is_visible) {
            return Ok(found);
        }

        let is_sink = *target == CommentTarget::Definition(DefinitionKind::Sink);
        self.privileges
            .authorize(Operation::Describe, if is_sink { Resource::sink(name) } else { Resource::view(name) })?;
        Err(match target {
            CommentTarget::Index => undefined(&format!("index \"{name}\"")),
            CommentTarget::Definition(DefinitionKind::Schema) => {
                crate::search_path::unknown_schema(name.trim_end_matches('.'))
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

    /// The rules for views do not apply to sources and connections.
    fn authorize_comment(&self, definition: &CatalogItem) -> Result<(), SqlError> {
        let identity = &self.privileges.identity;
        let resource = resource_of(definition);
        if is_temporary(&definition.name)
            || identity.owns(definition) && !identity.denies(Operation::Alter, &[resource])
        {
            return Ok(());
        }
        if matches!(definition.kind, DefinitionKind::Source | DefinitionKind::Connection) {
            return identity.authorize_administrator("this comment").map_err(|denied| permission_denied(&denied));
        }
        self.privileges.authorize(Operation::Alter, resource)
    }
}

fn undefined(object: &str) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("{object} does not exist"))
}
