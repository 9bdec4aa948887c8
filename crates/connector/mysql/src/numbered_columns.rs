//! The columns that a table has at the position in the binlog, each with a number that it keeps for life.
//!
//! The server identifies a column only by its name, and its catalog shows only the present. After
//! `ADD new INT; UPDATE t SET new = old; DROP old; RENAME COLUMN new TO old`, the catalog looks as it did before, but
//! `old` is another column. So names and numbers follow the statements in the binlog:
//!
//! 1. [`NumberedColumns::alter`] applies the clauses of a statement.
//! 2. [`NumberedColumns::define`] takes the types of the columns that it defines from the catalog, because a statement
//!    omits much, such as the collation. The catalog can already show later statements, so these types are provisional.
//! 3. When the binlog has reached the catalog, [`NumberedColumns::confirm`] checks everything against it.
//!
//! If earlier records may no longer describe the rows, each step returns the reason. The source then *compares* the
//! table: it copies it again, and corrects its topic. The reason is `Columns` if only values can differ, and the
//! stronger `Replaced` if keys can.
//!
//! A *numbering* identifies one assignment of numbers. If the source has lost track of the columns, it begins a new
//! one.
//!
//! Invariant: within one numbering only statements assign numbers, so reading the binlog again assigns the same ones.

use std::hash::{BuildHasher, RandomState};

use daybook_connector_statements::source::{ComparisonReason, TableName};
use serde::{Deserialize, Serialize};

