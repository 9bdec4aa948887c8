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

use super::system_table::SystemTable;
use crate::plan::names::SessionNames;

pub(crate) use checks::check_definition;
pub(crate) use empty_queries::{fill, nothing};
pub(crate) use indexes::index_definition;
pub(crate) use name_casts::complete_name_casts;
pub(crate) use oids::{Oids, hashed, oid, pg_type, schema_oid};
pub(crate) use roles::{OWNER_NAME, Roles, default_acl};
pub(crate) use table_oids::{catalog_oid, replace_table_oids};
pub(crate) use types::{type_name, type_oid};

/// A relation of `pg_catalog` that shows a state or a counter.
pub(super) fn state_table(names: &SessionNames, name: &str) -> Option<SystemTable> {
    Some(match name {
        "pg_stat_user_indexes" => indexes::pg_stat_user_indexes(names),
        "pg_sequences" => super::sequences::pg_sequences(names),
        "pg_settings" => schemas_database_settings::pg_settings(names),
        "pg_stat_activity" => activity::pg_stat_activity(names),
        "pg_locks" => locks::pg_locks(names),
        "pg_stat_statements" => statements::pg_stat_statements(names),
        "pg_cursors" => cursors::pg_cursors(names),
        _ => return None,
    })
}

/// A relation of `pg_catalog` whose rows depend only on the definitions and on the rights of the session. They are cached.
pub(super) fn described_table(names: &SessionNames, name: &str) -> Option<SystemTable> {
    Some(match name {
        "pg_class" => class::pg_class(names),
        "pg_attribute" => attribute::pg_attribute(names),
        "pg_attrdef" => attribute::pg_attrdef(names),
        "pg_description" => description::pg_description(names),
        "pg_namespace" => schemas_database_settings::pg_namespace(names),
        "pg_database" => schemas_database_settings::pg_database(names),
        "pg_tables" => class::pg_tables(names),
        "pg_views" => class::pg_views(names),
        "pg_matviews" => class::pg_matviews(names),
        "pg_index" => indexes::pg_index(names),
        "pg_indexes" => indexes::pg_indexes(names),
        "pg_sequence" => super::sequences::pg_sequence(names),
        "pg_opclass" => operator_classes::pg_opclass(),
        "pg_depend" => dependencies::pg_depend(names),
        "pg_rewrite" => dependencies::pg_rewrite(names),
        "pg_extension" => dependencies::pg_extension(),
        "pg_constraint" => indexes::pg_constraint(names),
        "pg_roles" | "pg_authid" => roles::pg_roles(names),
        "pg_user" => roles::pg_user(names),
        "pg_auth_members" => roles::pg_auth_members(names),
        "pg_default_acl" => roles::pg_default_acl(names),
        "pg_policy" => policies::pg_policy(names),
        "pg_policies" => policies::pg_policies(names),
        "pg_am" => schemas_database_settings::pg_am(),
        "pg_tablespace" => schemas_database_settings::pg_tablespace(),
        "pg_type" => types::pg_type_table(),
        _ => return empty::table(name),
    })
}
