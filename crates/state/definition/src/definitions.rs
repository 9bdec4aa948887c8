//! All definitions and the operations on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_command::{
    AlterDefinition, CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal, DropDefinition,
};
use daybook_types::{Lsn, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::Definition;

/// Far above practical use; each definition is held in memory.
pub const DEFINITIONS_MAX: usize = 10_000;

/// Definitions by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definitions {
    by_name: BTreeMap<String, Arc<Definition>>,
}

impl Definitions {
    pub fn get(&self, name: &str) -> Option<&Arc<Definition>> {
        self.by_name.get(name)
    }

    /// By name, ascending.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Definition>> {
        self.by_name.values()
    }

    /// By name, ascending.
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
        self.check_uses(uses)?;
        self.restore(Definition {
            kind: *kind,
            name: name.clone(),
            text: text.clone(),
            uses: uses.clone(),
            created: lsn,
            created_at: time,
            altered: lsn,
        });
        Ok(())
    }

    pub fn alter(&mut self, alter: &AlterDefinition, lsn: Lsn) -> Result<(), DefinitionRefusal> {
        let AlterDefinition { kind, name, text, uses } = alter;
        let found = self.find(*kind, name)?;
        self.check_uses(uses)?;
        let dependents = self.dependents(name);
        if uses.iter().any(|used| used == name || dependents.contains(used)) {
            return Err(DefinitionRefusal::Circular { name: name.clone() });
        }
        let altered = Definition { text: text.clone(), uses: uses.clone(), altered: lsn, ..(*found).clone() };
        self.restore(altered);
        Ok(())
    }

    /// Returns the names of all dropped definitions, in ascending order.
    pub fn drop(&mut self, drop: &DropDefinition) -> Result<Vec<String>, DefinitionRefusal> {
        let DropDefinition { kind, name, cascade } = drop;
        self.find(*kind, name)?;
        let mut gone = self.dependents(name);
        if !cascade && !gone.is_empty() {
            return Err(DefinitionRefusal::Used { name: name.clone(), by: gone.into_iter().collect() });
        }
        gone.insert(name.clone());
        self.by_name.retain(|name, _| !gone.contains(name));
        Ok(gone.into_iter().collect())
    }

    /// The users of `name` keep that name: call [`Self::check_vacated`] after the last change. The progress of a source is
    /// stored under its name, so a source cannot be renamed.
    fn rename(&mut self, name: &str, to: &str, lsn: Lsn) -> Result<(), DefinitionRefusal> {
        let found = self.by_name.get(name).ok_or_else(|| DefinitionRefusal::Unknown { name: name.to_owned() })?;
        if found.kind == DefinitionKind::Source {
            return Err(DefinitionRefusal::OtherKind { kind: found.kind, name: name.to_owned() });
        }
        if let Some(other) = self.by_name.get(to) {
            return Err(DefinitionRefusal::Exists { kind: other.kind, name: to.to_owned() });
        }

        let renamed = Definition { name: to.to_owned(), altered: lsn, ..Definition::clone(found) };
        self.by_name.remove(name);
        self.restore(renamed);
        Ok(())
    }

    /// Checks the former name of a renamed definition: it is unused, or has a definition that does not depend on itself.
    pub fn check_vacated(&self, name: &str) -> Result<(), DefinitionRefusal> {
        let dependents = self.dependents(name);
        if dependents.contains(name) {
            return Err(DefinitionRefusal::Circular { name: name.to_owned() });
        }
        if !dependents.is_empty() && !self.by_name.contains_key(name) {
            return Err(DefinitionRefusal::Used { name: name.to_owned(), by: dependents.into_iter().collect() });
        }
        Ok(())
    }

    /// Returns the names that the change has freed.
    pub fn change(
        &mut self,
        change: &DefinitionChange,
        lsn: Lsn,
        time: TimestampMs,
    ) -> Result<Vec<String>, DefinitionRefusal> {
        match change {
            DefinitionChange::Create(create) => self.create(create, lsn, time).map(|()| vec![]),
            DefinitionChange::Alter(alter) => self.alter(alter, lsn).map(|()| vec![]),
            DefinitionChange::Drop(drop) => self.drop(drop),
            DefinitionChange::Rename { name, to } => self.rename(name, to, lsn).map(|()| vec![name.clone()]),
        }
    }

    /// Restores a value from a checkpoint.
    pub fn restore(&mut self, definition: Definition) {
        self.by_name.insert(definition.name.clone(), Arc::new(definition));
    }

    fn find(&self, kind: DefinitionKind, name: &str) -> Result<Arc<Definition>, DefinitionRefusal> {
        match self.by_name.get(name) {
            None => Err(DefinitionRefusal::Unknown { name: name.to_owned() }),
            Some(found) if found.kind != kind => {
                Err(DefinitionRefusal::OtherKind { kind: found.kind, name: name.to_owned() })
            }
            Some(found) => Ok(Arc::clone(found)),
        }
    }

    fn check_uses(&self, uses: &[String]) -> Result<(), DefinitionRefusal> {
        match uses.iter().find(|name| !self.by_name.contains_key(*name)) {
            Some(unknown) => Err(DefinitionRefusal::Unknown { name: unknown.clone() }),
            None => Ok(()),
        }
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
