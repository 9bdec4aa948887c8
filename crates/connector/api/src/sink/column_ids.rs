//! Finds the renames that give the columns in the target of a sink the names that they now have in its input.
//!
//! A sink can be several migrations behind, so names alone do not show what has happened. A target therefore stores the id
//! of the input's column with the name of each of its own columns.
//!
//! For example, the target has `amount` (id 2) and `amount_new` (id 3), and the input now has only `amount` (id 3). The
//! target renames `amount` to `amount_dropped`, and then `amount_new` to `amount`. No value is removed.
//!
//! The *input* is the table or view that the sink reads, and its column ids survive renames. The *target* is the table
//! in the other system. A `TargetSpec` describes the input to the code that writes there.

use std::collections::{BTreeMap, BTreeSet};

use daybook_types::ColumnId;
use serde::{Deserialize, Serialize};

use crate::sink::{TableDescription, TargetSpec};

/// With its suffix, the name of a column that is moved aside must fit into PostgreSQL's 63 bytes.
const STEM_BYTES_MAX: usize = 48;

/// The columns that a sink has written to one table. The target must store it in the same transaction as each rename.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnIds {
    /// The cluster and the table within which the ids have a meaning.
    input: String,
    /// By the name in the target. A column that was written for another input has no id.
    ids: BTreeMap<String, Option<ColumnId>>,
}

/// One step of [`ColumnIds::renames_to`]. No column has the name `to` before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnRename {
    pub from: String,
    pub to: String,
}

impl ColumnIds {
    /// The present columns of the input. `None` if they have no ids, as in a query.
    pub fn of(spec: &TargetSpec) -> Option<Self> {
        let columns = spec.schema.fields().iter().zip(&spec.table.columns).filter(|(_, column)| column.id.is_some());
        let ids = BTreeMap::from_iter(columns.map(|(field, column)| (field.name().clone(), column.id)));
        (!ids.is_empty()).then(|| Self { input: format!("{}/{}", spec.cluster.first_timeline(), spec.table.id), ids })
    }

    /// What remains true of a stored value, if the target now has the columns `existing`, and the input those of `wanted`.
    #[must_use]
    pub fn checked(mut self, existing: &BTreeSet<String>, wanted: &Self) -> Self {
        self.ids.retain(|name, _| existing.contains(name));
        if self.input != wanted.input {
            self.input.clone_from(&wanted.input);
            self.ids.values_mut().for_each(|id| *id = None);
        }
        self
    }

    /// The renames, in their order, after which each name of `wanted` is free or belongs to the right column. If the target
    /// lacks an id, but has a column with that name and without an id, that column is used as it is.
    pub fn renames_to(&self, wanted: &Self, existing: &BTreeSet<String>) -> Vec<ColumnRename> {
        assert_eq!(self.input, wanted.input, "only the ids of one input are compared");
        let mut current = self.clone();
        let mut taken = existing.clone();
        let mut renames = Vec::new();

        for (name, id) in &wanted.ids {
            let former = id.and_then(|id| current.name_of(id)).map(str::to_owned);
            if former.as_ref() == Some(name) {
                continue;
            }

            // If the input still has the column that is in the way, a later step gives it its final name.
            let has_other_id = current.ids.get(name).is_some_and(Option::is_some);
            let is_in_way = taken.contains(name) && (has_other_id || former.is_some());
            let aside = is_in_way.then(|| ColumnRename { from: name.clone(), to: free_name(name, &taken, wanted) });

            for rename in aside.into_iter().chain(former.map(|from| ColumnRename { from, to: name.clone() })) {
                taken.remove(&rename.from);
                assert!(taken.insert(rename.to.clone()), "a column is renamed to a free name");
                current.rename(&rename);
                renames.push(rename);
            }
        }
        renames
    }

    /// Records that the target has renamed a column.
    pub fn rename(&mut self, rename: &ColumnRename) {
        if let Some(id) = self.ids.remove(&rename.from) {
            self.ids.insert(rename.to.clone(), id);
        }
    }

    /// Records that the target has all columns of `wanted`. Call it after the renames.
    pub fn add(&mut self, wanted: &Self) {
        self.ids.extend(wanted.ids.clone());
    }

    /// The name that a column of the input has in the target.
    pub fn name_of(&self, id: ColumnId) -> Option<&str> {
        self.ids.iter().find(|(_, known)| **known == Some(id)).map(|(name, _)| name.as_str())
    }

    /// The names of the columns that the input has gained since `earlier`. None if that describes another input.
    pub fn added_since(&self, earlier: &Self) -> BTreeSet<String> {
        let is_new = |id: ColumnId| self.input == earlier.input && earlier.name_of(id).is_none();
        self.ids.iter().filter(|(_, id)| id.is_some_and(is_new)).map(|(name, _)| name.clone()).collect()
    }

    /// The columns of the target that still have values, although `input` has lost them.
    pub fn dropped_from(&self, input: &TableDescription) -> Vec<String> {
        let is_present = |id: Option<ColumnId>| id.is_some() && input.columns.iter().any(|column| column.id == id);
        self.ids.iter().filter(|(_, id)| !is_present(**id)).map(|(name, _)| name.clone()).collect()
    }

    /// One line of JSON.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("plain values become JSON")
    }

    /// Returns no columns for any other text than one of [`Self::encode`]. They are then matched by their names.
    pub fn decode(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }
}

fn free_name(name: &str, taken: &BTreeSet<String>, wanted: &ColumnIds) -> String {
    let stem = &name[..name.floor_char_boundary(STEM_BYTES_MAX)];
    let numbered = (2..=usize::MAX).map(|number| format!("{stem}_dropped_{number}"));
    let mut names = [format!("{stem}_dropped")].into_iter().chain(numbered);
    names.find(|name| !taken.contains(name) && !wanted.ids.contains_key(name)).expect("a table has few columns")
}
