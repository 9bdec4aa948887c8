//! Converts the definitions of format 3, and what the index store has under the names of their columns.
//!
//! It works with two catalogs. The first has the definitions as Daybook 0.2 has seen them: the current parser reads all
//! their statements, and takes a captured table for an ordinary one. Queries are planned against it, to find the columns
//! that their names have meant. The second has the converted definitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_handle::{Definition, DefinitionKind, Definitions};
use daybook_kv::{Op, Space, Store};
use daybook_sql_catalog::{Binding, CatalogItem, Content, SqlCatalog, stored_text};
use daybook_state::definition::Dependency;
use daybook_types::codec::{DecodeError, Reader};
use daybook_view::OfflinePlans;
use serde_json::Value;

use crate::captured_tables::{CapturedTables, OldCapturedTable};
use crate::{Result, bound_columns, put, table_columns};

const BINDING_MARKER: &str = "\n-- bound: ";

pub(crate) struct Converted {
    pub catalog: SqlCatalog,
    pub changes: Vec<Op>,
}

pub(crate) fn convert(index: &Store) -> Result<Converted> {
    let stored = read(index)?;
    let old = Arc::new(catalog_of(stored.clone()));
    let completed = stored.iter().map(|definition| with_complete_binding(definition, &old));
    let old = Arc::new(catalog_of(completed.collect::<Result<_>>()?));

    let mut changes = Vec::new();
    let captured = CapturedTables::register(index, &old, &mut changes)?;
    let mut plans = OfflinePlans::new(Arc::clone(&old));
    let mut texts = BTreeMap::new();
    for item in old.inputs_first() {
        // A view that cannot be planned is reported when its store is converted.
        let view = (item.kind == DefinitionKind::MaterializedView).then(|| plans.plan(&item).ok()).flatten();
        let reads_events = view.is_some_and(|view| view.reads_events());
        let text = converted_text(&item, reads_events, (&old, &plans), &captured, &texts);
        texts.insert(item.name.clone(), text.map_err(|error| format!("{}: {error}", item.name))?);
    }

    let mut converted = Vec::new();
    for mut definition in stored {
        let text = texts.remove(&definition.name).expect("each definition is in the catalog");
        let old_text = std::mem::replace(&mut definition.text, text);
        if definition.kind == DefinitionKind::Table {
            table_columns::convert(index, &mut definition, &old_text, &mut changes)?;
        }
        converted.push(definition);
    }

    let catalog = catalog_of(converted.clone());
    for mut definition in converted {
        definition.text.extend(bound_options(&catalog, &definition.name));
        changes.push(put(Space::Definitions, definition.name.as_bytes(), definition.encode()));
    }
    Ok(Converted { catalog, changes })
}

/// For a sink, the end of its text that says which columns and tables its options name.
fn bound_options(catalog: &SqlCatalog, name: &str) -> Option<String> {
    let sink = catalog.get(name).filter(|item| item.kind == DefinitionKind::Sink)?.sink().ok()?;
    catalog.with_bound_options(sink, &[]).text().strip_prefix(&sink.text()).map(str::to_owned)
}

pub(crate) fn catalog_of(definitions: Vec<Definition>) -> SqlCatalog {
    SqlCatalog::new(Arc::new(Definitions::from_stored(definitions, None)))
}

fn read(index: &Store) -> Result<Vec<Definition>> {
    let mut all = Vec::new();
    for entry in index.scan(Space::Definitions, &[]) {
        let (name, value) = entry?;
        all.push(decode(String::from_utf8(name.into())?, value)?);
    }

    // Without renamed inputs, the dependencies were not stored.
    let ids = BTreeMap::from_iter(all.iter().map(|definition| (definition.name.clone(), definition.id)));
    for definition in all.iter_mut().filter(|definition| definition.dependencies.is_empty()) {
        let dependency = |name: &String| Some(Dependency { id: *ids.get(name)?, bound_name: name.clone() });
        definition.dependencies = definition.uses.iter().filter_map(dependency).collect();
    }
    Ok(all)
}

