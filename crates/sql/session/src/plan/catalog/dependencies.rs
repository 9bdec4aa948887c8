//! `daybook.dependencies`: which *definition* (a table, a view, a function or another object in the catalog) directly
//! uses which other one, for example the tables that a view reads. A row needs the right to describe both.

use std::sync::Arc;

use daybook_sql_catalog::CatalogItem;
use daybook_text::is_temporary;

use super::system_table::{SystemTable, text, texts};
use crate::context::internal_relations::is_internal;
use crate::plan::names::SessionNames;

pub(super) fn dependencies(names: &SessionNames) -> SystemTable {
    let names = names.unchecked();
    SystemTable::new(["name", "kind", "input", "input_kind"].map(text).into(), move || {
        let definitions = names.listed_definitions();
        let is_listed =
            |item: &&Arc<CatalogItem>| !is_internal(item) && !is_temporary(&item.name) && names.privileges.sees(item);

        let mut rows = Vec::new();
        for user in definitions.all().filter(is_listed) {
            for input in user.uses.iter().filter_map(|name| definitions.get(name)).filter(is_listed) {
                let ends = [user, input].map(|item| [texts(&item.name), texts(item.shown_kind().to_string())]);
                rows.push(ends.concat());
            }
        }
        Ok(rows)
    })
}
