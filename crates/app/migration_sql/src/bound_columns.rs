//! Records for a view, a policy or the query of a sink which columns its names mean.
//!
//! Format 3 lacks this, so such a text has always read the present columns. Without the record, a later rename would
//! break it, and a new column could change which rows a policy allows.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_connector_statements::sink::SinkInput;
use daybook_handle::{Definition, DefinitionKind};
use daybook_query::{CreatePolicy, SqlError, StoredQuery};
use daybook_sql_catalog::{Binding, CatalogItem, Content, SqlCatalog};
use daybook_text::{BoundColumns, Scope, stored_name};
use daybook_view::OfflinePlans;

use crate::captured_tables::CapturedTables;
use crate::definitions::catalog_of;

/// `None` if `item` has no query. Also `None` if its query cannot be planned here, for example because it reads a system
/// table. It then continues to read the present columns.
pub(crate) fn of(
    item: &CatalogItem,
    catalog: &Arc<SqlCatalog>,
    plans: &OfflinePlans,
    captured: &CapturedTables,
) -> Option<Box<BoundColumns>> {
    let catalog = with_written_names(catalog, item.scope());
    let context = plans.context(Arc::clone(&catalog), None);
    let bind = |query: &StoredQuery| context.bind_query(&as_written(query));
    let scope = match item.kind {
        DefinitionKind::View | DefinitionKind::MaterializedView => item.view().and_then(|view| bind(&view.select)),
        DefinitionKind::Policy => CreatePolicy::parse(item.statement()).and_then(|policy| context.bind_policy(&policy)),
        DefinitionKind::Sink if matches!(item.sink().ok()?.input, SinkInput::Query(_)) => bind(&item.query().ok()??),
        _ => return None,
    };
    with_ids_of_topics(scope, &item.name, captured, |name| Some(catalog.get(name)?.statement()))
}

/// The same for the query in the binding of a materialized view, which has its own copies of its inputs.
pub(crate) fn of_binding(
    binding: &Binding,
    catalog: &Arc<SqlCatalog>,
    plans: &OfflinePlans,
    captured: &CapturedTables,
) -> Option<Box<BoundColumns>> {
    let query = Some(binding.query()).filter(|query| query.scope().renamed.is_empty())?;
    let scope = plans.context(Arc::clone(catalog), Some(binding)).bind_query(&query);
    with_ids_of_topics(scope, binding.state()?, captured, |name| match &binding.inputs.get(name)?.content {
        Content::Statement { text, .. } => Some(text),
        Content::Result { .. } => None,
    })
}

/// Whether an input has one column under two names.
pub(crate) fn has_former_name(columns: &BoundColumns) -> bool {
    columns.inputs.values().any(|columns| {
        let mut ids = BTreeSet::new();
        !columns.iter().filter_map(|column| column.id).all(|id| ids.insert(id))
    })
}

/// The planner has given each column its position as its id. In a captured table, the id is that in the topic, which an
/// alias shares with its column.
fn with_ids_of_topics<'a>(
    scope: Result<Scope, SqlError>,
    name: &str,
    captured: &CapturedTables,
    statement_of: impl Fn(&str) -> Option<&'a str>,
) -> Option<Box<BoundColumns>> {
    let warn = |error: &SqlError| tracing::warn!(name, %error, "the definition will not follow renamed columns");
    let mut bound = scope.inspect_err(warn).ok()?.columns?;
    for (input, columns) in &mut bound.inputs {
        for column in columns {
            column.id = statement_of(input).and_then(|table| captured.id_of(table, &column.name)).or(column.id);
        }
    }
    Some(bound)
}

/// Columns are recorded under the names that the text has for its inputs, so renames must not be applied.
fn as_written(query: &StoredQuery) -> StoredQuery {
    StoredQuery::new(query.text()).with_scope(Scope { renamed: Default::default(), ..query.scope().clone() })
}

/// The catalog in which each renamed input of a text also has the name that the text has for it.
fn with_written_names(catalog: &Arc<SqlCatalog>, scope: &Scope) -> Arc<SqlCatalog> {
    if scope.renamed.is_empty() {
        return Arc::clone(catalog);
    }

    let mut all = Vec::from_iter(catalog.all().map(|item| item.stored().clone()));
    for (written, (schema, name)) in &scope.renamed {
        let Some(input) = catalog.get(&stored_name(Some(schema), name)) else { continue };
        // The binding of a materialized view must name its state, because that follows from its name otherwise.
        let text = match input.binding() {
            Some(_) => Binding::of(input).text(input.text_without_binding()),
            None => input.current_text().to_owned(),
        };
        all.retain(|other| other.name != *written);
        all.push(Definition::new(input.kind, written.clone(), text, input.created));
    }
    Arc::new(catalog_of(all))
}
