//! Decides which cascading foreign keys of MySQL the source can follow.
//!
//! InnoDB applies `CASCADE` and `SET NULL` below the level of the binlog. If an order is deleted together with its
//! items, the binlog has only the order, and the source must compute the rest (see `capture/cascades`). That works only
//! if it captures every table on the way, with the columns of the keys.
//!
//! [`Cascades`] is the graph of these keys. It says which keys a change can trigger, and which tables must be copied
//! first. A table whose cascades cannot all be followed gets a warning.
//!
//! A key belongs to its *child* table, and refers to its *parent*. The source *follows* a key if it computes the
//! changes that this key makes. An *obstacle* is the reason why it cannot. It also applies to every table that the
//! further cascades of that key can reach.

use std::collections::{BTreeMap, BTreeSet};

use daybook_connector_statements::source::{DatabaseSource, SnapshotMode, TableName};
use daybook_database::fingerprint;
use daybook_value::Collation;

use crate::collation::ChosenCollation;
use crate::table_definitions::{Catalog, CatalogTable};

/// Instead of the fingerprint of a table whose cascades are not all followed.
pub(crate) const NOT_FOLLOWED: u32 = u32::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForeignKey {
    pub child: TableName,
    pub columns: Vec<String>,
    pub parent: TableName,
    pub parent_columns: Vec<String>,
    pub on_delete: Option<Action>,
    pub on_update: Option<Action>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Cascade,
    SetNull,
}

/// The foreign keys of the captured tables. A `usize` is a position in `keys`.
#[derive(Debug, Default)]
pub(crate) struct Cascades {
    pub keys: Vec<Cascade>,
    /// Only the keys that are followed.
    by_parent: BTreeMap<TableName, Vec<usize>>,
    by_child: BTreeMap<TableName, ChildTable>,
}

#[derive(Debug)]
pub(crate) struct Cascade {
    pub key: ForeignKey,
    /// For each column. `None` compares the bytes.
    pub collations: Vec<Option<Collation>>,
    /// The keys that can act on the rows which this one changes, at any depth.
    pub consequences: BTreeSet<usize>,
}

#[derive(Debug, Default)]
struct ChildTable {
    /// Its own keys that are followed.
    followed: Vec<usize>,
    /// The keys of any table that can lead to a change of this one, apart from its own.
    causes: BTreeSet<usize>,
    /// Why some of these changes are missed.
    obstacle: Option<String>,
}

impl ForeignKey {
    /// Stands for the keys of a table whose definition cannot be read.
    pub fn unknown(table: &TableName) -> Self {
        let (columns, parent_columns, on_update) = Default::default();
        Self {
            child: table.clone(),
            columns,
            parent: table.clone(),
            parent_columns,
            on_delete: Some(Action::Cascade),
            on_update,
        }
    }

    pub fn has_action(&self) -> bool {
        self.on_delete.or(self.on_update).is_some()
    }

    fn updates_rows(&self) -> bool {
        self.on_update.is_some() || self.on_delete == Some(Action::SetNull)
    }

    /// Whether `next` acts on the changes that this key makes.
    fn leads_to(&self, next: &Self) -> bool {
        let changes_key = self.updates_rows() && self.columns.iter().any(|column| next.parent_columns.contains(column));
        (self.on_delete == Some(Action::Cascade) && next.on_delete.is_some())
            || (changes_key && next.on_update.is_some())
    }
}

impl Cascades {
    /// Finds the cascading foreign keys in the catalog, and decides which of them the source can follow. `is_running`
    /// is false for a table whose changes are omitted.
    pub fn new(source: &DatabaseSource, catalog: &Catalog, is_running: impl Fn(&TableName) -> bool) -> Self {
        let mut cascades = Self::default();
        let mut obstacles = Vec::new();
        for table in catalog.tables.values() {
            for key in table.foreign_keys.iter().filter_map(|key| as_captured(source, catalog, key)) {
                obstacles.push(obstacle(source, catalog, table, &key, &is_running));
                let collation = |name: &String| ChosenCollation::of(&table.column(name)?.collation).collation;
                let collations = key.columns.iter().map(collation).collect();
                cascades.keys.push(Cascade { key, collations, consequences: BTreeSet::new() });
            }
        }
        cascades.find_consequences();

        let Self { keys, by_parent, by_child } = &mut cascades;
        for (at, (Cascade { key, consequences, .. }, obstacle)) in keys.iter().zip(obstacles).enumerate() {
            let own = by_child.entry(key.child.clone()).or_default();
            if obstacle.is_none() {
                own.followed.push(at);
                by_parent.entry(key.parent.clone()).or_default().push(at);
            }
            own.obstacle = own.obstacle.take().or(obstacle.clone());

            for later in consequences {
                let later = by_child.entry(keys[*later].key.child.clone()).or_default();
                later.causes.insert(at);
                later.obstacle = later.obstacle.take().or(obstacle.clone());
            }
        }
        cascades.find_cycles();
        cascades
    }

    /// The followed keys that refer to a table.
    pub fn of_parent(&self, table: &TableName) -> &[usize] {
        self.by_parent.get(table).map_or(&[], Vec::as_slice)
    }

    /// The followed keys of a table.
    pub fn of_child(&self, table: &TableName) -> &[usize] {
        self.by_child.get(table).map_or(&[], |child| child.followed.as_slice())
    }

    /// The tables whose rows must be known to find all cascades into `table`. It can be one of them.
    pub fn intermediates(&self, table: &TableName) -> impl Iterator<Item = &TableName> {
        let causes = self.by_child.get(table).into_iter().flat_map(|child| &child.causes);
        causes.map(|at| &self.keys[*at].key.child)
    }

