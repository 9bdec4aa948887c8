//! `has_table_privilege` and similar functions. A relation that the caller may not see gives false, like one that does not
//! exist.

use std::collections::HashMap;

use datafusion::arrow::array::{AsArray, BooleanArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarFunctionArgs;
use daybook_auth::{Identity, Operation, Resource, ResourceType};
use daybook_query::SqlError;
use daybook_text::{TokenCursor, tokenize};

use super::{external, is_text};
use crate::catalog::pg::Oids;
use crate::catalog::relations;
use crate::names::SessionNames;
use crate::privileges::{Privileges, permission_denied};

pub(super) const FUNCTIONS: [(&str, Object); 5] = [
    ("has_table_privilege", Object::Relation),
    ("has_any_column_privilege", Object::Relation),
    ("has_column_privilege", Object::Column),
    ("has_schema_privilege", Object::Container),
    ("has_database_privilege", Object::Container),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Object {
    Relation,
    Column,
    Container,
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
    // The only role that has an OID is that of the session.
    let names_user = object_at > 0 && is_text(args.arg_fields[0].data_type());
    let by_oid =
        (object != Object::Container && !is_text(args.arg_fields[object_at].data_type())).then(|| names_by_oid(names));
    let caller = &names.privileges.identity;
    let answer = |row: Vec<&str>| {
        let name = match &by_oid {
            Some(by_oid) => by_oid.get(row[object_at]).cloned().unwrap_or_default(),
            None => parse_name(row[object_at]).unwrap_or_default(),
        };
        let has_any = |user: &Identity| {
            row[row.len() - 1]
                .split(',')
                .any(|privilege| has(names, user, object, &name, &privilege.trim().to_uppercase()))
        };
        if !names_user || row[0] == caller.name() {
            return Ok(has_any(caller));
        }
        let user = if row[0] == "public" { "*" } else { row[0] };
        caller.ask_about(user, has_any).map_err(|denied| external(permission_denied(&denied)))
    };
    let rows = (0..args.number_rows).map(|_| columns.iter_mut().map(|column| column.next()?).collect::<Vec<_>>());
    rows.map(|row| row.into_iter().collect::<Option<Vec<_>>>().map(answer).transpose()).collect()
}

/// `name` can have a schema.
fn has(names: &SessionNames, user: &Identity, object: Object, name: &str, privilege: &str) -> bool {
    match (object, privilege) {
        _ if user.is_administrator() => true,
        _ if privilege.ends_with("WITH GRANT OPTION") => user.allows(Operation::Alter, Resource::CLUSTER),
        (Object::Container, "CREATE") => user.allows_any(Operation::Create, ResourceType::View),
        (Object::Container, _) => matches!(privilege, "USAGE" | "CONNECT"),
        (_, "SELECT") => match names.definitions.get(name.strip_prefix("public.").unwrap_or(name)) {
            Some(definition) if names.privileges.sees(definition) => {
                let privileges = Privileges { identity: user.clone(), ..names.privileges.clone() };
                privileges.allows(Operation::Read, &privileges.readable(definition))
            }
            _ => ["pg_", "daybook.", "information_schema."].iter().any(|system| name.starts_with(system)),
        },
        _ => false,
    }
}

fn names_by_oid(names: &SessionNames) -> HashMap<String, String> {
    let relations = relations(names);
    let oids = Oids::of(&relations);
    relations.iter().map(|each| (oids.get(each).to_string(), format!("{}.{}", each.schema_name, each.name))).collect()
}

fn parse_name(text: &str) -> Result<String, SqlError> {
    TokenCursor::new(text, &tokenize(text)?).dotted()
}
