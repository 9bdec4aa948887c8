//! `has_table_privilege`, `pg_has_role` and similar functions. Views use them to hide rows, so whatever is unknown gives false.
//! This includes a relation that the caller may not see.

use std::collections::HashMap;

use datafusion::arrow::array::{AsArray, BooleanArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarFunctionArgs;
use daybook_auth::{Identity, Operation, Privilege, Resource, ResourceType};
use daybook_handle::DefinitionKind;
use daybook_query::{CreateFunction, SqlError};
use daybook_text::parse_dotted;

use super::{external, is_text};
use crate::context::define_error::permission_denied;
use crate::context::internal_relations::is_internal;
use crate::plan::catalog::pg::{Roles, schema_oid};
use crate::plan::catalog::{self, relations};
use crate::plan::names::SessionNames;

pub(super) const FUNCTIONS: [(&str, Object); 7] = [
    ("has_table_privilege", Object::Relation),
    ("has_any_column_privilege", Object::Relation),
    ("has_column_privilege", Object::Column),
    ("has_schema_privilege", Object::Schema),
    ("has_database_privilege", Object::Database),
    ("has_function_privilege", Object::Function),
    ("pg_has_role", Object::Role),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Object {
    Relation,
    Column,
    Schema,
    Database,
    Function,
    Role,
}

impl Object {
    /// The number of arguments after the optional user.
    pub fn arguments(self) -> usize {
        if self == Self::Column { 3 } else { 2 }
    }
}

pub(super) fn call(names: &SessionNames, object: Object, args: &ScalarFunctionArgs) -> Result<BooleanArray> {
    let texts = args.args.iter().map(|arg| Ok(cast(&arg.to_array(args.number_rows)?, &DataType::Utf8)?));
    let texts = texts.collect::<Result<Vec<_>>>()?;
    let mut columns: Vec<_> = texts.iter().map(|texts| texts.as_string::<i32>().iter()).collect();
    let object_at = columns.len().saturating_sub(object.arguments());

    let oids_of = |at: usize, object| (!is_text(args.arg_fields[at].data_type())).then(|| names_by_oid(names, object));
    let users = oids_of(0, Object::Role);
    let objects = oids_of(object_at, object);
    let caller = &names.privileges.identity;

    let answer = |row: Vec<&str>| {
        let name = match (&objects, object) {
            (Some(by_oid), _) => by_oid.get(row[object_at]).cloned().unwrap_or_default(),
            (None, Object::Relation | Object::Column) => parse_name(names, row[object_at]).unwrap_or_default(),
            (None, Object::Function) => function_name(names, row[object_at]),
            (None, _) => row[object_at].to_owned(),
        };
        let has_any = |user: &Identity| {
            row[row.len() - 1]
                .split(',')
                .any(|privilege| has(names, user, object, &name, &privilege.trim_ascii().to_uppercase()))
        };

        let user = match &users {
            _ if object_at == 0 => Some(caller.current_user()),
            Some(by_oid) => by_oid.get(row[0]).map(String::as_str),
            None => Some(if row[0] == "public" { "*" } else { row[0] }),
        };
        match user {
            None => Ok(false),
            Some(user) if user == caller.current_user() || user == daybook_auth::name_in_sql(caller.current_user()) => {
                Ok(has_any(caller))
            }
            Some(user) => caller.ask_about(user, has_any).map_err(|denied| external(permission_denied(&denied))),
        }
    };

    let rows = (0..args.number_rows).map(|_| columns.iter_mut().map(|column| column.next()?).collect::<Vec<_>>());
    rows.map(|row| row.into_iter().collect::<Option<Vec<_>>>().map(answer).transpose()).collect()
}

/// `name` can have a schema.
fn has(names: &SessionNames, user: &Identity, object: Object, name: &str, privilege: &str) -> bool {
    let privileges = names.privileges.of(user.clone());
    let relation = names.definitions.get(name.strip_prefix("public.").unwrap_or(name));
    let visible = relation.filter(|found| names.privileges.sees(found) && !is_internal(found));
    let schema = names.definitions.schema(name).filter(|_| object == Object::Schema);

    match (object, privilege) {
        _ if user.is_administrator() => true,
        (Object::Role, _) => user.has_role(name) && matches!(privilege, "MEMBER" | "USAGE" | "SET"),
        (Object::Schema, _) if !catalog::schemas(names).contains(name) => false,
        _ if privilege.ends_with("WITH GRANT OPTION") => {
            let found = if object == Object::Schema {
                schema.map(|found| &**found)
            } else {
                visible.map(|found| found.stored())
            };
            user.allows(Operation::Alter, Resource::CLUSTER) || found.is_some_and(|found| privileges.may_grant(found))
        }
        (Object::Schema, "CREATE") if schema.is_some_and(|schema| user.has_privilege(schema, Privilege::Create)) => {
            true
        }
        (Object::Schema, "CREATE") if names.definitions.has_schema(name) => {
            user.allows(Operation::Create, Resource::view(&format!("{name}.")))
        }
        (Object::Schema | Object::Database, "CREATE") => user.allows_any(Operation::Create, ResourceType::View),
        (Object::Schema, "USAGE") => schema.is_none_or(|schema| {
            let mut members = names.definitions.members(&schema.name);
            privileges.uses_schema(schema)
                || members.any(|each| user.allows(Operation::Read, Resource::view(&each.name)))
        }),
        (Object::Database, "CONNECT") => true,
        (Object::Function, "EXECUTE") => {
            relation.is_none_or(|function| privileges.permits_on(Operation::Read, function))
        }
        (Object::Relation | Object::Column, "SELECT") => match visible {
            Some(definition) => privileges.allows(Operation::Read, &privileges.readable(definition)),
            None => {
                let (schema, name) = name.split_once('.').unwrap_or(("pg_catalog", name));
                matches!(catalog::table(names, schema, name), Ok(Some(_)))
            }
        },
        (Object::Relation | Object::Column, _) => match (visible, privilege.parse::<Privilege>()) {
            (
                Some(table),
                Ok(privilege @ (Privilege::Insert | Privilege::Update | Privilege::Delete | Privilege::Truncate)),
            ) if table.shown_kind() == DefinitionKind::Table => privileges.allows_write(privilege, table),
            (Some(other), Ok(privilege)) => user.has_privilege(other, privilege),
            _ => false,
        },
        _ => false,
    }
}

/// The name of the definition for a text such as `f(integer)`.
fn function_name(names: &SessionNames, text: &str) -> String {
    let name = parse_dotted(text).unwrap_or_default();
    let in_public = CreateFunction::definition_name(&name);
    let is_complete = name.contains('.') || names.definitions.get(&in_public).is_some();
    if is_complete { in_public } else { names.search_path().resolve_function(None, &name) }
}

fn names_by_oid(names: &SessionNames, object: Object) -> HashMap<String, String> {
    match object {
        Object::Relation | Object::Column => {
            let relations = relations(names);
            let oids = relations.oids();
            relations
                .iter()
                .map(|each| (oids.get(each).to_string(), format!("{}.{}", each.schema_name, each.name)))
                .collect()
        }
        Object::Schema => {
            catalog::schemas(names).into_iter().map(|name| (schema_oid(&name).to_string(), name)).collect()
        }
        Object::Role => Roles::of(names).by_oid().into_iter().map(|(oid, name)| (oid.to_string(), name)).collect(),
        Object::Database | Object::Function => HashMap::new(),
    }
}

/// A view can hide rows with these functions, so its reader's search path must not redirect a name that exists in `public`.
fn parse_name(names: &SessionNames, text: &str) -> Result<String, SqlError> {
    let name = parse_dotted(text)?;
    let is_complete = name.contains('.') || name.starts_with("pg_") || names.definitions.get(&name).is_some();
    Ok(if is_complete { name } else { names.search_path().resolve(None, &name) })
}
