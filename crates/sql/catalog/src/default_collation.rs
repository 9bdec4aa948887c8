//! The collation of a text that has none of its own, such as `to_char(day, 'Month')`. In PostgreSQL, it is the default
//! of the database. So a captured table has that of its database, and a view has that of the tables which it reads.
//!
//! A *captured* table is one that a source copies from another database. The default of other tables is to compare by
//! bytes. The search follows `uses`, the objects that a view reads, down to the tables. A *scheduled* view is stored as
//! a table, but counts as a view here.

use std::collections::BTreeSet;

use daybook_handle::DefinitionKind;
use daybook_value::Locale;

use crate::SqlCatalog;

impl SqlCatalog {
    /// The default collation for a query of the table or view `name`. `None` if it is computed from no table.
    pub fn default_locale(&self, name: &str) -> Option<Locale> {
        let mut common = None;
        let mut visited = BTreeSet::new();
        let mut pending = vec![name];
        while let Some(name) = pending.pop() {
            let Some(item) = self.get(name).filter(|item| item.kind.is_relation() && visited.insert(name)) else {
                continue;
            };
            if item.kind != DefinitionKind::Table || item.is_scheduled() {
                pending.extend(item.uses.iter().map(String::as_str));
                continue;
            }

            let named = item.captured().and_then(|table| Locale::named(table.default_collation.as_deref()?));
            common = Locale::common_default(common.into_iter().chain([named.unwrap_or(Locale::Bytes)]));
        }
        common
    }
}
