//! `has_table_privilege`, `pg_has_role` and similar functions. Views use them to hide rows, so whatever is unknown gives false.
//! This includes a relation that the caller may not see.

use std::collections::HashMap;

use datafusion::arrow::array::{AsArray, BooleanArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarFunctionArgs;
use daybook_auth::{Identity, Operation, Resource, ResourceType};
use daybook_query::SqlError;
use daybook_text::parse_dotted;

use super::{external, is_text};
use crate::catalog::pg::{Oids, Role, schema_oid};
use crate::catalog::{self, relations};
use crate::internal_relations::is_internal;
use crate::names::SessionNames;
use crate::privileges::{Privileges, permission_denied};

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
    let (users, objects) = (oids_of(0, Object::Role), oids_of(object_at, object));
    let caller = &names.privileges.identity;

    let answer = |row: Vec<&str>| {
        let name = match (&objects, object) {
            (Some(by_oid), _) => by_oid.get(row[object_at]).cloned().unwrap_or_default(),
            (None, Object::Relation | Object::Column) => parse_name(names, row[object_at]).unwrap_or_default(),
            (None, _) => row[object_at].to_owned(),
        };
        let has_any = |user: &Identity| {
            row[row.len() - 1]
                .split(',')
                .any(|privilege| has(names, user, object, &name, &privilege.trim_ascii().to_uppercase()))
        };

        let user = match &users {
            _ if object_at == 0 => Some(caller.name()),
            Some(by_oid) => by_oid.get(row[0]).map(String::as_str),
            None => Some(if row[0] == "public" { "*" } else { row[0] }),
        };
        match user {
            None => Ok(false),
            Some(user) if user == caller.name() => Ok(has_any(caller)),
            Some(user) => caller.ask_about(user, has_any).map_err(|denied| external(permission_denied(&denied))),
        }
    };

    let rows = (0..args.number_rows).map(|_| columns.iter_mut().map(|column| column.next()?).collect::<Vec<_>>());
    rows.map(|row| row.into_iter().collect::<Option<Vec<_>>>().map(answer).transpose()).collect()
}

/// `name` can have a schema.
fn has(names: &SessionNames, user: &Identity, object: Object, name: &str, privilege: &str) -> bool {
    match (object, privilege) {
        _ if user.is_administrator() => true,
        // A user is a member only of its own role.
        (Object::Role, _) => name == user.name() && matches!(privilege, "MEMBER" | "USAGE" | "SET"),
        (Object::Schema, _) if !catalog::schemas(names).contains(name) => false,
        _ if privilege.ends_with("WITH GRANT OPTION") => user.allows(Operation::Alter, Resource::CLUSTER),
        (Object::Schema, "CREATE") if names.definitions.has_schema(name) => {
            user.allows(Operation::Create, Resource::view(&format!("{name}.")))
        }
        (Object::Schema | Object::Database, "CREATE") => user.allows_any(Operation::Create, ResourceType::View),
        (Object::Schema, "USAGE") | (Object::Database, "CONNECT") | (Object::Function, "EXECUTE") => true,
        (Object::Relation | Object::Column, "INSERT" | "UPDATE" | "DELETE") => {
            let found = names.definitions.get(name.strip_prefix("public.").unwrap_or(name));
            let table =
                found.filter(|found| names.privileges.sees(found)).map(|found| names.privileges.readable(found));
            matches!(table, Some(crate::privileges::Readable::Table { topic, .. }) if user.allows(Operation::Write, Resource::topic(&topic)))
        }
        (Object::Relation | Object::Column, "SELECT") => {
            match names.definitions.get(name.strip_prefix("public.").unwrap_or(name)) {
                Some(definition) if names.privileges.sees(definition) && !is_internal(definition) => {
                    let privileges = Privileges { identity: user.clone(), ..names.privileges.clone() };
                    privileges.allows(Operation::Read, &privileges.readable(definition))
                }
                _ => {
                    let (schema, name) = name.split_once('.').unwrap_or(("pg_catalog", name));
                    matches!(catalog::table(names, schema, name), Ok(Some(_)))
                }
            }
        }
        _ => false,
    }
}

fn names_by_oid(names: &SessionNames, object: Object) -> HashMap<String, String> {
    match object {
        Object::Relation | Object::Column => {
            let relations = relations(names);
            let oids = Oids::of(&relations);
            relations
                .iter()
                .map(|each| (oids.get(each).to_string(), format!("{}.{}", each.schema_name, each.name)))
                .collect()
        }
        Object::Schema => {
            catalog::schemas(names).into_iter().map(|name| (schema_oid(&name).to_string(), name)).collect()
        }
        Object::Role => [(Role::of_session(names).oid.to_string(), names.privileges.identity.name().to_owned())].into(),
        Object::Database | Object::Function => HashMap::new(),
    }
}

/// A view can hide rows with these functions, so its reader's search path must not redirect a name that exists in `public`.
fn parse_name(names: &SessionNames, text: &str) -> Result<String, SqlError> {
    let name = parse_dotted(text)?;
    let is_complete = name.contains('.') || name.starts_with("pg_") || names.definitions.get(&name).is_some();
    Ok(if is_complete { name } else { names.search_path().resolve(None, &name) })
}
