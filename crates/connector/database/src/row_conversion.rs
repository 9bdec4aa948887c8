//! Converts the JSON of a captured row to the columns of another schema version, as a SQL table would read it.
//!
//! A record has the column names of the time at which it was written, and its *schema version* maps those names to ids.
//! Suppose that `name` was renamed to `title`, and `stock` was added with the default 0. The old row `{"name":"a"}`
//! then becomes `{"title":"a","stock":0}`. The source needs this to treat old and new records alike, when it compares a
//! topic with its table in the database, and when it looks for the rows that a foreign key's cascade has changed.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_types::{ListedColumn, SchemaHistory, TableVersion};
use serde_json::value::RawValue;

use crate::json_string;

pub(crate) type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Gives rows the columns of one version. The default accepts only rows of the first version.
#[derive(Debug, Default)]
pub(crate) struct RowConversion {
    history: Arc<SchemaHistory>,
    pub target: TableVersion,
    /// The JSON of the *missing values*, which rows from before `ADD COLUMN` have in that column, by the names in
    /// `target`.
    pub missing_values: BTreeMap<String, String>,
}

impl RowConversion {
    pub fn new(history: Arc<SchemaHistory>, target: TableVersion) -> Self {
        let columns = history.columns(target).unwrap_or_default().iter();
        let missing =
            columns.filter_map(|column| Some((column.name.clone(), history.missing_value(column.id)?.into())));
        Self { missing_values: missing.collect(), history, target }
    }

    /// The names in converted rows of the columns that a record of `version` lists.
    pub fn names_of(&self, version: TableVersion, listed: &[ListedColumn]) -> impl Iterator<Item = &str> {
        self.history.ids_of(version, listed).into_iter().filter_map(|id| self.history.name_in(self.target, id))
    }

    /// Returns `None` if the version does not exist, or if the row is not an object.
    pub fn convert<'r>(&self, version: TableVersion, row: &'r [u8]) -> Option<Cow<'r, [u8]>> {
        if version == self.target {
            return Some(row.into());
        }

        let fields: Fields<'_> = serde_json::from_slice(row).ok()?;
        // If a version has several names of a column, the first is the latest.
        let columns = self.history.columns(version)?.iter().rev();
        let names = BTreeMap::from_iter(columns.map(|column| (column.id, &column.name)));
        let converted = self.history.columns(self.target)?.iter().filter_map(|column| {
            let value = match names.get(&column.id) {
                Some(name) => fields.get(*name)?.get(),
                None => self.missing_values.get(&column.name).map_or("null", String::as_str),
            };
            Some((column.name.as_str(), value))
        });
        Some(json_object(converted).into())
    }
}

/// Writes an object from its names and the JSON of their values.
pub(crate) fn json_object<'a>(fields: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<u8> {
    let mut out = vec![b'{'];
    for (at, (name, value)) in fields.enumerate() {
        out.extend((at > 0).then_some(b','));
        json_string(name.as_bytes(), &mut out);
        out.push(b':');
        out.extend_from_slice(value.as_bytes());
    }
    out.push(b'}');
    out
}
