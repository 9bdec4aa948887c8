//! New names for definitions. The dependents follow a `Move`, and stay with the name after a `Rename`.
//!
//! Between a `Rename` and the change that gives the name to another definition, its users have a name that does not
//! exist. That state never outlasts a command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_command::{DefinitionKind, DefinitionRefusal};
use daybook_types::Lsn;

use super::{Definitions, other_kind};
use crate::definition::stored::initial_id;
use crate::definition::{Definition, PUBLIC_SCHEMA, policy_name};

/// New names by former names.
type NewNames = BTreeMap<String, String>;

impl Definitions {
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

    /// Fails if any definition depends on itself. [`Self::check_vacated`] misses that if a `Move` has followed the `Rename`.
    pub fn check_no_cycle(&self) -> Result<(), DefinitionRefusal> {
        let mut begun = BTreeSet::new();
        let mut done = BTreeSet::new();
        let mut ahead: Vec<_> = self.all().map(|each| (&each.name, false)).collect();

        while let Some((name, has_inputs)) = ahead.pop() {
            if has_inputs {
                done.insert(name);
            } else if begun.insert(name) {
                ahead.push((name, true));
                ahead.extend(self.get(name).into_iter().flat_map(|found| &found.uses).map(|used| (used, false)));
            } else if !done.contains(name) {
                return Err(DefinitionRefusal::Circular { name: name.clone() });
            }
        }
        Ok(())
    }

    /// Derives all ids from the current names, because the format of release 0.1 cannot store them.
    pub fn keep_initial_format(&mut self) {
        if self.all().all(|each| each.has_initial_format()) {
            return;
        }

        let initial = |each: &Arc<Definition>| Definition {
            id: initial_id(each.created, &each.name),
            first_name: each.name.clone(),
            dependencies: Vec::new(),
            ..Definition::clone(each)
        };
        *self = Self::from_stored(self.all().map(initial).collect(), None, Default::default());
    }

    /// Call [`Self::check_vacated`] after the last change. The progress of a connector does not follow.
    pub(super) fn rename(&mut self, name: &str, to: &str, lsn: Lsn) -> Result<Vec<String>, DefinitionRefusal> {
        let found = Arc::clone(self.existing(name)?);
        if matches!(found.kind, DefinitionKind::Source | DefinitionKind::Policy) {
            return Err(other_kind(&found));
        }
        self.check_unused(to)?;

        let mut freed = self.pass_policies(name, &Definition { name: to.to_owned(), ..Definition::clone(&found) })?;
        self.remove(name);
        self.restore(Definition { name: to.to_owned(), altered: lsn, ..Definition::clone(&found) });
        self.bind_waiting_users(to);

        freed.push(name.to_owned());
        Ok(freed)
    }

    pub(super) fn move_to(&mut self, name: &str, to: &str) -> Result<Vec<String>, DefinitionRefusal> {
        let new_names = self.names_after_move(name, to)?;
        let mut taken = BTreeSet::new();
        for new_name in new_names.values() {
            self.check_unused(new_name)?;
            if !taken.insert(new_name) || new_name == PUBLIC_SCHEMA {
                return Err(DefinitionRefusal::Invalid { reason: format!("the name \"{new_name}\" is not available") });
            }
        }

        let ids: BTreeMap<_, _> = new_names.iter().filter_map(|(name, to)| Some((to, self.get(name)?.id))).collect();
        let is_affected = |name: &String| new_names.contains_key(name) || ids.contains_key(name);
        let affected = self.all().filter(|each| is_affected(&each.name) || each.uses.iter().any(is_affected));

        for mut definition in Vec::from_iter(affected.map(|each| Definition::clone(each))) {
            self.remove(&definition.name);
            for name in definition.uses.iter_mut().chain([&mut definition.name]) {
                if let Some(new_name) = new_names.get(name) {
                    name.clone_from(new_name);
                }
            }
            // After a `Rename`, a definition can wait for one of the new names.
            for (dependency, name) in definition.dependencies.iter_mut().zip(&definition.uses) {
                dependency.id = ids.get(name).copied().unwrap_or(dependency.id);
            }
            self.restore(definition);
        }
        Ok(new_names.into_keys().collect())
    }

    /// Lets the definitions that a `Rename` has left with `name` depend on the definition that has it now.
    pub(super) fn bind_waiting_users(&mut self, name: &str) {
        let Some(id) = self.get(name).map(|found| found.id) else { return };

        for user in self.by_name.values_mut().filter(|each| each.uses.iter().any(|used| used == name)) {
            let Definition { uses, dependencies, .. } = Arc::make_mut(user);
            let waiting = dependencies.iter_mut().zip(uses.iter()).filter(|(_, used)| *used == name);
            waiting.for_each(|(dependency, _)| dependency.id = id);
        }
    }

    fn names_after_move(&self, name: &str, to: &str) -> Result<NewNames, DefinitionRefusal> {
        let found = self.existing(name)?;
        self.check_policy(&Definition { name: to.to_owned(), ..Definition::clone(found) })?;
        let mut new_names = NewNames::from([(name.to_owned(), to.to_owned())]);

        if found.kind == DefinitionKind::Schema {
            self.check_unused(to)?;
            if !to.ends_with('.') {
                return Err(DefinitionRefusal::Invalid { reason: format!("\"{to}\" is not the name of a schema") });
            }
            // A name in `public` can contain a period, and would become a member.
            self.members(to).try_for_each(|member| self.check_unused(&member.name))?;

            let moved = |member: &Arc<Definition>| (member.name.clone(), member.name.replacen(name, to, 1));
            new_names.extend(self.members(name).map(moved));
        }

        for (table, to) in new_names.clone() {
            let moved = |each: &Arc<Definition>| Some((each.name.clone(), policy_name(&to, each.as_policy()?.1)));
            new_names.extend(self.policies(&table).filter_map(moved));
        }
        Ok(new_names)
    }

    /// Gives the policies of `table` to `heir`, and returns their former names.
    fn pass_policies(&mut self, table: &str, heir: &Definition) -> Result<Vec<String>, DefinitionRefusal> {
        let named = |each: &Arc<Definition>| Some((policy_name(&heir.name, each.as_policy()?.1), Arc::clone(each)));
        let policies: Vec<_> = self.policies(table).filter_map(named).collect();
        policies.iter().try_for_each(|(name, _)| self.check_unused(name))?;

        for (name, former) in &policies {
            let mut policy = Definition { name: name.clone(), ..Definition::clone(former) };
            let inputs = policy.uses.iter_mut().zip(&mut policy.dependencies);
            for (used, dependency) in inputs.filter(|(used, _)| *used == table) {
                used.clone_from(&heir.name);
                dependency.id = heir.id;
            }
            self.remove(&former.name);
            self.restore(policy);
        }
        Ok(policies.into_iter().map(|(_, former)| former.name.clone()).collect())
    }

    fn check_unused(&self, name: &str) -> Result<(), DefinitionRefusal> {
        match self.get(name) {
            Some(other) => Err(DefinitionRefusal::Exists { kind: other.kind, name: name.to_owned() }),
            None => Ok(()),
        }
    }
}
