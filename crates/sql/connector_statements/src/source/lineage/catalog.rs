//! An index over the list of tables that a source has read from the catalog of its database. It finds a table by its id
//! or by its name, and the partitions and children of a table.
//!
//! After each such read, the source updates which tables its masks and row conditions apply to (`observe.rs`,
//! `row_rules.rs`), and that needs many of these lookups.
//!
//! A *source* copies tables of another database into the log. A *mask* hides the values of a column, and a *row
//! condition* selects the rows to copy. `TableFacts` describes one table. Its id is 0 if the database has no ids, and
//! its `parents` are the tables from which it inherits, or of which it is a partition.

use std::collections::{BTreeMap, BTreeSet};

use super::TableFacts;
use crate::source::TableName;

/// The tables of a catalog, for lookups.
pub(super) struct Catalog<'a> {
    pub by_id: BTreeMap<u32, &'a TableFacts>,
    pub by_name: BTreeMap<&'a TableName, &'a TableFacts>,
    children: BTreeMap<u32, Vec<u32>>,
}

impl<'a> Catalog<'a> {
    pub fn of(tables: &'a [TableFacts]) -> Self {
        let mut children = BTreeMap::<_, Vec<_>>::new();
        for table in tables {
            table.parents.iter().for_each(|parent| children.entry(*parent).or_default().push(table.id));
        }
        Self {
            by_id: tables.iter().filter(|table| table.id != 0).map(|table| (table.id, table)).collect(),
            by_name: tables.iter().map(|table| (&table.name, table)).collect(),
            children,
        }
    }

    pub fn ancestors(&self, id: u32) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        let mut pending = vec![id];
        while let Some(child) = pending.pop() {
            let parents = self.by_id.get(&child).into_iter().flat_map(|table| &table.parents);
            pending.extend(parents.filter(|parent| found.insert(**parent)));
        }
        found
    }

    pub fn descendants(&self, id: u32) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        let mut pending = vec![id];
        while let Some(parent) = pending.pop() {
            pending.extend(self.children.get(&parent).into_iter().flatten().filter(|child| found.insert(**child)));
        }
        found
    }
}
