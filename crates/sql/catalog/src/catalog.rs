//! [`SqlCatalog`]: all tables, views, functions, sources and other definitions at one moment, with their dependencies.
//!
//! The log stores definitions as text, and this type gives their parsed form. A shared catalog never changes, so a plan
//! can keep the one with which it was made. [`CatalogReader`] returns a new one after each change in the log, which
//! shares the unchanged items. A transaction changes its own copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use daybook_command::{DefinitionChange, DefinitionRefusal};
use daybook_connector_statements::sink::{SinkDefinition, unknown_connection};
use daybook_connector_statements::source::CapturedTable;
use daybook_handle::{Definition, DefinitionKind, Definitions, ShardClient, connection_name};
use daybook_table::TableDefinition;
use daybook_text::SqlError;
use daybook_text::{TEMPORARY_PREFIX, is_temporary};
use daybook_types::{Lsn, SendSync, TimestampMs};
use parking_lot::Mutex;

use crate::CatalogItem;
use crate::attributes::Attributes;
use crate::dependencies::Users;
use crate::sink_tables::SinksByTable;

/// The typed definitions by name. It dereferences to the stored ones, which answer the questions about names.
#[derive(Clone, Debug, Default, SendSync)]
pub struct SqlCatalog {
    stored: Arc<Definitions>,
    /// One for each of `stored`.
    items: BTreeMap<String, Arc<CatalogItem>>,
    /// These two are computed when they are first needed.
    pub(crate) sinks_by_table: OnceLock<Arc<SinksByTable>>,
    pub(crate) users: OnceLock<Arc<Users>>,
}

/// Follows the definitions of a shard. Clones are cheap, and share what was parsed.
#[derive(Clone, Debug)]
pub struct CatalogReader {
    shard: ShardClient,
    last: Arc<Mutex<Arc<SqlCatalog>>>,
}

/// Whether one of the defined tables reads the last row of each key from `topic`.
pub fn has_keyed_table(definitions: &Definitions, topic: &str) -> bool {
    SqlCatalog::new(Arc::new(definitions.clone())).tables().any(|table| table.topic == topic && table.is_keyed())
}

impl CatalogReader {
    pub fn new(shard: ShardClient) -> Self {
        Self { shard, last: Arc::default() }
    }

    /// The catalog after the last applied entry. The same value is returned until a definition changes.
    pub fn current(&self) -> Arc<SqlCatalog> {
        let stored = self.shard.definitions();
        let mut last = self.last.lock();
        if !Arc::ptr_eq(&last.stored, &stored) {
            // Another thread can have stored a later catalog since `stored` was read.
            let stored = self.shard.definitions();
            if !Arc::ptr_eq(&last.stored, &stored) {
                *last = Arc::new(last.followed_by(stored));
            }
        }
        Arc::clone(&last)
    }
}

impl SqlCatalog {
    pub fn new(stored: Arc<Definitions>) -> Self {
        Self::default().followed_by(stored)
    }

    /// The catalog of `stored`. It shares the items that are the same in this one.
    #[must_use]
    pub fn followed_by(&self, stored: Arc<Definitions>) -> Self {
        let mut next = self.clone();
        next.follow(stored);
        next
    }

    /// This catalog with the temporary definitions of a session. They follow the inputs that other sessions have renamed.
    pub fn with_temporary(&self, temporary: &[Arc<CatalogItem>]) -> Self {
        let mut merged = Self { users: OnceLock::new(), ..self.clone() };
        for item in temporary {
            let mut definition = item.stored().clone();
            for (used, dependency) in definition.uses.iter_mut().zip(&definition.dependencies) {
                if let Some(input) = self.by_id(dependency.id) {
                    used.clone_from(&input.name);
                }
            }

            // Another session can have dropped an input, and created a new table with its name. The stored ids of the
            // old columns would mean other columns there, so `pass_columns` is given no columns to bind them to.
            let dropped = item.uses.iter().zip(&item.dependencies).filter(|(_, input)| self.by_id(input.id).is_none());
            let dropped = dropped.map(|(name, _)| name).filter(|name| !is_temporary(name));
            let dropped = BTreeMap::from_iter(dropped.map(|name| (name.clone(), name.clone())));
            if !dropped.is_empty() {
                let (mut attributes, rest) = Attributes::split(&item.text);
                attributes.scope.pass_columns(&dropped, &|_| None);
                definition.text = attributes.text(rest);
            }

            let is_same = definition == *item.stored();
            let item =
                if is_same { Arc::clone(item) } else { Arc::new(CatalogItem::among(&merged, definition.clone())) };
            merged.items.insert(definition.name.clone(), item);
            Arc::make_mut(&mut merged.stored).restore(definition);
        }
        merged
    }

