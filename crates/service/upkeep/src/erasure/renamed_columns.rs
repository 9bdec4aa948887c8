//! Finds the columns that a request names in the older records of a captured table (decision 236).
//!
//! A user knows the present names. Suppose that `mail` was renamed to `email`, and the key column `id` to `user_id`. Then
//! `$.after.email` must also erase `$.after.mail` in older records, and `{"user_id":7}` means the key `{"id":7}`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_types::{ColumnId, SchemaHistory, TableVersion};
use serde_json::value::RawValue;

/// The value for [`ErasureRule::fields_by_version`](daybook_record::erasure_rule::ErasureRule::fields_by_version).
pub(crate) fn fields_by_version(
    history: &SchemaHistory,
    fields: &[Vec<String>],
) -> BTreeMap<TableVersion, Vec<(usize, Vec<String>)>> {
    let named = Vec::from_iter(fields.iter().map(|steps| named_columns(history, steps)));

    let mut by_version = BTreeMap::new();
    for (version, _) in history.versions() {
        let mut paths = Vec::new();
        for (index, steps) in fields.iter().enumerate() {
            let Some((at, ids)) = &named[index] else {
                paths.push((index, steps.clone()));
                continue;
            };
            for name in ids.iter().filter_map(|id| history.name_in(version, *id)) {
                let mut renamed = steps.clone();
                name.clone_into(&mut renamed[*at]);
                paths.push((index, renamed));
            }
        }
        if !paths.iter().map(|(_, steps)| steps).eq(fields) {
            by_version.insert(version, paths);
        }
    }
    by_version
}

/// The key as records have it, if `key` has the present names of key columns of which one was renamed.
pub(crate) fn stored_key(history: &SchemaHistory, key: &[u8]) -> Option<Bytes> {
    let given: BTreeMap<String, &RawValue> = serde_json::from_slice(key).ok()?;

    let mut is_renamed = false;
    let mut fields = Vec::new();
    for column in history.current_columns() {
        let Some(value) = given.get(&column.name) else { continue };
        let field = history.key_field(column.id)?;
        is_renamed |= field != column.name;
        fields.push(format!("{}:{value}", serde_json::Value::from(field)));
    }
    (is_renamed && fields.len() == given.len()).then(|| format!("{{{}}}", fields.join(",")).into())
}

/// The step of a path that is the name of a column, and the columns that it means.
///
/// A dropped column that has had the name counts too, because the present one was probably filled from it.
fn named_columns(history: &SchemaHistory, steps: &[String]) -> Option<(usize, BTreeSet<ColumnId>)> {
    let steps = Vec::from_iter(steps.iter().map(|step| step.to_lowercase()));
    let at = 1 + steps.iter().take(2).position(|step| step == "before" || step == "after")?;
    let name = steps.get(at)?;

    let all = history.versions().flat_map(|(_, columns)| columns);
    let mut ids = BTreeSet::from_iter(all.filter(|column| column.name.to_lowercase() == *name).map(|column| column.id));

    let has_name = |id: &ColumnId| history.name_in(history.current(), *id).map(|now| now.to_lowercase() == *name);
    if ids.iter().any(|id| has_name(id) == Some(true)) {
        ids.retain(|id| has_name(id) != Some(false));
    }
    (!ids.is_empty()).then_some((at, ids))
}
