//! Finds the user-defined functions that the column defaults of a table call, as in `DEFAULT next_code()`. The table
//! depends on them, so they cannot be dropped, and the defaults follow their renames.
//!
//! A `Scope` is stored with a statement. It records in which schema the search path has found each name, and the
//! present names of renamed objects. So `next_code()` means the same function in every session. A *definition* is the
//! stored form of a SQL object, here of a function.

use std::collections::BTreeSet;

use daybook_query::{CreateFunction, SchemaSearch, build, function_names, parse_expression};
use daybook_table::TableDefinition;
use daybook_text::{Scope, stored_name};

use crate::SqlCatalog;

/// The scope in which the defaults keep the meaning that they have with `path`. They are planned in the session that inserts a
/// row, so the scope also has the functions in `public`.
pub fn scope_of_defaults(table: &TableDefinition, path: &dyn SchemaSearch) -> Scope {
    let unqualified = calls(table).into_iter().filter(|(schema, _)| schema.is_none());
    let found = unqualified.filter_map(|(_, name)| Some((name.clone(), path.schema_of_function(&name)?.to_owned())));
    Scope { functions: found.collect(), ..Scope::default() }
}

impl SqlCatalog {
    /// The definitions that the defaults of `table` call.
    pub fn functions_of(&self, table: &TableDefinition) -> Vec<String> {
        let definition_name = |(schema, name): (Option<String>, String)| {
            let current = table.scope.function(schema.as_deref(), &name);
            let (schema, name) = current.map_or((schema, name), |(schema, name)| (Some(schema), name));
            CreateFunction::definition_name(&stored_name(schema.as_deref(), &name))
        };

        let names: BTreeSet<_> = calls(table).into_iter().map(definition_name).collect();
        names.into_iter().filter(|name| self.get(name).is_some()).collect()
    }
}

/// An invalid default is reported when it is planned.
fn calls(table: &TableDefinition) -> Vec<(Option<String>, String)> {
    let defaults = table.columns.iter().filter_map(|column| parse_expression(column.default.as_ref()?).ok());
    let list = defaults.map(|default| build::item(default, "value")).collect();
    function_names(build::select(list, Vec::new(), None))
}
