//! The columns that the records of a *captured* topic have had, and their ids. A source copies a table of PostgreSQL or
//! MySQL into such a topic.
//!
//! A record has the names that its columns had when it was written, and a name can later mean another column. For example,
//! a table has the columns `id`, `amount` and `cents`. A migration drops `amount`, and gives that name to `cents`:
//!
//! ```text
//! version 1:   1 id   2 amount   3 cents
//! version 2:   1 id              3 amount
//! ```
//!
//! Each record names its version. A reader of column 3 takes the field `cents` from the older records, and `amount` from
//! the newer ones, so the migration rewrites none of them.
//!
//! Records without a version have the first one. If they were written under several names of a column, that version lists
//! the column once for each name, beginning with the latest.
//!
//! Invariants: a version never changes. Otherwise its columns have different ids. A new column gets an id that no other
//! has had.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::TopicId;
use crate::codec::Codec;

const FORMAT_VERSION: u8 = 1;
/// A job can replace a table every night. A source that is behind still reads the changes of the last few tables.
const NUMBERINGS_MAX: usize = 8;

/// Identifies a column through renames. The ids of one table or topic begin at 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
pub struct ColumnId(pub u32);

/// The number of a schema version of a captured table, from 1. A source that is behind learns the present columns first,
/// so a higher number is not always a later state of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
pub struct TableVersion(pub u32);

/// The captured columns of a table at one time, as its database identifies them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct UpstreamColumns {
    /// Numbers are comparable only if this is equal. It stands for one table in one history of the database.
    pub numbering: u64,
    pub columns: Vec<UpstreamColumn>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct UpstreamColumn {
    /// Like PostgreSQL's `attnum`. 0 if it is unknown.
    pub number: u32,
    pub name: String,
    /// For a column of the key, its name in the keys of records. A rename does not change it.
    pub key_field: Option<String>,
    /// The JSON of the value that rows from before the column have. `None` if that is NULL or unknown.
    pub missing_value: Option<String>,
}

/// A column in one schema version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct VersionColumn {
    pub id: ColumnId,
    pub name: String,
}

/// How the header of a partial record lists a column. A record of the first version can have its name.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub enum ListedColumn {
    Id(ColumnId),
    Name(String),
}

/// All schema versions of one topic. It is empty if no source has captured a table into that topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct SchemaHistory {
    /// The ids are comparable only within this topic.
    pub topic: TopicId,
    versions: Vec<Vec<VersionColumn>>,
    current: TableVersion,
    /// The newest is last.
    numberings: Vec<Numbering>,
    /// The columns that are known only by their names.
    unnumbered: BTreeSet<ColumnId>,
    key_fields: BTreeMap<ColumnId, String>,
    missing_values: BTreeMap<ColumnId, String>,
    last_id: ColumnId,
}

/// Maps the database's numbers of the columns of one table to ids. A table that replaces it has a new numbering.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
struct Numbering {
    numbering: u64,
    ids: BTreeMap<u32, ColumnId>,
    /// The ids up to this one were taken over from an earlier table.
    last_inherited: ColumnId,
}

impl SchemaHistory {
    pub fn new(topic: TopicId) -> Self {
        Self { topic, ..Self::default() }
    }

    /// Returns the version that has these columns, and adds it if there is none. `is_current` says that they come from
    /// the catalog of the database, and not from a change that can be old.
    pub fn register(&mut self, upstream: &UpstreamColumns, is_current: bool) -> TableVersion {
        let known = self.known_ids(upstream);
        let at = self.numbering_index(upstream.numbering);

        let mut columns = Vec::new();
        for (column, known) in upstream.columns.iter().zip(known) {
            let id = known.unwrap_or(ColumnId(self.last_id.0 + 1));
            self.last_id = self.last_id.max(id);
            if column.number != 0 {
                self.numberings[at].ids.insert(column.number, id);
                self.unnumbered.remove(&id);
            } else if known.is_none() {
                self.unnumbered.insert(id);
            }

            self.key_fields.extend(column.key_field.clone().map(|field| (id, field)));
            // The value that a replacement has for its older rows says nothing about the records of the replaced table.
            if let Some(value) = column.missing_value.as_ref().filter(|_| id > self.numberings[at].last_inherited) {
                self.missing_values.entry(id).or_insert_with(|| value.clone());
            }
            columns.push(VersionColumn { id, name: column.name.clone() });
        }
        let ids = BTreeSet::from_iter(columns.iter().map(|column| column.id));
        assert_eq!(ids.len(), columns.len(), "the columns of a version have different ids");

        let existing = self.versions().find(|(_, known)| *known == columns).map(|(version, _)| version);
        let version = existing.unwrap_or_else(|| {
            self.versions.push(columns);
            TableVersion(self.versions.len() as u32)
        });
        if is_current {
            self.current = version;
        }
        version
    }

