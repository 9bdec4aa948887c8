//! The *bound columns* of a stored query: the columns that its inputs had when the view or policy was created.
//!
//! A query names columns, and a name can change its meaning. In `EXISTS (SELECT FROM members WHERE org = tenant)`, `tenant`
//! is a column of the enclosing query only until `members` gets one with that name. A definition therefore stores the
//! columns that each of its inputs had, and its text always refers to these lists. A later column is invisible, `*` is
//! fixed, and a rename changes nothing.
//!
//! The column of a table is identified by its id, and that of a view by its name. `spelling` prints the text for the present
//! columns, and `wording` finds the texts that a change cannot affect.
//!
//! This file also extends `Scope`, which is stored with each definition and records what the names in its text mean.
//! Its field `columns` has the bound columns. `renamed` maps the *original name* of an input, which it had when the
//! definition was created, to its present schema and name.

mod spelling;
mod wording;

use std::collections::{BTreeMap, HashMap, VecDeque};

use daybook_types::ColumnId;
use serde::{Deserialize, Serialize};

pub use self::spelling::{BOUND_ALIAS, CAUSE_COLUMNS, PolicyRow, VERSION_COLUMNS};
pub use self::wording::Wording;
use crate::{Scope, SqlError, sqlstate, stored_name};

/// Returns the columns of the relation that now has this stored name, if they are known.
pub type FindColumns<'a> = &'a dyn Fn(&str) -> Option<Vec<PresentColumn>>;

/// The fields are part of the disk format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BoundColumns {
    /// The tables and views that the text names, by [`Scope::original_name`].
    pub inputs: BTreeMap<String, Vec<BoundColumn>>,
    /// The columns of the result. A policy has none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub output: Vec<String>,
    /// For each condition of a policy, the indexes of the tokens that name a column of the row that it tests. `None` if
    /// they could not be determined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row_references: Option<Vec<Vec<usize>>>,
}

/// A column of an input, as the text of a definition knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BoundColumn {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<ColumnId>,
    /// For a column without an id, its name in the input, if that is not `name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_name: Option<String>,
    /// Whether the result depends on it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_read: bool,
    /// If it is read, its [`PresentColumn::category`] at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub category: Option<String>,
    /// Whether it was a part of the primary key, and the text groups by that key to read other columns.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_grouping_key: bool,
}

/// A column as its relation has it now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PresentColumn {
    pub name: String,
    /// Its id, followed by those of the dropped columns that it succeeds. Empty in a view.
    pub ids: Vec<ColumnId>,
    /// The kind of its type, such as `number`. `None` in a view.
    pub category: Option<String>,
    pub is_in_primary_key: bool,
}

/// The bound columns of one input, matched with its present ones.
#[derive(Debug)]
pub struct ColumnMatch<'a> {
    pub bound: &'a [BoundColumn],
    pub present: Vec<PresentColumn>,
    /// For each of `bound`, its index in `present`. `None` if it is gone.
    pub positions: Vec<Option<usize>>,
}

impl Scope {
    /// The bound columns of each input, with the stored name that the input has now.
    pub fn bound_inputs(&self) -> impl Iterator<Item = (String, &[BoundColumn])> {
        let inputs = self.columns.iter().flat_map(|columns| &columns.inputs);
        inputs.map(|(original, columns)| (self.current_name(original), &columns[..]))
    }

    /// Binds the columns of each key of `successors` to the columns with the same names in its value. Call it before
    /// [`Self::follow`] lets the text read those relations.
    pub fn pass_columns(&mut self, successors: &BTreeMap<String, String>, find: FindColumns<'_>) {
        let Some(mut bound) = self.columns.take() else { return };
        for (original, columns) in &mut bound.inputs {
            let former = self.current_name(original);
            let Some(successor) = successors.get(&former) else { continue };
            let candidates = find(successor).unwrap_or_default();

            let pass = |(column, present): (&BoundColumn, Option<&PresentColumn>)| {
                let name = present.map_or(column.name_in_input(), |present| &present.name);
                let id = candidates.iter().find(|new| new.name == name).and_then(|new| new.ids.first().copied());
                let input_name = (id.is_none() && name != column.name).then(|| name.to_owned());
                BoundColumn { id, input_name, ..column.clone() }
            };
            let passed = ColumnMatch::new(columns, find(&former).unwrap_or_default()).pairs().map(pass).collect();
            *columns = passed;
        }
        self.columns = Some(bound);
    }

