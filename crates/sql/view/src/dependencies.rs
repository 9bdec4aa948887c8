//! The dependencies between definitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_shards::{Definition, DefinitionKind, Definitions};
use daybook_source::CapturedTable;
use daybook_types::Lsn;

/// All definitions, each after those that it uses.
pub(crate) fn inputs_first(definitions: &Definitions) -> Vec<Arc<Definition>> {
    let (mut ordered, mut seen) = (Vec::new(), BTreeSet::new());
    let mut ahead: Vec<_> = definitions.all().map(|definition| (definition, false)).collect();

    while let Some((definition, has_inputs)) = ahead.pop() {
        if has_inputs {
            ordered.push(Arc::clone(definition));
        } else if seen.insert(&definition.name) {
            ahead.push((definition, true));
            ahead.extend(definition.uses.iter().filter_map(|used| Some((definitions.get(used)?, false))));
        }
    }
    ordered
}

/// For a captured table, the LSN of its last change that invalidates the state of views.
pub(crate) fn captured_version(table: &Definition) -> Option<Lsn> {
    Some(captured(table)?.extends.map_or(table.altered, Lsn))
}

/// The captured tables that a query of the relations `names` reads, directly or through views.
pub fn captured_inputs(names: &[String], definitions: &Definitions) -> Vec<CapturedTable> {
    dependencies(names, definitions).into_iter().filter_map(captured).collect()
}

pub(crate) fn captured(definition: &Definition) -> Option<CapturedTable> {
    CapturedTable::parse(&definition.text).filter(|_| definition.kind == DefinitionKind::Table)
}

/// The definitions with these names, and their direct and indirect dependencies.
pub(crate) fn dependencies<'d>(names: &'d [String], definitions: &'d Definitions) -> Vec<&'d Definition> {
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