    /// The tables that can be changed by the consequences of a key.
    pub fn tables_after(&self, at: usize) -> impl Iterator<Item = &TableName> {
        self.keys[at].consequences.iter().map(|later| &self.keys[*later].key.child)
    }

    /// Whether the source finds all cascades into the table.
    pub fn is_followed(&self, table: &TableName) -> bool {
        self.by_child.get(table).is_none_or(|child| child.obstacle.is_none())
    }

    /// The tables that miss cascades, each with a warning.
    pub fn warnings(&self) -> impl Iterator<Item = (&TableName, String)> {
        self.by_child.iter().filter_map(|(name, child)| {
            let warning = format!(
                "{name} misses changes by the CASCADE or SET NULL of a foreign key, because {}: remove that cause, or \
                 run ALTER SOURCE … COPY TABLE after such changes",
                child.obstacle.as_ref()?
            );
            Some((name, warning))
        })
    }

    /// Changes with the keys that can lead to a change of the table. 0 if it has none.
    pub fn fingerprint(&self, source: &DatabaseSource, table: &TableName) -> u32 {
        let Some(child) = self.by_child.get(table) else { return 0 };
        if child.obstacle.is_some() {
            return NOT_FOLLOWED;
        }

        let describe = |at: &usize| {
            let ForeignKey { child, columns, parent, parent_columns, on_delete, on_update } = &self.keys[*at].key;
            // Unlike its name, the topic of a table survives a rename.
            let [child, parent] = [child, parent].map(|name| source.topic_of(name));
            let actions = [on_delete, on_update].map(|action| action.map_or(0, |action| action as u8 + 1));
            format!("{child}|{}|{parent}|{}|{}{}", columns.join(","), parent_columns.join(","), actions[0], actions[1])
        };
        let described = BTreeSet::from_iter(child.followed.iter().chain(&child.causes).map(describe));
        fingerprint(&Vec::from_iter(described).join(";"))
    }

    /// Of two tables that each need all rows of the other, neither can be copied first.
    fn find_cycles(&mut self) {
        let partner = |table: &TableName| {
            let is_partner =
                |other: &&TableName| *other != table && self.intermediates(other).any(|back| back == table);
            Some((table.clone(), self.intermediates(table).find(is_partner)?.to_string()))
        };
        for (table, other) in Vec::from_iter(self.by_child.keys().filter_map(partner)) {
            let obstacle = &mut self.by_child.entry(table).or_default().obstacle;
            obstacle.get_or_insert_with(|| format!("its cascades and those of {other} form a cycle"));
        }
    }

    fn find_consequences(&mut self) {
        let mut by_parent: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (at, cascade) in self.keys.iter().enumerate() {
            by_parent.entry(cascade.key.parent.clone()).or_default().push(at);
        }

        for first in 0..self.keys.len() {
            let mut found = BTreeSet::new();
            let mut open = vec![first];
            while let Some(at) = open.pop() {
                let key = &self.keys[at].key;
                let referring = by_parent.get(&key.child).into_iter().flatten().copied();
                open.extend(referring.filter(|next| key.leads_to(&self.keys[*next].key) && found.insert(*next)));
            }
            self.keys[first].consequences = found;
        }
    }
}

/// The key without the actions that the option `skip` omits, and with the names that the catalog has for its columns.
fn as_captured(source: &DatabaseSource, catalog: &Catalog, key: &ForeignKey) -> Option<ForeignKey> {
    let mut key = key.clone();
    key.on_update.take_if(|_| source.skip.update);
    key.on_delete.take_if(|action| if *action == Action::Cascade { source.skip.delete } else { source.skip.update });

    for (table, names) in [(&key.child, &mut key.columns), (&key.parent, &mut key.parent_columns)] {
        let columns = catalog.tables.get(table).map_or(&[][..], |table| &table.columns[..]);
        for name in names {
            if let Some(column) = columns.iter().find(|column| column.name.to_lowercase() == name.to_lowercase()) {
                name.clone_from(&column.name);
            }
        }
    }
    key.has_action().then_some(key)
}

/// Why the source cannot follow a key of the table `child`.
fn obstacle(
    source: &DatabaseSource,
    catalog: &Catalog,
    child: &CatalogTable,
    key: &ForeignKey,
    is_running: &impl Fn(&TableName) -> bool,
) -> Option<String> {
    if child.has_only_column_grants {
        return Some(format!("only a grant for the whole table shows the keys of {}", child.name));
    }
    if source.skip.insert || source.skip.update || source.skip.delete || source.skip.truncate {
        return Some("the option skip omits changes".to_owned());
    }
    if source.snapshot == SnapshotMode::Never {
        return Some("snapshot = 'never' omits rows".to_owned());
    }
    for (table, names) in [(&key.parent, &key.parent_columns), (&key.child, &key.columns)] {
        let Some(found) = catalog.tables.get(table).filter(|_| source.takes(table) && is_running(table)) else {
            return Some(format!("{table} is not captured"));
        };
        if let Some(name) = names.iter().find(|name| !found.is_published(source, name)) {
            return Some(format!("the column {name} of {table} is masked or not captured"));
        }
    }

    for column in key.columns.iter().filter_map(|name| child.column(name)) {
        if !ChosenCollation::of(&column.collation).is_exact && !column.collation.ends_with("_bin") {
            return Some(format!("the collation {} is not supported", column.collation));
        }
        let mut users = child.columns.iter().filter(|other| other.attributes.generation.contains(&column.name));
        if let Some(generated) = users.find(|other| key.updates_rows() && child.is_published(source, &other.name)) {
            return Some(format!("the column {} of {} is generated from the key", generated.name, child.name));
        }
    }
    None
}

#[cfg(test)]
mod tests;
