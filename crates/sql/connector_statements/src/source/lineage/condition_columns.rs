//! A source can capture only some rows of a table, as in `shop.orders WHERE (region = 'eu')`. This file binds the
//! columns of such a condition to their numbers in the database, so that a rename does not change which rows it
//! selects.
//!
//! Suppose that the condition is `region = 'eu'`, and that the columns `region` and `origin` exchange their names. The
//! database must then be asked for `origin = 'eu'`.
//!
//! A *source* copies (*captures*) tables of another database into the log. `TableFacts` is a table as the catalog of
//! that database describes it now. `references` finds the words of a condition that can name a column.

use serde::{Deserialize, Serialize};

use super::TableFacts;
use crate::source::TableName;
use crate::source::selection::condition::{Reference, references, with_columns};

/// The columns that a condition reads in one table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BoundCondition {
    /// The id of the table, or 0 after the source has moved to another database.
    pub id: u32,
    pub table: TableName,
    pub text: String,
    columns: Vec<BoundColumn>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BoundColumn {
    /// The name that the text of the condition uses.
    written: String,
    /// The last name that it had. If it is dropped, the column that gets this name succeeds it.
    name: String,
    number: u32,
}

impl BoundCondition {
    /// Binds `text` in a table. If that has replaced another table, `earlier` has the names that the columns had there.
    pub fn new(text: &str, table: &TableFacts, earlier: Option<&Self>) -> Self {
        let bind = |Reference { name: written, .. }| {
            let latest = earlier.and_then(|earlier| earlier.column(&written)).map(|column| &column.name);
            let mut names = latest.into_iter().chain([&written]);
            let found = names.find_map(|name| table.columns.iter().find(|column| column.name == *name))?;
            Some(BoundColumn { written: written.clone(), name: found.name.clone(), number: found.number })
        };
        let columns = references(text).into_iter().filter_map(bind).collect();
        Self { id: table.id, table: table.name.clone(), text: text.to_owned(), columns }
    }

    /// Follows renamed and replaced columns, and binds those that did not exist before.
    pub fn follow(&mut self, table: &TableFacts) {
        self.table.clone_from(&table.name);
        for column in &mut self.columns {
            let by_number = table.columns.iter().find(|found| found.number == column.number);
            if let Some(found) = by_number.or_else(|| table.columns.iter().find(|found| found.name == column.name)) {
                column.number = found.number;
                column.name.clone_from(&found.name);
            }
        }

        let mut added = Self::new(&self.text, table, None).columns;
        added.retain(|column| self.column(&column.written).is_none());
        self.columns.extend(added);
    }

    /// The condition, with `spell(number, latest name)` in place of each column.
    pub fn spelled(&self, spell: &impl Fn(u32, &str) -> String) -> String {
        with_columns(&self.text, |written| self.column(written).map(|column| spell(column.number, &column.name)))
    }

    fn column(&self, written: &str) -> Option<&BoundColumn> {
        self.columns.iter().find(|column| column.written == written)
    }
}
