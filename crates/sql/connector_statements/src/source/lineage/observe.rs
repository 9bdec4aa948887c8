//! Updates the *lineage* of a source, which records the tables and columns to which its masks and column lists apply
//! now. The source calls [`Lineage::observe`] whenever it has read the catalog of its database.
//!
//! The update follows renamed and dropped tables and columns by their ids, and begins to follow the options that are
//! new. It extends each mask to the partitions and children of its table, because rows move between them. A column that
//! takes the name of a masked one is masked too.
//!
//! The lineage has an *entry* (`Followed`) for each table to which a mask or a column list applies:
//!
//! - `origin` is the table that the options name. `table` and `id` are the one to which the entry applies now. The id 0
//!   means that only the name is known.
//! - `listed` is the column list, and is empty for masks. `published` follows the listed columns.
//! - `columns` are the *withheld* ones, which are masked or omitted. Each has its first name as `origin`.
//! - An entry `is_gone` if its table was dropped or renamed. A table that takes the name inherits it.
//! - An entry `waits` if its table is only suspected to be a copy. That table is not captured until the user decides.
//!
//! `Lineage` is defined in `lineage.rs`, and `followed` has its entries, oldest first. `moved_to` copies an entry for
//! another table, and `add` inserts it or merges it with an existing one. The `number` of a column is PostgreSQL's
//! attribute number. `row_rules` follows the conditions and exclusions, and `names` and `topics` decide which topic
//! each table has. `DatabaseSource` has the options of the source.

use std::collections::BTreeSet;

use super::catalog::Catalog;
use super::{Followed, FollowedColumn, Kinship, Lineage, REMEMBERED_MAX, TableFacts, name_hash};
use crate::source::{ColumnName, DatabaseSource, TableName};

impl Lineage {
    /// Updates the tables and columns to which each mask and column list applies. `tables` is the current catalog.
    /// `has_caught_up` is whether the source has read all changes from before its options were last changed. Until
    /// then, a mask that was removed still applies, because it may have been corrected for a rename that the source has
    /// not reached.
    pub fn observe(&mut self, source: &DatabaseSource, tables: &[TableFacts], has_caught_up: bool) {
        let catalog = Catalog::of(tables);
        if has_caught_up {
            self.followed.iter_mut().for_each(|entry| entry.release(source));
            self.followed.retain(|entry| entry.is_in_options(source));
        }

        // Renames are followed by id first, so that the names are then matched with the tables that have them now.
        self.follow_ids(&catalog);
        self.bind_options(source);
        self.bind_names(&catalog);
        self.follow_columns(&catalog);
        // A new entry for a parent or a detached table can have further relatives, so this repeats until nothing
        // changes.
        while self.follow_relatives(&catalog) {
            self.follow_columns(&catalog);
        }

        self.row_rules.observe(source, &catalog);
        self.find_suspects(source, tables);
        self.forget_oldest();
        self.names.observe(tables);
        self.topics.assign(source, &self.names, tables);
        self.has_begun = true;
    }

    /// Whether something is withheld only until the source has caught up.
    pub fn awaits_release(&self, source: &DatabaseSource) -> bool {
        self.followed.iter().any(|entry| {
            let mut released = entry.clone();
            released.release(source);
            released != *entry || !entry.is_in_options(source)
        })
    }

    /// Follows renamed and dropped tables. The former name keeps a copy of the entry, for a table that takes it later.
    fn follow_ids(&mut self, catalog: &Catalog<'_>) {
        let mut former_names = Vec::new();
        for entry in self.followed.iter_mut().filter(|entry| entry.id != 0) {
            let found = catalog.by_id.get(&entry.id);
            entry.is_gone = found.is_none();
            let Some(found) = found.filter(|found| found.name != entry.table) else { continue };

            if !entry.waits() {
                former_names.push(Followed { is_gone: true, ..entry.moved_to(0, &entry.table) });
            }
            entry.table = found.name.clone();
        }
        former_names.into_iter().for_each(|entry| _ = self.add(entry));
    }

    /// Begins to follow new masks and column lists.
    fn bind_options(&mut self, source: &DatabaseSource) {
        let masks = source.mask.iter().map(|mask| (mask.table.clone(), &[][..], Some(&mask.column)));
        let lists = source.tables.iter().filter(|selection| !selection.columns.is_empty());
        let lists = lists.filter_map(|selection| Some((selection.name()?, &selection.columns[..], None)));

        for (origin, listed, masked) in masks.chain(lists) {
            let is_own = |entry: &Followed| {
                entry.origin == origin && entry.table == origin && entry.listed == listed && !entry.waits()
            };
            if !self.followed.iter().any(is_own) {
                self.followed.push(Followed::new(&origin, listed));
            }

            let Some(masked) = masked else { continue };
            for entry in self.followed.iter_mut().filter(|entry| is_own(entry)) {
                if entry.columns.iter().all(|column| column.origin != *masked) {
                    entry.columns.push(FollowedColumn::new(masked));
                }
            }
        }
    }

    /// Gives each table the entries that are known only by its name.
    fn bind_names(&mut self, catalog: &Catalog<'_>) {
        let mut bound = Vec::new();
        self.followed.retain(|entry| {
            let is_unbound = entry.id == 0 || (entry.is_gone && !entry.waits());
            let found = catalog.by_name.get(&entry.table).filter(|found| is_unbound && found.id != 0);
            bound.extend(found.map(|found| entry.moved_to(found.id, &found.name)));
            found.is_none() || entry.id != 0
        });

        // The newest entry has the latest names of the columns.
        bound.into_iter().rev().for_each(|entry| _ = self.add(entry));
    }