use crate::column_changes::Definition;
use crate::statement::{ColumnClause, Filling, Place, WrittenType};
use crate::table_definitions::{CatalogColumn, CatalogTable};
use crate::types_and_values::ColumnType;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NumberedColumns {
    /// The columns of another numbering are matched by their names. 0 if there are no numbers yet.
    #[serde(rename = "g")]
    pub numbering: u64,
    #[serde(rename = "l")]
    last_number: u32,
    /// In the order of the table, without those that the user may not select.
    #[serde(rename = "c")]
    columns: Vec<NumberedColumn>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NumberedColumn {
    #[serde(rename = "i")]
    pub number: u32,
    #[serde(rename = "n")]
    name: String,
    /// For a column of the key: its name in the keys of records, which a rename does not change.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub key_field: Option<String>,
    /// The value of the rows that are older than the column.
    #[serde(rename = "m", default, skip_serializing_if = "Option::is_none")]
    pub missing_value: Option<String>,
    /// `None` if it is new, and the catalog has not shown it yet.
    #[serde(rename = "d")]
    definition: Option<Definition>,
    /// Whether a statement has defined it since the last confirmation.
    #[serde(rename = "p", default, skip_serializing_if = "std::ops::Not::not")]
    is_provisional: bool,
    /// Only between the first two steps.
    #[serde(skip)]
    written_type: Option<WrittenType>,
}

/// A statement does not fit the known columns, so an earlier change was missed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Misfit;

impl NumberedColumns {
    /// Begins a new numbering.
    pub fn of(table: &CatalogTable) -> Self {
        let columns = table.columns.iter().zip(1..).map(|(listed, number)| NumberedColumn {
            number,
            name: listed.name.clone(),
            key_field: listed.is_key.then(|| listed.name.clone()),
            definition: Some(Definition::of(listed)),
            ..NumberedColumn::default()
        });
        Self { numbering: new_numbering(), last_number: table.columns.len() as u32, columns: columns.collect() }
    }

    /// Call it when the database has another history, whose statements can give the next numbers to other columns.
    pub fn renumber(&mut self) {
        self.numbering = new_numbering();
    }

    pub fn named(&self, name: &str) -> Option<&NumberedColumn> {
        self.columns.iter().find(|column| is_same_name(&column.name, name))
    }

    /// The name of each column, and whether it is part of the key.
    pub fn outline(&self) -> Vec<(&str, bool)> {
        self.columns.iter().map(|column| (column.name.as_str(), column.key_field.is_some())).collect()
    }

    pub fn has_key(&self) -> bool {
        !self.key().is_empty()
    }

    pub fn are_all_defined(&self) -> bool {
        self.columns.iter().all(|column| column.definition.is_some())
    }

    /// The table with the columns whose types are known.
    pub fn table(&self, name: &TableName) -> CatalogTable {
        let mut table = CatalogTable::new(name.clone());
        table.columns.extend(self.columns.iter().filter_map(NumberedColumn::listed));
        table
    }

    /// Whether the table has exactly these columns. Each has its name, and whether it is part of the key.
    pub fn are(&self, others: &[(&str, bool)]) -> bool {
        let mut pairs = self.columns.iter().zip(others);
        self.columns.len() == others.len()
            && pairs.all(|(own, (name, is_key))| is_same_name(&own.name, name) && own.key_field.is_some() == *is_key)
    }

    /// Applies the clauses of one statement, or none of them. All old names refer to the table before the statement, so
    /// `RENAME COLUMN a TO b, RENAME COLUMN b TO a` swaps two columns.
    pub fn alter(&mut self, clauses: &[ColumnClause]) -> Result<Option<ComparisonReason>, Misfit> {
        let mut next = self.clone();
        let mut reason = None;
        let mut placed = Vec::new();
        for clause in clauses {
            let found = clause.old.as_ref().or(clause.new.as_ref()).and_then(|name| self.named(name));
            if clause.is_conditional && found.is_some() != clause.old.is_some() {
                continue;
            }
            let at = if clause.old.is_some() {
                next.position(found.ok_or(Misfit)?.number)?
            } else {
                reason = reason.max((clause.filling == Filling::Unknown).then_some(ComparisonReason::Columns));
                next.add(&clause.filling)
            };
            let Some(name) = &clause.new else {
                next.columns.remove(at);
                continue;
            };

            let column = &mut next.columns[at];
            if clause.old != clause.new {
                column.name.clone_from(name);
            }
            if clause.written_type.is_some() {
                // The catalog shows only the last of two definitions, and the first can have changed values.
                reason = reason.max(column.is_provisional.then(|| column.reason_to_compare()));
                column.is_provisional = true;
                column.written_type.clone_from(&clause.written_type);
            }
            if clause.old.is_none() || clause.place.is_some() {
                placed.push((column.number, clause.place.as_ref()));
            }
        }

        for (number, place) in placed {
            next.place(number, place)?;
        }
        if next.columns.iter().any(|column| next.named(&column.name) != Some(column)) {
            return Err(Misfit);
        }
        // A key has its fields in the order of the table.
        reason = reason.max((next.key() != self.key()).then_some(ComparisonReason::Replaced));
        *self = next;
        Ok(reason)
    }

    pub fn awaits_definitions(&self) -> bool {
        self.columns.iter().any(|column| column.written_type.is_some())
    }

    /// Completes the last statement. `table` is from a catalog that shows it, and perhaps later ones.
    pub fn define(&mut self, table: Option<&CatalogTable>) -> Option<ComparisonReason> {
        let mut reason = None;
        for column in &mut self.columns {
            let Some(written_type) = column.written_type.take() else { continue };
            let mut all = table.into_iter().flat_map(|table| &table.columns);
            let new = all.find(|new| is_same_name(&new.name, &column.name) && written_type.fits(&new.declared));

            // An existing column must be known to have kept its values. A new one has no earlier values, but if the
            // binlog has it as plain bytes (such as a `uuid`), its changes cannot be decoded without its definition.
            let needs_definition = column.definition.is_some() || (new.is_none() && written_type.is_logged_as_binary());
            if needs_definition && !new.is_some_and(|new| column.keeps_values_as(new)) {
                reason = reason.max(Some(column.reason_to_compare()));
            }
            column.definition = new.map(Definition::of).or(column.definition.take());
        }
        reason
    }

    /// Takes the columns of `table`, which the table has at the position in the binlog.
    pub fn confirm(&mut self, table: &CatalogTable) -> Option<ComparisonReason> {
        if table.has_only_column_grants {
            self.columns.retain(|column| column.definition.is_some() || table.column(&column.name).is_some());
        }
        if !self.are(&Vec::from_iter(table.columns.iter().map(|column| (column.name.as_str(), column.is_key)))) {
            self.replace(table);
            return Some(ComparisonReason::Replaced);
        }

        let mut reason = None;
        for (column, listed) in self.columns.iter_mut().zip(&table.columns) {
            let definition = Definition::of(listed);
            let is_other = column.definition.as_ref().is_some_and(|known| *known != definition);
            if is_other && (column.is_provisional || !column.keeps_values_as(listed)) {
                reason = reason.max(Some(column.reason_to_compare()));
            }
            column.name.clone_from(&listed.name);
            column.definition = Some(definition);
            column.is_provisional = false;
        }
        reason
    }

    /// Begins a new numbering. If the key has the same columns, the keys of records stay as they are.
    fn replace(&mut self, table: &CatalogTable) {
        let old = std::mem::replace(self, Self::of(table));
        let old_key = old.columns.iter().filter(|column| column.key_field.is_some());
        let keeps_key = old_key.map(|column| &column.name).eq(table.key().map(|column| &column.name));

        for column in self.columns.iter_mut().filter(|_| keeps_key) {
            column.key_field = old.named(&column.name).and_then(|earlier| earlier.key_field.clone());
        }
    }

    /// Adds a column without a name, and returns its position.
    fn add(&mut self, filling: &Filling) -> usize {
        self.last_number += 1;
        assert!(self.position(self.last_number).is_err(), "a number is used only once");
        let missing_value = if let Filling::Constant(text) = filling { Some(text.clone()) } else { None };
        self.columns.push(NumberedColumn { number: self.last_number, missing_value, ..NumberedColumn::default() });
        self.columns.len() - 1
    }

    /// Moves a column. Without a place, it becomes the last.
    fn place(&mut self, number: u32, place: Option<&Place>) -> Result<(), Misfit> {
        let from = self.position(number)?;
        let column = self.columns.remove(from);
        let to = match place {
            Some(Place::First) => 0,
            Some(Place::After(name)) => self.position(self.named(name).ok_or(Misfit)?.number)? + 1,
            None => self.columns.len(),
        };
        self.columns.insert(to, column);
        Ok(())
    }

    fn position(&self, number: u32) -> Result<usize, Misfit> {
        self.columns.iter().position(|column| column.number == number).ok_or(Misfit)
    }

    fn key(&self) -> Vec<u32> {
        self.columns.iter().filter(|column| column.key_field.is_some()).map(|column| column.number).collect()
    }
}

impl NumberedColumn {
    pub fn column_type(&self) -> Option<ColumnType> {
        self.listed().map(|listed| listed.column_type)
    }

    /// The column as the catalog would show it, if its type is known.
    fn listed(&self) -> Option<CatalogColumn> {
        Some(self.definition.as_ref()?.column(self.name.clone(), self.key_field.is_some()))
    }

    /// A key must also keep its order, because a copy continues after the last key that it has read.
    fn keeps_values_as(&self, new: &CatalogColumn) -> bool {
        self.listed().is_some_and(|old| new.keeps_values_of(&old) && (!old.is_key || new.collation == old.collation))
    }

    fn reason_to_compare(&self) -> ComparisonReason {
        if self.key_field.is_some() { ComparisonReason::Replaced } else { ComparisonReason::Columns }
    }
}

/// The server ignores the case of a column's name.
pub(crate) fn is_same_name(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other) || (!one.is_ascii() && one.to_lowercase() == other.to_lowercase())
}

/// A random number, because the topic can know numberings of other tables, and of a progress that was never stored.
fn new_numbering() -> u64 {
    RandomState::new().hash_one(0_u8).max(1)
}

#[cfg(test)]
mod tests;
