//! Renames functions, schemas, sinks and sources. Tables and views are renamed in `alter.rs`.
//!
//! The owner and the grants belong to a definition, but access rules belong to names. Invariants: a rename gives its user no
//! right that the user has lacked, and it ends no denial.
//!
//! A *definition* is an object in the catalog, and an access rule is an ACL. `authorize/renames.rs` enforces both
//! invariants. The stored name of a schema ends with a period, and that of a function with `()`.

use std::sync::Arc;

use daybook_command::{DefinitionKind, DefinitionRefusal};
use daybook_query::SqlError;
use daybook_statement::Rename;
use daybook_text::{PUBLIC, SYSTEM_SCHEMAS, TEMPORARY, sqlstate};

use super::pending::change_definition;
use super::reserved_names::refuse_system_name;
use super::schema::schema_definition;
use crate::context::define_error::refusal;
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::session_state::SessionState;
use crate::resolve::search_path::schema_exists;

pub(crate) async fn rename_definition(session: &mut SessionState, rename: &Rename) -> Result<Answer, SqlError> {
    let Rename { tag, kind, .. } = rename;
    let name = rename.name.stored();
    let to = rename.to.stored();
    if matches!(kind, DefinitionKind::Sink | DefinitionKind::Source) {
        session.transaction.refuse_in_transaction(tag)?;
    }
    if name
        .strip_suffix('.')
        .is_some_and(|schema| [PUBLIC, TEMPORARY].contains(&schema) || SYSTEM_SCHEMAS.contains(&schema))
    {
        let message = format!("cannot rename schema \"{}\", because the system requires it", &name[..name.len() - 1]);
        return Err(SqlError::new(sqlstate::RESERVED_NAME, message).with_hint("move its objects with SET SCHEMA"));
    }

    let definitions = session.definitions();
    let found = definitions.get(&name).filter(|found| found.kind == *kind).ok_or_else(|| match kind {
        DefinitionKind::Function | DefinitionKind::Schema => {
            refusal(&DefinitionRefusal::Unknown { name: name.clone() })
        }
        _ => SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("{kind} \"{name}\" does not exist")),
    })?;

    refuse_system_name(&to)?;
    match kind {
        // As for relations, a move to the same schema does nothing.
        DefinitionKind::Function if to == name => return Ok(done(tag)),
        DefinitionKind::Function => {
            let (schema, new_name) = definitions.split_name(&to);
            let renamed = found.function()?.with_name((schema, new_name.strip_suffix("()").unwrap_or(new_name)))?;
            let checked = renamed.check(None, &session.context().with_names(Arc::new(session.names().unchecked())));
            checked.map_err(|error| SqlError { position: None, ..error })?;
        }
        DefinitionKind::Schema => {
            let schema = to.strip_suffix('.').unwrap_or(&to);
            if schema_exists(&definitions, schema) {
                return Err(refusal(&DefinitionRefusal::Exists { kind: *kind, name: to }));
            }
            schema_definition(&session.privileges, &session.definitions(), schema)?;
        }
        DefinitionKind::Sink => _ = found.sink()?.renamed(&to)?,
        _ => {}
    }

    change_definition(session, Change::Rename { name, to }).await?.map_err(|error| refusal(&error))?;
    Ok(done(tag))
}