    fn follow_columns(&mut self, catalog: &Catalog<'_>) {
        for entry in self.followed.iter_mut().filter(|entry| !entry.is_gone) {
            let found = if entry.id == 0 { catalog.by_name.get(&entry.table) } else { catalog.by_id.get(&entry.id) };
            if let Some(table) = found {
                entry.follow_columns(table);
            }
        }
    }

    /// Rows move between a table, its partitions and its children, so all withhold the same columns. Returns whether
    /// that has changed anything.
    fn follow_relatives(&mut self, catalog: &Catalog<'_>) -> bool {
        let mut relatives = Vec::new();
        for entry in self.followed.iter_mut().filter(|entry| entry.id != 0 && !entry.waits()) {
            // The entry itself covers its descendants, the `members`. A table that is detached from them needs its own
            // entry, and so does a parent outside this family.
            let members = catalog.descendants(entry.id);
            let former = std::mem::replace(&mut entry.members, members);
            let relative =
                |table: &TableFacts| Followed { kinship: Kinship::Relative, ..entry.moved_to(table.id, &table.name) };
            let detached = former.difference(&entry.members).filter_map(|id| catalog.by_id.get(id));
            relatives.extend(detached.map(|table| relative(table)));

            let family = entry.members.iter().chain([&entry.id]).filter_map(|id| catalog.by_id.get(id));
            let parents = BTreeSet::from_iter(family.flat_map(|table| &table.parents));
            let outside = parents.into_iter().filter(|id| **id != entry.id && !entry.members.contains(id));
            for parent in outside.filter_map(|id| catalog.by_id.get(id)) {
                let mut inherited = relative(parent);
                inherited.columns.retain(|column| parent.column(&column.name).is_some());
                relatives.extend((!inherited.columns.is_empty()).then_some(inherited));
            }
        }
        relatives.into_iter().map(|entry| self.add(entry)).filter(|has_changed| *has_changed).count() > 0
    }

    /// Limits the number of entries for tables that are gone.
    pub(super) fn forget_oldest(&mut self) {
        // The newest entry for a name in the options always remains.
        let mut kept = 0;
        let mut names = BTreeSet::new();
        self.followed.reverse();
        self.followed.retain(|entry| {
            let is_origin = entry.table == entry.origin && names.insert((entry.origin.clone(), entry.listed.clone()));
            kept += usize::from(entry.is_gone && !is_origin);
            !entry.is_gone || is_origin || kept <= REMEMBERED_MAX
        });
        self.followed.reverse();
    }
}

impl Followed {
    fn new(origin: &TableName, listed: &[String]) -> Self {
        Self {
            origin: origin.clone(),
            listed: listed.to_vec(),
            table: origin.clone(),
            id: 0,
            columns: Vec::new(),
            published: listed.iter().map(|name| FollowedColumn::new(name)).collect(),
            seen: BTreeSet::new(),
            members: BTreeSet::new(),
            kinship: Kinship::Same,
            is_gone: false,
        }
    }

    /// Removes the masks that the options no longer have. A column that holds whole rows has no origin.
    fn release(&mut self, source: &DatabaseSource) {
        let has_mask = |mask: &ColumnName, column: &FollowedColumn| {
            mask.table == self.origin && (mask.column == column.origin || column.origin.is_empty())
        };
        if self.listed.is_empty() {
            self.columns.retain(|column| source.mask.iter().any(|mask| has_mask(mask, column)));
        }
    }

    pub(super) fn is_in_options(&self, source: &DatabaseSource) -> bool {
        if self.listed.is_empty() {
            return !self.columns.is_empty();
        }
        let mut named = source.tables.iter().filter(|selection| selection.name().as_ref() == Some(&self.origin));
        named.any(|selection| selection.columns == self.listed)
    }

    /// Begins to follow a column, if it has taken the first name of a withheld one.
    pub(super) fn follow_reused_name(&mut self, number: u32, name: &str) {
        let earlier = self.columns.iter().find(|column| column.has_had(name));
        if let Some(earlier) = earlier.filter(|_| !self.withholds(name) && !self.waits()) {
            let origin = earlier.origin.clone();
            self.columns.push(FollowedColumn { origin, number, ..FollowedColumn::new(name) });
        }
    }

    fn follow_columns(&mut self, table: &TableFacts) {
        // Columns are followed here only if the database has ids. Otherwise the catalog can be ahead of the changes
        // that the source reads, so `statements.rs` follows the statements that rename and drop them.
        for column in self.columns.iter_mut().chain(&mut self.published).filter(|_| table.id != 0) {
            let by_number = table.columns.iter().find(|found| found.number == column.number);
            match by_number.or_else(|| table.column(&column.name)) {
                Some(found) => {
                    column.number = found.number;
                    column.name = found.name.clone();
                    column.is_dropped = false;
                }
                None => column.is_dropped |= column.number != 0,
            }
        }

        // After a rename, another column can take the first name of a withheld one.
        for found in &table.columns {
            self.follow_reused_name(found.number, &found.name);
        }
        // A column that the database computes from a withheld one is withheld too.
        self.follow_generated(&table.generated);

        let has_list = self.kinship == Kinship::Same && !self.listed.is_empty();
        for found in table.columns.iter().filter(|found| has_list && !found.is_key) {
            let is_listed = self.listed.contains(&found.name) || self.publishes(found.number, &found.name);
            if !is_listed && !self.withholds(&found.name) {
                self.columns.push(FollowedColumn { number: found.number, ..FollowedColumn::new(&found.name) });
            }
        }

        // If a withheld column vanishes later, any name that is not in `seen` can be its new one, and is withheld.
        if self.missing(table.names()).is_none() {
            self.seen = table.names().map(name_hash).collect();
        }
    }
}
