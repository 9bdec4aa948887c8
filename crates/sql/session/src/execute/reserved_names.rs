//! Refuses names that a new *definition* (a table, a view or another object in the catalog) cannot have.
//!
//! All definitions share one namespace, and the server derives names in it for policies, connections and the views of
//! sinks. A user must not take such a name, nor one that begins with `pg_`. A renamed source or sink also keeps its
//! first name reserved, because other systems still know it by that name.

use daybook_command::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_text::{TEMPORARY_PREFIX, sqlstate};

use crate::context::internal_relations::refuse_view_of_sink;

/// Fails if `name` is reserved. It is that of a table or a view, and so can be in the schema `pg_temp`.
pub(super) fn refuse_relation_name(name: &str) -> Result<(), SqlError> {
    refuse_system_name(name.strip_prefix(TEMPORARY_PREFIX).unwrap_or(name))
}

pub(super) fn refuse_system_name(name: &str) -> Result<(), SqlError> {
    refuse_view_of_sink(name)?;
    if name.contains(" (policy ") {
        return Err(SqlError::new(sqlstate::RESERVED_NAME, format!("the name \"{name}\" is reserved for a policy")));
    }
    if name.ends_with(&daybook_handle::connection_name("")) {
        return Err(SqlError::new(
            sqlstate::RESERVED_NAME,
            format!("the name \"{name}\" is reserved for a connection"),
        ));
    }
    if name.splitn(2, '.').any(|part| part.starts_with("pg_")) {
        return Err(SqlError::new(sqlstate::RESERVED_NAME, format!("unacceptable name \"{name}\""))
            .with_detail("the prefix pg_ is reserved for system objects"));
    }
    Ok(())
}

/// Two sources or sinks with the same first name would use the same slot, topics or target.
pub(super) fn check_first_name(
    definitions: &SqlCatalog,
    kind: DefinitionKind,
    first_name: &str,
) -> Result<(), SqlError> {
    if definitions.by_first_name(kind, first_name).is_none() {
        return Ok(());
    }

    let message =
        format!("another {kind} had the name \"{first_name}\" first, and other systems still know it by that name");
    Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message)
        .with_hint(format!("create the {kind} with another name, and then rename it")))
}
