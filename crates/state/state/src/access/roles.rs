//! Applies the commands that create and delete roles and change their members, and finds all roles of a user.
//!
//! As in PostgreSQL, a role is a named group that can receive rights, and can itself be a member of other roles. A user
//! has the rights of all roles that it belongs to, directly or indirectly. A refused command changes nothing.
//!
//! `AccessState` (`state.rs`) has all users, roles and access rules of the cluster. Its `memberships` maps each member
//! to its direct roles. Each change is also added to `AccessChanges`, which the next checkpoint writes to disk.
//! `remove_rights` removes the memberships, the limits and the allowing rules of a deleted name.

use std::collections::BTreeSet;

use daybook_command::{AccessRefusal, AlterMembers};

use crate::access::state::check_limit;
use crate::access::{AccessChanges, AccessState};

// All members must refuse the same commands, so these limits can change only with a new version of the rules of apply.
const ROLES_MAX: usize = 10_000;
const MEMBERSHIPS_MAX: usize = 100_000;

impl AccessState {
    pub fn is_role(&self, name: &str) -> bool {
        self.roles.contains(name)
    }

    /// Whether `name` is a stored user or role. The name in a certificate or a JWT need not be one.
    pub fn knows(&self, name: &str) -> bool {
        self.users.contains_key(name) || self.is_role(name)
    }

    /// All roles, by name.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.roles.iter()
    }

    /// Each direct membership as its role and its member, by member.
    pub fn memberships(&self) -> impl Iterator<Item = (&String, &String)> {
        self.memberships.iter().flat_map(|(member, roles)| roles.iter().map(move |role| (role, member)))
    }

    /// Whether `name` is a member of any role.
    pub fn is_member(&self, name: &str) -> bool {
        self.memberships.contains_key(name)
    }

    /// All roles to which `member` belongs, directly or indirectly. Each of `groups` that names a role counts as a
    /// further direct membership.
    pub fn roles_of(&self, member: &str, groups: &[String]) -> BTreeSet<String> {
        let direct = |name: &str| self.memberships.get(name).into_iter().flatten();
        let mut ahead: Vec<&String> = direct(member).collect();
        ahead.extend(groups.iter().filter(|group| self.is_role(group)));

        let mut found = BTreeSet::new();
        while let Some(role) = ahead.pop() {
            if !found.contains(role) {
                found.insert(role.clone());
                ahead.extend(direct(role));
            }
        }
        found
    }

    pub fn create_role(&mut self, name: &str, changes: &mut AccessChanges) -> Result<(), AccessRefusal> {
        if self.users.contains_key(name) {
            return Err(AccessRefusal::UserExists { name: name.to_owned() });
        }
        if self.is_role(name) {
            return Err(AccessRefusal::RoleExists { name: name.to_owned() });
        }
        check_limit(self.roles.len() + 1, "roles", ROLES_MAX)?;

        self.roles.insert(name.to_owned());
        changes.role(name, true);
        Ok(())
    }

    pub fn delete_role(&mut self, name: &str, changes: &mut AccessChanges) -> Result<(), AccessRefusal> {
        self.check_role(name)?;
        self.roles.remove(name);
        changes.role(name, false);
        self.remove_rights(name, changes)
    }

    pub fn alter_members(&mut self, alter: &AlterMembers, changes: &mut AccessChanges) -> Result<(), AccessRefusal> {
        let AlterMembers { role, remove, add } = alter;
        self.check_role(role)?;

        let above = self.roles_of(role, &[]);
        for (member, must_exist) in add {
            if *must_exist && !self.knows(member) {
                return Err(AccessRefusal::UnknownUser { name: member.clone() });
            }
            if member == role || above.contains(member) {
                return Err(AccessRefusal::CircularRole { role: role.clone(), member: member.clone() });
            }
        }
        let count = self.memberships.values().map(BTreeSet::len).sum::<usize>();
        check_limit(count + add.len(), "memberships", MEMBERSHIPS_MAX)?;

        remove.iter().for_each(|member| self.remove_membership(role, member, changes));
        for (member, _) in add {
            self.memberships.entry(member.clone()).or_default().insert(role.clone());
            changes.membership(role, member, true);
        }
        Ok(())
    }

    pub fn check_role(&self, name: &str) -> Result<(), AccessRefusal> {
        if self.is_role(name) { Ok(()) } else { Err(AccessRefusal::UnknownRole { name: name.to_owned() }) }
    }

    /// Removes those in which `name` is the role or the member.
    pub(crate) fn remove_memberships(&mut self, name: &str, changes: &mut AccessChanges) {
        let own = self.memberships().filter(|(role, member)| *role == name || *member == name);
        for (role, member) in Vec::from_iter(own.map(|(role, member)| (role.clone(), member.clone()))) {
            self.remove_membership(&role, &member, changes);
        }
    }

    fn remove_membership(&mut self, role: &str, member: &str, changes: &mut AccessChanges) {
        let Some(roles) = self.memberships.get_mut(member) else { return };
        roles.remove(role);
        if roles.is_empty() {
            self.memberships.remove(member);
        }
        changes.membership(role, member, false);
    }
}
