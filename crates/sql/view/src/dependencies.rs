//! The definitions from which a materialized view is planned, and the version of its state.
//!
//! A view does not see the columns that a source added to a table after the view was defined. Its plan and its state
//! therefore remain valid, and a new column cannot make one of its names ambiguous.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_shards::{Definition, DefinitionKind, Definitions};
use daybook_source::CapturedTable;
use daybook_types::Lsn;

/// The LSN of the last change to a view or its dependencies that affects the view. Distinguishes its state from that of
/// earlier versions.
pub(crate) fn version(view: &Definition, definitions: &Definitions) -> Lsn {
    let changed = |used: &Definition| captured(used).and_then(|table| table.extends).map_or(used.altered, Lsn);
    dependencies(&view.uses, definitions).into_iter().map(changed).fold(view.altered, Lsn::max)
}

/// The definitions as the view sees them.
pub(crate) fn visible_to(view: &Definition, definitions: &Arc<Definitions>) -> Arc<Definitions> {
    let used = dependencies(&view.uses, definitions);
    let queries = used.iter().filter(|used| used.kind != DefinitionKind::Table);
    let defined = queries.map(|used| used.altered).fold(view.altered, Lsn::max);
    let mut visible = Arc::clone(definitions);
    for definition in used {
        if let Some(table) = captured(definition) {
            let text = table.as_of(defined.0).text(&definition.name);
            Arc::make_mut(&mut visible).restore(Definition { text, ..definition.clone() });
        }
    }
    visible
}

/// A hash of `select` and of the statements that define `uses`. A source rewrites the statements of its tables, so these
/// are left out; the dataflow's fingerprint covers the columns that the view reads.
pub(crate) fn definition_hash(select: &str, uses: &[String], definitions: &Definitions) -> u128 {
    let used = uses.iter().filter_map(|name| definitions.get(name)).filter(|used| captured(used).is_none());
    let texts: Vec<&str> = used.map(|used| &used.text[..]).chain([select]).collect();
    xxhash_rust::xxh3::xxh3_128(texts.join("\0").as_bytes())
}

/// The captured tables that a query of the relations `names` reads, directly or through views.
pub fn captured_inputs(names: &[String], definitions: &Definitions) -> Vec<CapturedTable> {
    dependencies(names, definitions).into_iter().filter_map(captured).collect()
}

fn captured(definition: &Definition) -> Option<CapturedTable> {
    CapturedTable::parse(&definition.text).filter(|_| definition.kind == DefinitionKind::Table)
}

/// The definitions with these names, and their direct and indirect dependencies.
fn dependencies<'d>(names: &'d [String], definitions: &'d Definitions) -> Vec<&'d Definition> {
    let (mut ahead, mut found) = (Vec::from_iter(names), BTreeMap::new());
    while let Some(name) = ahead.pop() {
        if let Some(used) = definitions.get(name)
            && found.insert(name, &**used).is_none()
        {
            ahead.extend(&used.uses);
        }
    }
    found.into_values().collect()
}