    /// Lets the records without a version also have these earlier names. The history must have exactly one version,
    /// which becomes the second.
    pub fn add_earlier_names(&mut self, earlier: Vec<VersionColumn>) {
        assert_eq!(self.versions.len(), 1, "no record names a version yet");
        if !earlier.is_empty() {
            self.versions.push(self.versions[0].clone());
            self.versions[0].extend(earlier);
            self.current = TableVersion(2);
        }
    }

    /// The result of [`Self::register`], if that would change nothing.
    pub fn registered(&self, upstream: &UpstreamColumns, is_current: bool) -> Option<TableVersion> {
        let mut after = self.clone();
        let version = after.register(upstream, is_current);
        (after == *self).then_some(version)
    }

    pub fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    pub fn versions(&self) -> impl DoubleEndedIterator<Item = (TableVersion, &[VersionColumn])> {
        self.versions.iter().enumerate().map(|(at, columns)| (TableVersion(at as u32 + 1), &columns[..]))
    }

    /// `None` if the version does not exist.
    pub fn columns(&self, version: TableVersion) -> Option<&[VersionColumn]> {
        self.versions.get(version.0.checked_sub(1)? as usize).map(Vec::as_slice)
    }

    /// The version that the source has last found in the catalog of the database.
    pub fn current(&self) -> TableVersion {
        self.current
    }

    pub fn current_columns(&self) -> &[VersionColumn] {
        self.columns(self.current).unwrap_or_default()
    }

    /// The field in which the records of `version` have a column.
    pub fn name_in(&self, version: TableVersion, id: ColumnId) -> Option<&str> {
        self.names_in(version, id).next()
    }

    /// Like [`Self::name_in`], with the earlier names that records of the first version can have.
    pub fn names_in(&self, version: TableVersion, id: ColumnId) -> impl Iterator<Item = &str> {
        let columns = self.columns(version).unwrap_or_default().iter();
        columns.filter(move |column| column.id == id).map(|column| column.name.as_str())
    }

    /// The ids of the columns that a record of `version` lists.
    pub fn ids_of(&self, version: TableVersion, listed: &[ListedColumn]) -> Vec<ColumnId> {
        let id_of = |column: &ListedColumn| match column {
            ListedColumn::Id(id) => Some(*id),
            ListedColumn::Name(name) => self.id_in(version, name),
        };
        listed.iter().filter_map(id_of).collect()
    }

    /// The column that the records of `version` have in a field.
    pub fn id_in(&self, version: TableVersion, name: &str) -> Option<ColumnId> {
        self.columns(version)?.iter().find(|column| column.name == name).map(|column| column.id)
    }

    /// See [`UpstreamColumn::missing_value`].
    pub fn missing_value(&self, id: ColumnId) -> Option<&str> {
        self.missing_values.get(&id).map(String::as_str)
    }

    /// See [`UpstreamColumn::key_field`]. `None` if no record has had the column in its key.
    pub fn key_field(&self, id: ColumnId) -> Option<&str> {
        self.key_fields.get(&id).map(String::as_str)
    }

    /// The id of each column, unless it is new. A column is found by its number in the database, or else by its name.
    fn known_ids(&self, upstream: &UpstreamColumns) -> Vec<Option<ColumnId>> {
        let numbering = self.numberings.iter().find(|known| known.numbering == upstream.numbering);
        let numbers = numbering.map(|known| &known.ids).filter(|ids| !ids.is_empty());
        let mut taken = BTreeSet::new();
        let by_number = upstream.columns.iter().map(|column| numbers?.get(&column.number).copied());
        let mut ids = Vec::from_iter(by_number.map(|id| id.filter(|id| taken.insert(*id))));

        // The columns of a table that replaces another continue those with the same names. After a restore, these can be
        // earlier names.
        let present = BTreeSet::from_iter(self.current_columns().iter().map(|column| column.id));
        let may_continue = |column: &UpstreamColumn, id: ColumnId| {
            column.number == 0 || self.unnumbered.contains(&id) || (numbers.is_none() && present.contains(&id))
        };
        let positions = BTreeMap::from_iter(upstream.columns.iter().map(|column| &column.name).zip(0_usize..));
        for known in self.current_columns().iter().chain(self.versions.iter().rev().flatten()) {
            if let Some(&at) = positions.get(&known.name)
                && ids[at].is_none()
                && may_continue(&upstream.columns[at], known.id)
                && taken.insert(known.id)
            {
                ids[at] = Some(known.id);
            }
        }
        ids
    }

    fn numbering_index(&mut self, numbering: u64) -> usize {
        if let Some(at) = self.numberings.iter().position(|known| known.numbering == numbering) {
            return at;
        }

        if self.numberings.len() == NUMBERINGS_MAX {
            self.numberings.remove(0);
        }
        self.numberings.push(Numbering { numbering, ids: BTreeMap::new(), last_inherited: self.last_id });
        self.numberings.len() - 1
    }
}

impl TableVersion {
    pub const FIRST: Self = Self(1);
}

impl Default for TableVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for TableVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for ColumnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests;