    /// The schema `pg_temp`, and then its members.
    pub fn temporary(&self) -> impl Iterator<Item = &Arc<CatalogItem>> {
        self.items
            .range(TEMPORARY_PREFIX.to_owned()..)
            .map(|(_, item)| item)
            .take_while(|item| is_temporary(&item.name))
    }

    /// The definitions as the log has them.
    pub fn stored(&self) -> &Arc<Definitions> {
        &self.stored
    }

    pub fn get(&self, name: &str) -> Option<&Arc<CatalogItem>> {
        self.items.get(name)
    }

    /// The item for exactly this version of a definition, which need not be the one in the catalog.
    pub fn item_of(&self, definition: &Definition) -> Arc<CatalogItem> {
        let known = self.get(&definition.name).filter(|known| known.stored() == definition);
        known.map_or_else(|| Arc::new(CatalogItem::among(&self.stored, definition.clone())), Arc::clone)
    }

    /// All definitions, in ascending order of their names.
    pub fn all(&self) -> impl Iterator<Item = &Arc<CatalogItem>> {
        self.items.values()
    }

    /// The definitions of one kind, in ascending order of their names.
    pub fn of_kind(&self, kind: DefinitionKind) -> impl Iterator<Item = &Arc<CatalogItem>> {
        self.all().filter(move |item| item.kind == kind)
    }

    /// The tables whose statements can be read.
    pub fn tables(&self) -> impl Iterator<Item = &TableDefinition> {
        self.of_kind(DefinitionKind::Table).filter_map(|table| table.table().ok())
    }

    /// The sinks whose statements can be read.
    pub fn sinks(&self) -> impl Iterator<Item = &SinkDefinition> {
        self.of_kind(DefinitionKind::Sink).filter_map(|sink| sink.sink().ok())
    }

    /// The connection that statements call `name`.
    pub fn connection(&self, name: &str) -> Result<&Arc<CatalogItem>, SqlError> {
        let found = self.get(&connection_name(name)).filter(|found| found.kind == DefinitionKind::Connection);
        found.ok_or_else(|| unknown_connection(name))
    }

    /// All definitions, each after those that it uses.
    pub fn inputs_first(&self) -> Vec<Arc<CatalogItem>> {
        let mut ordered = Vec::new();
        let mut seen = BTreeSet::new();
        // This is a depth-first search. The flag says that the inputs of the item have been visited.
        let mut ahead: Vec<_> = self.all().map(|item| (item, false)).collect();

        while let Some((item, has_inputs)) = ahead.pop() {
            if has_inputs {
                ordered.push(Arc::clone(item));
            } else if seen.insert(&item.name) {
                ahead.push((item, true));
                ahead.extend(item.uses.iter().filter_map(|used| Some((self.get(used)?, false))));
            }
        }
        ordered
    }

    /// The source that a captured table follows. The table knows it by its *first name*, with which it was created.
    pub fn source_of(&self, table: &CapturedTable) -> Option<&Arc<CatalogItem>> {
        self.by_first_name(DefinitionKind::Source, &table.source)
    }

    /// The source or the sink that other systems know by this name. At most one of each kind has it.
    pub fn by_first_name(&self, kind: DefinitionKind, name: &str) -> Option<&Arc<CatalogItem>> {
        let mut all = self.get(name).into_iter().chain(self.all());
        all.find(|item| item.kind == kind && item.connector_name() == Some(name))
    }

    /// Makes a change in this copy, as the log would when it applies the entry `lsn`. Returns the names that it has
    /// freed. A change that alters no definition leaves the same shared value.
    pub fn change(
        self: &mut Arc<Self>,
        change: &DefinitionChange,
        lsn: Lsn,
        time: TimestampMs,
    ) -> Result<Vec<String>, DefinitionRefusal> {
        let mut stored = Arc::clone(&self.stored);
        let freed = stored.change(change, lsn, time)?;
        if !Arc::ptr_eq(&stored, &self.stored) {
            Arc::make_mut(self).follow(stored);
        }
        Ok(freed)
    }

    fn follow(&mut self, stored: Arc<Definitions>) {
        for name in self.stored.differences(&stored) {
            match stored.get(name).map(|new| Arc::new(CatalogItem::among(&stored, Definition::clone(new)))) {
                Some(item) => self.items.insert(name.clone(), item),
                None => self.items.remove(name),
            };
        }
        self.stored = stored;
        self.sinks_by_table.take();
        self.users.take();
    }
}

impl Deref for SqlCatalog {
    type Target = Definitions;

    fn deref(&self) -> &Definitions {
        &self.stored
    }
}
