//! The system table `daybook.connections`. A connection is a named object with the address and the credentials of
//! another system, for sources and sinks. The table lists those that the user may use, without their secrets.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use daybook_handle::DefinitionKind;
use daybook_sql_catalog::CatalogItem;

use super::system_table::{SystemTable, text, texts};
use crate::plan::names::SessionNames;

pub(super) fn connections(names: &SessionNames) -> SystemTable {
    let fields = Vec::from(["name", "kind", "targets", "used_by", "definition"].map(text));
    let names = names.unchecked();
    SystemTable::new(fields, move || {
        let definitions = names.shared.definitions();
        let is_visible = |found: &&Arc<CatalogItem>| names.privileges.sees(found);
        let list = |items: Vec<&str>| ScalarValue::Utf8((!items.is_empty()).then(|| items.join(", ")));

        let rows = definitions.of_kind(DefinitionKind::Connection).filter(is_visible).map(|stored| {
            let connection = stored.connection()?;
            let users = definitions.users(&stored.name).filter(is_visible).map(|user| user.name.as_str());
            Ok(vec![
                texts(&connection.name),
                texts(&connection.kind),
                list(connection.targets().collect()),
                list(users.collect()),
                texts(connection.shown()),
            ])
        });
        rows.collect()
    })
}
