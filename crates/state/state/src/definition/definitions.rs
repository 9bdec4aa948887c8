//! `Definitions`, the set of all SQL definitions, such as tables, views and sinks, with the rules for creating,
//! altering and dropping them.
//!
//! A definition is stored as the text of its statement, with the names of those that it uses. Apply does not parse the
//! text. It only keeps names unique and dependencies valid. For example, a table that a view uses can be dropped only
//! with `CASCADE`.
//!
//! All kinds share one map of names. The schema `s` is stored as `s.`, its table `t` as `s.t`, and a table in `public`
//! as `t`. The policy `p` of that table is `t (policy p)`. A *user* of a definition is another definition that depends
//! on it.

mod renames;
mod rights;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_command::{
    AlterDefinition, CreateDefinition, DefinitionChange, DefinitionId, DefinitionKind, DefinitionRefusal,
    DropDefinition,
};
use daybook_types::{Lsn, TimestampMs};
use itertools::Itertools;
use serde::{Deserialize, Serialize};

use crate::definition::{Definition, Dependency, PUBLIC_SCHEMA, SQL_ONLY_TOPIC_KEY};

/// Far above practical use; each definition is held in memory.
pub const DEFINITIONS_MAX: usize = 10_000;

/// Definitions by name and by id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definitions {
    by_name: BTreeMap<String, Arc<Definition>>,
    names: BTreeMap<DefinitionId, String>,
    /// The values of the property [`SQL_ONLY_TOPIC_KEY`], each with the definitions that have it. No set is empty.
    sql_only_topics: BTreeMap<String, BTreeSet<DefinitionId>>,
    /// It always exists, and is not among the others.
    public_schema: Arc<Definition>,
}

/// The definitions that have changed, by name. `None` stands for a name that no longer exists.
#[derive(Debug, Serialize, Deserialize)]
pub struct DefinitionsUpdate {
    changed: Vec<(String, Option<Arc<Definition>>)>,
    public_schema: Arc<Definition>,
}

impl Default for Definitions {
    fn default() -> Self {
        let public = Definition::new(DefinitionKind::Schema, PUBLIC_SCHEMA.to_owned(), String::new(), Lsn(0));
        Self {
            by_name: BTreeMap::new(),
            names: BTreeMap::new(),
            sql_only_topics: BTreeMap::new(),
            public_schema: Arc::new(public),
        }
    }
}

impl Definitions {
    /// The definitions of a checkpoint.
    pub fn from_stored(all: Vec<Definition>, public_schema: Option<Definition>) -> Self {
        let mut restored = Self::default();
        if let Some(public_schema) = public_schema {
            restored.public_schema = Arc::new(public_schema);
        }

        for definition in all {
            restored.restore(definition);
        }
        restored
    }

    pub fn get(&self, name: &str) -> Option<&Arc<Definition>> {
        self.by_name.get(name)
    }

    pub fn by_id(&self, id: DefinitionId) -> Option<&Arc<Definition>> {
        self.get(self.names.get(&id)?)
    }

    /// Has the owner, the grants and the properties of the schema `public`. No other method lists it.
    pub fn public_schema(&self) -> &Arc<Definition> {
        &self.public_schema
    }

    /// Finds the definition of a schema. `schema` has no period at its end, and can be `public`.
    pub fn schema(&self, schema: &str) -> Option<&Arc<Definition>> {
        if schema == "public" {
            return Some(&self.public_schema);
        }
        self.get(&format!("{schema}.")).filter(|found| found.kind == DefinitionKind::Schema)
    }

    /// The policies of a table or view, by name.
    pub fn policies<'a>(&'a self, table: &'a str) -> impl Iterator<Item = &'a Arc<Definition>> {
        let prefix = format!("{table} (policy ");
        let named = self.by_name.range(prefix.clone()..).take_while(move |(name, _)| name.starts_with(&prefix));
        named.map(|(_, found)| found).filter(move |found| found.as_policy().is_some_and(|(own, _)| own == table))
    }

    /// The topics to which only SQL may write.
    pub fn sql_only_topics(&self) -> impl Iterator<Item = &str> {
        self.sql_only_topics.keys().map(String::as_str)
    }

    pub fn is_sql_only(&self, topic: &str) -> bool {
        self.sql_only_topics.contains_key(topic)
    }

