//! Finds the columns that a request names in records that have other names for them.
//!
//! A user knows the present names. Suppose that `mail` was renamed to `email`, and the key column `id` to `user_id`. Then
//! `$.after.email` must also erase `$.after.mail` in older records, and `{"user_id":7}` means the key `{"id":7}`.
//!
//! The `SchemaHistory` of a topic that a source writes lists the *versions* of its table, each with the names and ids
//! of the columns at one time. The values of a record have the names of its version. Keys keep their first field names,
//! so that a rename does not change the key of a row. A path such as `$.after.email` is a list of *steps*.
//!
//! A `Request` (in `plan.rs`) asks to erase personal data from a topic. Its `selectors` choose the records, for example
//! by their keys, and its `fields` are the JSON paths to erase in them. In a record that a source has captured from a
//! database, the row is below `before` and `after`. A *field* of a column is the name that the stored JSON has for it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_format::{JsonPath, PathStep};
use daybook_record::erasure_rule::Selector;
use daybook_types::{ColumnId, SchemaHistory, TableVersion};
use serde_json::value::RawValue;

use crate::erasure::Request;

/// The name of a column, and the field that has its value.
type ColumnField<'a> = (&'a str, &'a str);

impl Request {
    /// Replaces the names of columns in JSON keys by their fields. `key` has the order that keys have.
    pub fn translate_keys(&mut self, key: &[ColumnField<'_>]) {
        for selector in &mut self.selectors {
            if let Selector::Key(given) = selector
                && let Some(stored) = stored_key(key, given)
            {
                *given = stored;
            }
        }
    }

    /// Replaces the name of a column at the start of a path by each of its fields.
    pub fn translate_fields(&mut self, columns: &[ColumnField<'_>]) {
        for given in std::mem::take(&mut self.fields) {
            let steps = JsonPath::parse(&given.trim_start().replace("[*]", "")).unwrap_or_default().steps;
            let is_named =
                |name: &str| matches!(steps.first(), Some(PathStep::Field(first)) if first.eq_ignore_ascii_case(name));
            let named = Vec::from_iter(columns.iter().filter(|(name, _)| is_named(name)));
            if named.iter().all(|(name, field)| name == field) {
                self.written_fields.push(given.clone());
                self.fields.push(given);
                continue;
            }

            let rest = JsonPath { steps: steps[1..].to_vec() };
            self.written_fields.extend(std::iter::repeat_n(given, named.len()));
            self.fields.extend(named.into_iter().map(|(_, field)| rest.below(field).to_string()));
        }
    }
}

/// The key columns of a captured table.
pub(crate) fn key_fields(history: &SchemaHistory) -> Vec<ColumnField<'_>> {
    let columns = history.current_columns().iter();
    columns.filter_map(|column| Some((column.name.as_str(), history.key_field(column.id)?))).collect()
}

/// The keys `given` under each earlier set of names. A source that was created again has begun to use the names of that time.
pub(crate) fn earlier_keys(history: &SchemaHistory, given: &[Bytes]) -> Vec<Selector> {
    let key = Vec::from_iter(history.current_columns().iter().filter(|column| history.key_field(column.id).is_some()));
    let mut spellings = BTreeSet::new();
    for (version, _) in history.versions() {
        // A version can have several names of a column, so each combination of them is a spelling.
        let mut of_version = vec![Vec::new()];
        for column in key.iter().filter(|column| history.name_in(version, column.id).is_some()) {
            let fields = history.names_in(version, column.id).map(|field| [(column.name.as_str(), field)]);
            let longer = fields.flat_map(|field| of_version.iter().map(move |start| [&start[..], &field].concat()));
            of_version = longer.collect();
        }
        spellings.extend(of_version);
    }

    let spelled = spellings.iter().flat_map(|names| given.iter().filter_map(|key| stored_key(names, key)));
    spelled.map(Selector::Key).collect()
}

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
            for name in ids.iter().flat_map(|id| history.names_in(version, *id)) {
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

/// Refuses the `fields` of a captured table if one does not lead to a column, or leaves that column in the other row of a
/// change event. The erasure would otherwise be complete although the values remain.
pub(crate) fn check_captured_fields(history: &SchemaHistory, fields: &[Vec<String>]) -> Result<(), String> {
    let lowercase = |steps: &Vec<String>| Vec::from_iter(steps.iter().map(|step| step.to_lowercase()));
    let all = BTreeSet::from_iter(fields.iter().map(lowercase));
    for given in fields {
        let mut steps = lowercase(given);
        let at = usize::from(steps.len() > 1 && steps[0] == "payload");
        let other = match steps[at].as_str() {
            "before" => "after",
            "after" => "before",
            _ => {
                let [before, after] = ["before", "after"].map(|row| path_of(given).below(row));
                return Err(format!(
                    "the records of a captured table have no column at {}, because they have the row before and after \
                     each change; write {before},{after}",
                    path_of(given)
                ));
            }
        };

        if let Some(column) = given.get(at + 1).filter(|_| named_columns(history, given).is_none()) {
            return Err(format!("the captured table never had a column {column:?}; correct {}", path_of(given)));
        }
        other.clone_into(&mut steps[at]);
        if !all.iter().any(|erased| steps.starts_with(erased)) {
            return Err(format!(
                "the records of a captured table have the row before and after each change; erase {} too",
                path_of(&steps)
            ));
        }
    }
    Ok(())
}

fn path_of(steps: &[String]) -> JsonPath {
    JsonPath { steps: steps.iter().cloned().map(PathStep::Field).collect() }
}

/// The key as records have it, if `given` has the present names of key columns of which one was renamed.
pub(crate) fn stored_key(key: &[ColumnField<'_>], given: &[u8]) -> Option<Bytes> {
    let given: BTreeMap<String, &RawValue> = serde_json::from_slice(given).ok()?;

    let mut is_renamed = false;
    let mut fields = Vec::new();
    for &(name, field) in key {
        let Some(value) = given.get(name) else { continue };
        is_renamed |= field != name;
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
    // `has_name` is `None` for a dropped column. If a column has the name now, those that were renamed away are not
    // meant.
    if ids.iter().any(|id| has_name(id) == Some(true)) {
        ids.retain(|id| has_name(id) != Some(false));
    }
    (!ids.is_empty()).then_some((at, ids))
}
