//! Finds the relations of `pg_catalog` by name. psql, drivers and tools query these to discover tables, columns and
//! types, so Daybook builds their rows from its own definitions. Relations for features that it lacks exist, but are
//! empty.

mod activity;
mod attribute;
mod checks;
mod class;
mod cursors;
mod dependencies;
pub(crate) mod description;
mod empty;
mod empty_queries;
mod indexes;
mod locks;
mod name_casts;
mod oids;
mod operator_classes;
mod policies;
mod roles;
mod schemas_database_settings;
mod statements;
mod table_oids;
mod types;

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use daybook_query::SqlError;

use crate::plan::names::SessionNames;

pub(crate) use checks::check_definition;
pub(crate) use empty_queries::{fill, nothing};
pub(crate) use indexes::index_definition;
pub(crate) use name_casts::complete_name_casts;
pub(crate) use oids::{Oids, hashed, oid, pg_type, schema_oid};
pub(crate) use roles::{OWNER_NAME, Roles, default_acl};
pub(crate) use table_oids::{catalog_oid, replace_table_oids};
pub(crate) use types::{type_name, type_oid};

/// A relation of `pg_catalog`.
pub(super) fn table(names: &SessionNames, name: &str) -> Result<Option<Arc<dyn TableProvider>>, SqlError> {
    Ok(Some(match name {
        "pg_class" => Arc::new(class::pg_class(names)),
        "pg_attribute" => Arc::new(attribute::pg_attribute(names)),
        "pg_attrdef" => Arc::new(attribute::pg_attrdef(names)),
        "pg_description" => Arc::new(description::pg_description(names)),
        "pg_namespace" => Arc::new(schemas_database_settings::pg_namespace(names)),
        "pg_database" => Arc::new(schemas_database_settings::pg_database(names)),
        "pg_tables" => Arc::new(class::pg_tables(names)),
        "pg_views" => Arc::new(class::pg_views(names)),
        "pg_matviews" => Arc::new(class::pg_matviews(names)),
        "pg_index" => Arc::new(indexes::pg_index(names)),
        "pg_indexes" => Arc::new(indexes::pg_indexes(names)),
        "pg_stat_user_indexes" => Arc::new(indexes::pg_stat_user_indexes(names)),
        "pg_sequences" => Arc::new(super::sequences::pg_sequences(names)),
        "pg_sequence" => Arc::new(super::sequences::pg_sequence(names)),
        "pg_opclass" => Arc::new(operator_classes::pg_opclass()),
        "pg_depend" => Arc::new(dependencies::pg_depend(names)),
        "pg_rewrite" => Arc::new(dependencies::pg_rewrite(names)),
        "pg_extension" => Arc::new(dependencies::pg_extension()),
        "pg_constraint" => Arc::new(indexes::pg_constraint(names)),
        "pg_roles" | "pg_authid" => Arc::new(roles::pg_roles(names)),
        "pg_user" => Arc::new(roles::pg_user(names)),
        "pg_auth_members" => Arc::new(roles::pg_auth_members(names)),
        "pg_default_acl" => Arc::new(roles::pg_default_acl(names)),
        "pg_policy" => Arc::new(policies::pg_policy(names)),
        "pg_policies" => Arc::new(policies::pg_policies(names)),
        "pg_settings" => Arc::new(schemas_database_settings::pg_settings(names)),
        "pg_stat_activity" => Arc::new(activity::pg_stat_activity(names)),
        "pg_locks" => Arc::new(locks::pg_locks(names)),
        "pg_stat_statements" => Arc::new(statements::pg_stat_statements(names)),
        "pg_cursors" => Arc::new(cursors::pg_cursors(names)),
        "pg_am" => Arc::new(schemas_database_settings::pg_am()),
        "pg_tablespace" => Arc::new(schemas_database_settings::pg_tablespace()),
        "pg_type" => Arc::new(types::pg_type_table()),
        _ => match empty::table(name) {
            Some(table) => Arc::new(table),
            None => return Ok(None),
        },
    }))
}