/// Version 1 ends before the id, and version 2 is the current one.
fn decode(name: String, value: Bytes) -> Result<Definition, DecodeError> {
    if value.first() != Some(&1) {
        return Definition::decode(name, value);
    }
    daybook_types::codec::decode(value, 1, |from: &mut Reader| {
        let new = Definition::new(from.get()?, name, String::new(), from.get()?);
        Ok(Definition { created_at: from.get()?, altered: from.get()?, text: from.get()?, uses: from.get()?, ..new })
    })
}

/// Writes into the binding of a materialized view what Daybook 0.2 has assumed.
fn with_complete_binding(view: &Definition, catalog: &SqlCatalog) -> Result<Definition> {
    let parts = view.text.rsplit_once(BINDING_MARKER).filter(|_| view.kind == DefinitionKind::MaterializedView);
    let Some((statement, json)) = parts else { return Ok(view.clone()) };
    let mut json: Value = serde_json::from_str(json)?;
    json["reads_stored_tables"] = (json["reads_stored_tables"] == true).into();
    let mut binding: Binding = serde_json::from_value(json)?;

    // Its state has the events of deleted streams, and it does not know which.
    binding.keeps_events = true;

    // It has read the present statement of a captured table, without the columns that were added after its creation.
    let bound_at = binding.first_origin.or(binding.origin.as_ref().map(|origin| origin.lsn)).unwrap_or(view.altered);
    for (name, input) in &mut binding.inputs {
        let present_name =
            view.renamed_inputs().find(|(bound, _)| *bound == input.name).map_or(&*input.name, |(_, now)| now);
        let table = catalog.get(present_name).and_then(|table| OldCapturedTable::parse(table.statement()));
        if let (Content::Statement { kind: DefinitionKind::Table, text }, Some(table)) = (&mut input.content, table) {
            *text = table.seen_at(bound_at).text(name);
        }
    }
    Ok(Definition { text: binding.text(statement), ..view.clone() })
}

/// `earlier` has the converted texts of all that `item` uses.
fn converted_text(
    item: &CatalogItem,
    reads_events: bool,
    (old, plans): (&Arc<SqlCatalog>, &OfflinePlans),
    captured: &CapturedTables,
    earlier: &BTreeMap<String, String>,
) -> Result<String> {
    // The stored text has the names from the time at which it was stored, and keeps them.
    let stored = CatalogItem::new(item.stored().clone());
    if item.kind == DefinitionKind::Table {
        return Ok(captured.convert(stored.statement(), &item.name)?.unwrap_or_else(|| item.text.clone()));
    }

    let mut scope = stored.scope().clone();
    scope.columns = bound_columns::of(item, old, plans, captured);
    let text = stored_text(stored.statement(), &scope);
    let Some(mut binding) = stored.binding().cloned() else { return Ok(text) };
    binding.keeps_events = reads_events;

    // Only the statement of a captured table differs from what the view has read: it lacks the former names of columns.
    if scope.columns.as_deref().is_some_and(bound_columns::has_former_name) {
        binding.scope.columns = bound_columns::of_binding(&Binding::of(item), old, plans, captured);
    }
    let present = Binding::of(item).inputs;
    for (name, input) in &mut binding.inputs {
        let Content::Statement { kind, text } = &mut input.content else { continue };
        let is_present = |now: &&Arc<CatalogItem>| now.text == *text && *kind == DefinitionKind::View;
        if let Some(converted) = captured.convert(text, name)? {
            *text = converted;
        } else if let Some(view) = present.get(name).and_then(|input| old.get(&input.name)).filter(is_present) {
            text.clone_from(earlier.get(&view.name).unwrap_or(&view.text));
        }
    }
    Ok(binding.text(&text))
}