    /// All definitions, sorted by name.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Definition>> {
        self.by_name.values()
    }

    /// The definitions of one kind, sorted by name.
    pub fn of_kind(&self, kind: DefinitionKind) -> impl Iterator<Item = &Arc<Definition>> {
        self.all().filter(move |definition| definition.kind == kind)
    }

    /// Whether `CREATE SCHEMA` has defined `schema`.
    pub fn has_schema(&self, schema: &str) -> bool {
        self.get(&format!("{schema}.")).is_some_and(|found| found.kind == DefinitionKind::Schema)
    }

    /// The schema of a table, view or function, and its name there. A name in `public` can also contain a period.
    pub fn split_name<'n>(&self, name: &'n str) -> (&'n str, &'n str) {
        name.split_once('.').filter(|(schema, _)| self.has_schema(schema)).unwrap_or(("public", name))
    }

    /// The tables, views and functions whose names begin with `prefix`.
    pub fn members<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<Definition>> {
        use DefinitionKind::{Function, MaterializedView, Table, View};
        self.all().filter(move |each| {
            each.name.starts_with(prefix) && matches!(each.kind, Table | View | MaterializedView | Function)
        })
    }

    /// The definitions that depend directly on `name`.
    pub fn users<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<Definition>> {
        self.all().filter(move |definition| definition.uses.iter().any(|used| used == name))
    }

    pub fn create(&mut self, create: &CreateDefinition, lsn: Lsn, time: TimestampMs) -> Result<(), DefinitionRefusal> {
        let CreateDefinition { kind, name, text, uses } = create;
        if let Some(found) = self.by_name.get(name) {
            return Err(DefinitionRefusal::Exists { kind: found.kind, name: name.clone() });
        }
        if self.by_name.len() >= DEFINITIONS_MAX {
            return Err(DefinitionRefusal::TooMany { max: DEFINITIONS_MAX });
        }

        let mut new = Definition {
            created_at: time,
            uses: uses.clone(),
            dependencies: self.bind(uses)?,
            ..Definition::new(*kind, name.clone(), text.clone(), lsn)
        };
        self.check_policy(&new)?;

        // The same entry can have created and renamed another definition with this name.
        while self.names.contains_key(&new.id) {
            new.id.number = new.id.number.wrapping_add(1);
        }
        self.restore(new);
        Ok(())
    }

    /// Replaces the text of a definition. Binds all dependencies again, so the new text must be valid with their
    /// current names.
    pub fn alter(&mut self, alter: &AlterDefinition, lsn: Lsn) -> Result<(), DefinitionRefusal> {
        let AlterDefinition { kind, name, text, uses } = alter;
        let found = self.find(*kind, name)?;
        let dependencies = self.bind(uses)?;
        let dependents = self.dependents(name);
        if uses.iter().any(|used| used == name || dependents.contains(used)) {
            return Err(DefinitionRefusal::Circular { name: name.clone() });
        }
        let altered =
            Definition { text: text.clone(), uses: uses.clone(), dependencies, altered: lsn, ..(*found).clone() };
        self.check_policy(&altered)?;
        self.restore(altered);
        Ok(())
    }

    /// Drops a definition, and with `cascade` those that depend on it. Returns the names of all dropped definitions, in
    /// ascending order.
    pub fn drop(&mut self, drop: &DropDefinition) -> Result<Vec<String>, DefinitionRefusal> {
        let DropDefinition { kind, name, cascade } = drop;
        self.find(*kind, name)?;
        let mut gone = self.dependents(name);
        let goes_with_table = |user: &str| {
            let policy = self.get(user).and_then(|found| found.as_policy());
            policy.is_some_and(|(table, _)| table == name || gone.contains(table))
        };
        let by: Vec<_> = gone.iter().filter(|user| !goes_with_table(user)).cloned().collect();
        if !cascade && !by.is_empty() {
            return Err(DefinitionRefusal::Used { name: name.clone(), by });
        }

        gone.insert(name.clone());
        gone.iter().for_each(|name| self.remove(name));
        Ok(gone.into_iter().collect())
    }

    /// Carries out one change of the definitions. Returns the names that the change has freed. Apply also checks the
    /// roles and the sequences.
    ///
    /// A change that alters no definition leaves the same shared value, so that nothing has to follow it.
    pub fn change(
        self: &mut Arc<Self>,
        change: &DefinitionChange,
        lsn: Lsn,
        time: TimestampMs,
    ) -> Result<Vec<String>, DefinitionRefusal> {
        let own = Arc::make_mut;
        match change {
            DefinitionChange::Create(create) => own(self).create(create, lsn, time)?,
            DefinitionChange::Alter(alter) => own(self).alter(alter, lsn)?,
            DefinitionChange::Drop(drop) => return own(self).drop(drop),
            DefinitionChange::Move { name, to } => return own(self).move_to(name, to),
            DefinitionChange::SetOwner { name, owner, .. } => own(self).set_owner(name, owner.as_deref())?,
            DefinitionChange::Grant { name, grantee, privileges, .. } => own(self).grant(name, grantee, privileges)?,
            DefinitionChange::Revoke { name, grantee, privileges } => own(self).revoke(name, grantee, privileges)?,
            DefinitionChange::SetProperty { name, key, value, .. } => {
                own(self).set_property(name, key, value.as_deref())?
            }
            DefinitionChange::SetSequence { name, .. } => _ = self.existing(name)?,
            DefinitionChange::ExpectId { name, id } => {
                expect(name, self.get(name).is_some_and(|found| found.id == *id))?
            }
        }
        Ok(Vec::new())
    }

    /// Inserts or replaces a definition without any check.
    pub fn restore(&mut self, definition: Definition) {
        self.remove(&definition.name);
        self.names.insert(definition.id, definition.name.clone());
        if let Some(topic) = definition.properties.get(SQL_ONLY_TOPIC_KEY) {
            self.sql_only_topics.entry(topic.clone()).or_default().insert(definition.id);
        }
        self.by_name.insert(definition.name.clone(), Arc::new(definition));
    }

    /// The names whose definitions are not the same in `other`, or exist only in one of the two.
    pub fn differences<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a String> {
        let pairs = self.all().merge_join_by(other.all(), |own, other| own.name.cmp(&other.name));
        let changed = pairs.filter(|pair| !pair.as_ref().both().is_some_and(|(own, other)| own == other));
        changed.map(|pair| &pair.into_left().name)
    }

    /// What a copy of `earlier` needs to become equal to these definitions.
    pub fn update_for(&self, earlier: &Self) -> DefinitionsUpdate {
        let changed = earlier.differences(self).map(|name| (name.clone(), self.get(name).cloned())).collect();
        DefinitionsUpdate { changed, public_schema: Arc::clone(&self.public_schema) }
    }

    /// Applies the result of [`Self::update_for`]. The other definitions stay shared with the earlier copies.
    pub fn follow(&mut self, update: DefinitionsUpdate) {
        // A renamed definition keeps its id, so all former names are removed first.
        update.changed.iter().for_each(|(name, _)| self.remove(name));
        update.changed.into_iter().filter_map(|(_, new)| new).for_each(|new| self.restore(Arc::unwrap_or_clone(new)));
        self.public_schema = update.public_schema;
    }

    fn remove(&mut self, name: &str) {
        let Some(removed) = self.by_name.remove(name) else { return };
        self.names.remove(&removed.id);
        if removed.properties.contains_key(SQL_ONLY_TOPIC_KEY) {
            self.sql_only_topics.retain(|_, tables| {
                tables.remove(&removed.id);
                !tables.is_empty()
            });
        }
    }

    fn existing(&self, name: &str) -> Result<&Arc<Definition>, DefinitionRefusal> {
        self.get(name).ok_or_else(|| DefinitionRefusal::Unknown { name: name.to_owned() })
    }

    fn find(&self, kind: DefinitionKind, name: &str) -> Result<Arc<Definition>, DefinitionRefusal> {
        let found = self.existing(name)?;
        if found.kind == kind { Ok(Arc::clone(found)) } else { Err(other_kind(found)) }
    }

    fn bind(&self, uses: &[String]) -> Result<Vec<Dependency>, DefinitionRefusal> {
        let bound = |name: &String| match self.existing(name)? {
            policy if policy.kind == DefinitionKind::Policy => Err(other_kind(policy)),
            found => Ok(Dependency { id: found.id, bound_name: name.clone() }),
        };
        uses.iter().map(bound).collect()
    }

    fn check_policy(&self, definition: &Definition) -> Result<(), DefinitionRefusal> {
        let table = definition.as_policy().and_then(|(table, _)| self.get(table));
        if definition.kind != DefinitionKind::Policy || table.is_some_and(|table| table.kind.is_relation()) {
            return Ok(());
        }

        let reason = format!("policy \"{}\" does not belong to a table or a view", definition.name);
        Err(DefinitionRefusal::Invalid { reason })
    }

    /// The definitions that depend on `name`, directly or indirectly. The members of a schema depend on it.
    pub fn dependents(&self, name: &str) -> BTreeSet<String> {
        let mut users: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for definition in self.all() {
            for used in &definition.uses {
                users.entry(used.as_str()).or_default().push(definition.name.as_str());
            }
        }
        if self.get(name).is_some_and(|found| found.kind == DefinitionKind::Schema) {
            users.entry(name).or_default().extend(self.members(name).map(|member| member.name.as_str()));
        }

        let mut found = BTreeSet::new();
        let mut ahead = vec![name];
        while let Some(next) = ahead.pop() {
            for user in users.remove(next).unwrap_or_default() {
                found.insert(user.to_owned());
                ahead.push(user);
            }
        }
        found
    }
}

pub(crate) fn check_size(name: &str, size: usize, what: &str, max: usize) -> Result<(), DefinitionRefusal> {
    if size > max {
        return Err(DefinitionRefusal::TooLarge { name: name.to_owned(), what: what.to_owned(), max });
    }
    Ok(())
}

fn expect(name: &str, holds: bool) -> Result<(), DefinitionRefusal> {
    if holds { Ok(()) } else { Err(DefinitionRefusal::Changed { name: name.to_owned() }) }
}

fn other_kind(found: &Definition) -> DefinitionRefusal {
    DefinitionRefusal::OtherKind { kind: found.kind, name: found.name.clone() }
}