    fn current_name(&self, original: &str) -> String {
        match self.renamed.get(original) {
            Some((schema, name)) => stored_name(Some(schema), name),
            None => original.to_owned(),
        }
    }
}

impl BoundColumn {
    pub fn of(column: &PresentColumn, is_read: bool) -> Self {
        let category = column.category.clone().filter(|_| is_read);
        Self { name: column.name.clone(), id: column.ids.first().copied(), is_read, category, ..Self::default() }
    }

    fn name_in_input(&self) -> &str {
        self.input_name.as_deref().unwrap_or(&self.name)
    }
}

impl PresentColumn {
    pub fn of_view(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }
}

impl<'a> ColumnMatch<'a> {
    pub fn new(bound: &'a [BoundColumn], present: Vec<PresentColumn>) -> Self {
        let mut by_id = HashMap::new();
        // A plain view can have several columns with one name. They are matched in order.
        let mut by_name = HashMap::<&str, VecDeque<usize>>::new();
        for (at, column) in present.iter().enumerate() {
            by_id.extend(column.ids.iter().map(|id| (*id, at)));
            by_name.entry(&column.name).or_default().push_back(at);
        }

        let mut positions = Vec::new();
        for column in bound {
            positions.push(match column.id.filter(|_| !by_id.is_empty()) {
                Some(id) => by_id.get(&id).copied(),
                None => by_name.get_mut(column.name_in_input()).and_then(VecDeque::pop_front),
            });
        }
        Self { bound, present, positions }
    }

    /// Each bound column with the present one.
    pub fn pairs(&self) -> impl Iterator<Item = (&BoundColumn, Option<&PresentColumn>)> {
        self.bound.iter().zip(self.positions.iter().map(|at| at.map(|at| &self.present[at])))
    }

    /// Whether the input has exactly the bound columns, with their names and in their order.
    pub fn is_unchanged(&self) -> bool {
        self.bound.len() == self.present.len() && self.keeps_positions() && self.changed_names().next().is_none()
    }

    /// Fails if a column that is read is gone. The error calls the input `relation`.
    pub fn check(&self, relation: &str) -> Result<(), SqlError> {
        let Some((gone, _)) = self.pairs().find(|(bound, present)| bound.is_read && present.is_none()) else {
            return Ok(());
        };
        let message = format!("column \"{}\" of \"{relation}\" no longer exists", gone.name_in_input());
        Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message)
            .with_hint("add the column again, or replace the definition that reads it"))
    }

    /// Fails if a column that is read now has a type of another category.
    pub fn check_categories(&self, relation: &str) -> Result<(), SqlError> {
        for (bound, present) in self.pairs() {
            if let Some(present) = present
                && let (Some(old), Some(new)) = (&bound.category, &present.category)
                && old != new
            {
                let name = &present.name;
                let message = format!("column \"{name}\" of \"{relation}\" has changed its type from {old} to {new}");
                return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
            }
        }
        Ok(())
    }

    fn keeps_positions(&self) -> bool {
        self.positions.iter().enumerate().all(|(at, position)| *position == Some(at))
    }

    /// The bound names of the columns that are gone or renamed.
    fn changed_names(&self) -> impl Iterator<Item = &str> {
        let changed = self.pairs().filter(|(bound, present)| present.is_none_or(|present| present.name != bound.name));
        changed.map(|(bound, _)| bound.name.as_str())
    }

    /// The names that the input did not have.
    fn new_names(&self) -> impl Iterator<Item = &str> {
        let names = self.present.iter().map(|present| present.name.as_str());
        names.filter(|name| self.bound.iter().all(|bound| bound.name != *name))
    }
}
