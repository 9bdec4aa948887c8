//! Every relation with its columns: what information_schema and pg_catalog show.

use std::sync::Arc;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use daybook_query::{CreateView, Named, Names, QueryContext, SqlError};
use daybook_shards::{Definition, DefinitionKind};

use super::{DAYBOOK, daybook_schema};
use crate::names::SessionNames;
use crate::output;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelationKind {
    Table,
    View,
    MaterializedView,
    System,
}

/// A relation as the catalogs show it.
#[derive(Clone, Debug)]
pub(crate) struct RelationInfo {
    pub schema_name: &'static str,
    pub name: String,
    pub kind: RelationKind,
    pub columns: SchemaRef,
    /// Columns that identify a row, if known.
    pub key: Vec<usize>,
    /// The SELECT of a view.
    pub select: Option<String>,
}

/// The relations of the schemas `public` and `daybook`. A relation whose columns cannot be determined (its underlying
/// table is gone) is listed without columns.
pub(crate) fn relations(names: &SessionNames) -> Vec<RelationInfo> {
    let visible = names.definitions.all().filter(|definition| names.privileges.sees(definition));
    let named = visible.filter(|definition| daybook_view::future_name_of(definition).is_none());
    let public = named.filter_map(|definition| defined(names, definition));
    let daybook = DAYBOOK.iter().map(|name| RelationInfo {
        schema_name: "daybook",
        name: (*name).to_owned(),
        kind: RelationKind::System,
        columns: daybook_schema(names, name).ok().flatten().unwrap_or_else(|| Arc::new(Schema::empty())),
        key: vec![],
        select: None,
    });
    public.chain(daybook).collect()
}

/// Returns `None` for a source, which is not a relation.
fn defined(names: &SessionNames, definition: &Definition) -> Option<RelationInfo> {
    let kind = match definition.kind {
        DefinitionKind::Table => RelationKind::Table,
        DefinitionKind::View => RelationKind::View,
        DefinitionKind::MaterializedView => RelationKind::MaterializedView,
        DefinitionKind::Source | DefinitionKind::Function => return None,
    };
    let select = match definition.kind {
        DefinitionKind::Table => None,
        _ => CreateView::parse(&definition.text).ok().map(|view| view.select),
    };
    let key = match definition.kind {
        DefinitionKind::Table => names
            .shared
            .relation(definition)
            .ok()
            .and_then(|relation| relation.key_columns().map(<[usize]>::to_vec))
            .unwrap_or_default(),
        DefinitionKind::MaterializedView => {
            names.shared.views.view(&definition.name).and_then(|view| view.key()).unwrap_or_default()
        }
        DefinitionKind::View | DefinitionKind::Source | DefinitionKind::Function => vec![],
    };
    let columns = columns(names, definition).unwrap_or_else(|_| Arc::new(Schema::empty()));
    Some(RelationInfo { schema_name: "public", name: definition.name.clone(), kind, columns, key, select })
}

fn columns(names: &SessionNames, definition: &Definition) -> Result<SchemaRef, SqlError> {
    let fresh = names.unchecked();
    let planned = match fresh.relation(Some("public"), &definition.name)? {
        Some(Named::Table(table)) => table.schema(),
        Some(Named::View { select }) => {
            let plan = QueryContext::new(Arc::new(fresh)).plan(&select)?;
            Arc::clone(plan.schema().inner())
        }
        None => Arc::new(Schema::empty()),
    };
    Ok(output::schema(&planned))
}
