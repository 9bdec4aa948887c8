//! Renames a SQL definition, for `ALTER … RENAME` and `SET SCHEMA`.
//!
//! Definitions refer to each other by name, so one rename can change many. The definitions that use it get the new name
//! in their dependencies. The row policies of a table and the members of a schema are renamed too, because their names
//! contain the old one. (The schema `s` is stored as `s.`, and its table `t` as `s.t`.) All new names are checked
//! before the first change.
//!
//! `Definitions` (`definitions.rs`) has all SQL definitions, such as tables and views, by name. `restore` inserts one
//! without any check, and a definition's `uses` has the names on which it depends. `members(prefix)` lists the tables,
//! views and functions whose names have that prefix. The policy `p` of the table `t` is stored as `t (policy p)`, and
//! `check_policy` fails if that table does not exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_command::{DefinitionKind, DefinitionRefusal};

use super::Definitions;
use crate::definition::{Definition, PUBLIC_SCHEMA, policy_name};

/// New names by former names.
type NewNames = BTreeMap<String, String>;

impl Definitions {
    pub(super) fn move_to(&mut self, name: &str, to: &str) -> Result<Vec<String>, DefinitionRefusal> {
        let new_names = self.names_after_move(name, to)?;
        let mut taken = BTreeSet::new();
        for new_name in new_names.values() {
            self.check_unused(new_name)?;
            if !taken.insert(new_name) || new_name == PUBLIC_SCHEMA {
                return Err(DefinitionRefusal::Invalid { reason: format!("the name \"{new_name}\" is not available") });
            }
        }

        let is_affected = |name: &String| new_names.contains_key(name);
        let affected = self.all().filter(|each| is_affected(&each.name) || each.uses.iter().any(is_affected));

        for mut definition in Vec::from_iter(affected.map(|each| Definition::clone(each))) {
            self.remove(&definition.name);
            for name in definition.uses.iter_mut().chain([&mut definition.name]) {
                if let Some(new_name) = new_names.get(name) {
                    name.clone_from(new_name);
                }
            }
            self.restore(definition);
        }
        Ok(new_names.into_keys().collect())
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

    fn check_unused(&self, name: &str) -> Result<(), DefinitionRefusal> {
        match self.get(name) {
            Some(other) => Err(DefinitionRefusal::Exists { kind: other.kind, name: name.to_owned() }),
            None => Ok(()),
        }
    }
}
