//! Executes `CREATE SCHEMA`, and checks `DROP SCHEMA`.
//!
//! A schema is only a prefix of names, as in `sales.orders`. The schema `sales` is stored as a *definition* (an entry
//! in the catalog, like a table or a view) with the name `sales.`, on which its objects depend. So it is dropped like
//! any other definition, with or without `CASCADE`.

use daybook_auth::{Operation, Resource};
use daybook_command::{CreateDefinition, DefinitionKind, DefinitionRefusal};
use daybook_query::{RoleName, SqlError};
use daybook_sql_catalog::SqlCatalog;
use daybook_text::{PUBLIC, SYSTEM_SCHEMAS, TEMPORARY, quoted, sqlstate};

use super::create_and_drop::create_definition;
use super::owner::set_owner;
use super::owner_statements::authorized_owner;
use super::pending::change_together;
use super::reserved_names::refuse_system_name;
use crate::authorize::privileges::Privileges;
use crate::context::define_error::refusal;
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::role::lookup::role_named;
use crate::execute::session_state::SessionState;
use crate::resolve::search_path::schema_exists;

const TAG: &str = "CREATE SCHEMA";

pub(crate) async fn create_schema(
    session: &mut SessionState,
    schema: Option<&str>,
    owner: Option<&RoleName>,
    if_not_exists: bool,
) -> Result<Answer, SqlError> {
    let schema = &schema.map_or_else(
        || role_named(&session.privileges, &session.client, owner.unwrap_or(&RoleName::Current)),
        str::to_owned,
    );
    let kind = DefinitionKind::Schema;
    let name = format!("{schema}.");
    let definitions = session.definitions();
    if schema_exists(&definitions, schema) {
        let error = refusal(&DefinitionRefusal::Exists { kind, name });
        let notice = Some(format!("{}, skipping", error.message));
        return if if_not_exists { Ok(Answer::Done { tag: TAG.to_owned(), notice }) } else { Err(error) };
    }

    let create = schema_definition(&session.privileges, &session.definitions(), schema)?;
    let Some(owner) = owner else { return create_definition(session, create, if_not_exists, TAG, None).await };

    let owner = set_owner(
        &session.shared,
        name,
        authorized_owner(&session.privileges, &session.client, &session.definitions(), owner)?,
    );
    change_together(session, vec![Change::Create(create), Change::Annotate(vec![owner])]).await?;
    Ok(done(TAG))
}

/// Checks the name of a new schema, and the right to create it.
pub(super) fn schema_definition(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    schema: &str,
) -> Result<CreateDefinition, SqlError> {
    let kind = DefinitionKind::Schema;
    let name = format!("{schema}.");
    privileges.authorize(Operation::Create, Resource::view(&name))?;
    refuse_system_name(schema)?;

    let invalid = SqlError::new(sqlstate::INVALID_SCHEMA_NAME, format!("unacceptable schema name \"{schema}\""));
    // The planner uses schemas such as `daybook_late_rows` internally.
    if schema.is_empty() || schema.contains('.') || schema.starts_with("daybook_") {
        return Err(invalid.with_hint("choose a name that has no period and does not begin with daybook_"));
    }
    if definitions.members(&name).next().is_some() {
        return Err(invalid.with_hint(format!("first rename the objects in public whose names begin with \"{name}\"")));
    }

    Ok(CreateDefinition { kind, name, text: format!("{TAG} {}", quoted(schema)), uses: vec![] })
}

pub(super) fn check_dropped_schemas(names: &[String]) -> Result<(), SqlError> {
    let mut schemas = names.iter().map(|name| name.trim_end_matches('.'));
    if let Some(schema) = schemas.find(|schema| [PUBLIC, TEMPORARY].contains(schema) || SYSTEM_SCHEMAS.contains(schema))
    {
        let message = format!("cannot drop schema \"{schema}\", because the system requires it");
        return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message));
    }
    Ok(())
}
