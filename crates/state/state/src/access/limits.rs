//! Stores the limits that `ALTER ROLE … SET` gives to a user or a role, such as `statement_timeout` or the number of
//! connections.
//!
//! This file only applies the command `SetLimits`, and notes the change for the next checkpoint. The protocols and SQL
//! enforce the limits. Only a stored user or role can have any.

use std::collections::BTreeMap;

use daybook_command::{AccessRefusal, Limit, SetLimits};

use crate::access::{AccessChanges, AccessState};

impl AccessState {
    /// The limits of each user and role that has set any, by name.
    pub fn limits(&self) -> &BTreeMap<String, BTreeMap<Limit, u64>> {
        &self.limits
    }

    pub fn set_limits(&mut self, set: &SetLimits, changes: &mut AccessChanges) -> Result<(), AccessRefusal> {
        if !self.knows(&set.name) {
            return Err(AccessRefusal::UnknownRole { name: set.name.clone() });
        }

        let mut limits = self.limits.remove(&set.name).unwrap_or_default();
        for (limit, value) in &set.values {
            match value {
                Some(value) => limits.insert(*limit, *value),
                None => limits.remove(limit),
            };
        }
        if !limits.is_empty() {
            self.limits.insert(set.name.clone(), limits);
        }
        changes.limits(&set.name, self.limits.get(&set.name));
        Ok(())
    }

    pub(crate) fn remove_limits(&mut self, name: &str, changes: &mut AccessChanges) {
        if self.limits.remove(name).is_some() {
            changes.limits(name, None);
        }
    }
}
