//! Finds the schema for a name that is written without one, by the setting `search_path`.
//!
//! With the path `sales, public`, the name `orders` means `sales.orders` if that exists, and otherwise the one in
//! `public`. The result is a *stored name*, the single string under which the catalog has a definition: `sales.orders`,
//! or only `orders` for `public`.
//!
//! Only the text that a client sends depends on the path. A stored view keeps the schemas that were found when it was
//! created, so that its meaning never changes.

use std::sync::Arc;

use daybook_query::{CreateFunction, SchemaSearch, SqlError};
use daybook_sql_catalog::SqlCatalog;
use daybook_text::{PUBLIC, SYSTEM_SCHEMAS, TEMPORARY, TEMPORARY_PREFIX, sqlstate, stored_name};

use crate::context::settings::Settings;

/// The schemas of the setting that exist, in order.
#[derive(Clone, Debug)]
pub(crate) struct SearchPath {
    pub schemas: Vec<String>,
    /// Whether `pg_temp` is searched before them. That is so unless the setting lists it.
    begins_with_temporary: bool,
    pub(super) definitions: Arc<SqlCatalog>,
}

impl SearchPath {
    pub fn new(settings: &Settings, definitions: Arc<SqlCatalog>) -> Self {
        let user = settings.current_user();
        let existing = |schema: String| match &*schema {
            // `$user` counts only if a user has created a schema with that name. `schema_exists` would also accept the
            // system schema that has the name of the default user.
            "$user" => definitions.has_schema(user).then(|| user.to_owned()),
            _ => schema_exists(&definitions, &schema).then_some(schema),
        };

        let schemas: Vec<_> = items(settings.get("search_path").unwrap_or_default()).filter_map(existing).collect();
        Self { begins_with_temporary: !schemas.iter().any(|schema| schema == TEMPORARY), schemas, definitions }
    }

    /// The path of stored statements.
    pub fn public(definitions: Arc<SqlCatalog>) -> Self {
        Self { schemas: vec![PUBLIC.to_owned()], begins_with_temporary: false, definitions }
    }

    /// The stored name of a relation. If it does not exist, no definition has the returned name.
    pub fn resolve(&self, schema: Option<&str>, name: &str) -> String {
        stored_name(schema.or_else(|| Some(self.schema_of(name))), name)
    }

    /// The name of a function's definition. Functions in `public` are found with any path.
    pub fn resolve_function(&self, schema: Option<&str>, name: &str) -> String {
        CreateFunction::definition_name(&stored_name(schema.or_else(|| self.schema_of_function(name)), name))
    }

    /// Whether `name` alone refers to the relation with that name in `schema`.
    pub fn is_visible(&self, schema: &str, name: &str) -> bool {
        let found = self.first_with(name, |stored| self.definitions.get(stored).is_some());
        found.map_or_else(|| self.schemas.iter().any(|listed| listed == schema), |found| found == schema)
    }

    pub(super) fn first_with(&self, name: &str, exists: impl Fn(&str) -> bool) -> Option<&str> {
        // A stored name in quotes already contains its schema.
        if self.definitions.split_name(name).0 != PUBLIC {
            return Some(PUBLIC);
        }
        let temporary =
            (self.begins_with_temporary && self.definitions.get(TEMPORARY_PREFIX).is_some()).then_some(TEMPORARY);
        temporary
            .into_iter()
            .chain(self.schemas.iter().map(String::as_str))
            .find(|schema| exists(&stored_name(Some(schema), name)))
    }

    /// A name that was not found must not reach a schema outside the path.
    pub(super) fn schema_of_missing(&self) -> &str {
        self.schema_for_new().unwrap_or("pg_catalog")
    }

    pub(super) fn schema_for_new(&self) -> Result<&str, SqlError> {
        self.schemas.iter().map(String::as_str).find(|schema| !SYSTEM_SCHEMAS.contains(schema)).ok_or_else(|| {
            SqlError::new(sqlstate::INVALID_SCHEMA_NAME, "no schema has been selected to create in")
                .with_hint("qualify the name, or SET search_path to a schema that exists")
        })
    }
}

impl SchemaSearch for SearchPath {
    fn schema_of(&self, name: &str) -> &str {
        self.first_with(name, |stored| self.definitions.get(stored).is_some())
            .unwrap_or_else(|| self.schema_of_missing())
    }

    fn schema_of_function(&self, name: &str) -> Option<&str> {
        self.first_with(&CreateFunction::definition_name(name), |stored| self.definitions.get(stored).is_some())
    }
}

pub(crate) fn schema_exists(definitions: &SqlCatalog, schema: &str) -> bool {
    [PUBLIC, TEMPORARY].contains(&schema) || SYSTEM_SCHEMAS.contains(&schema) || definitions.has_schema(schema)
}

/// The identifiers in the value of the setting.
fn items(setting: &str) -> impl Iterator<Item = String> {
    let mut is_quoted = false;
    let items = setting.split(move |character| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    });

    items.map(str::trim_ascii).map(|item| match item.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(name) => name.replace("\"\"", "\""),
        None => item.to_lowercase(),
    })
}
