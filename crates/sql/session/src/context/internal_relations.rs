//! The materialized views that the server creates for itself: the view of a sink, and a replacement that is being built.
//!
//! A sink sends the changes of a query to another system, and its view computes that query. A replacement is built in
//! the background, and then takes the place of an existing view. They have names only so that they can be stored as
//! *definitions*, the objects in the catalog. Access rules match names, and a rule that happens to match such a name
//! was not meant for these rows. So no statement of any user finds them by name. The one exception is `DROP` of a
//! replacement that a crash has left.

use std::sync::Arc;

use daybook_connector_statements::sink::sink_of_view;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_text::sqlstate;

/// Whether the definition belongs to a sink or to another view.
pub(crate) fn is_internal(definition: &CatalogItem) -> bool {
    sink_of_view(&definition.name).is_some() || is_replacement(definition)
}

/// Whether the definition is being built to replace a materialized view.
pub(crate) fn is_replacement(definition: &CatalogItem) -> bool {
    definition.future_name().is_some()
}

/// The name of a definition, or for a replacement the name of its view, which is followed by the purpose in parentheses.
pub(crate) fn final_name(definition: &CatalogItem) -> &str {
    let parts = definition.name.rsplit_once(" (").filter(|_| is_replacement(definition));
    parts.map_or(&definition.name, |(view, _)| view)
}

/// Fails if the name is reserved for the view of a sink, whether or not that sink exists.
pub(crate) fn refuse_view_of_sink(name: &str) -> Result<(), SqlError> {
    if sink_of_view(name).is_none() {
        return Ok(());
    }
    let message = format!("the name \"{name}\" is reserved for the view of a sink");
    Err(SqlError::new(sqlstate::RESERVED_NAME, message).with_hint("use the statements for sinks, such as DROP SINK"))
}

/// The definition that a statement means by this stored name.
pub(crate) fn named_definition(definitions: &SqlCatalog, name: &str) -> Option<Arc<CatalogItem>> {
    definitions.get(name).filter(|found| !is_internal(found)).cloned()
}
