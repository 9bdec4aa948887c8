//! `AccessState`, which has all users, roles, API tokens and access rules, and applies the commands that change users,
//! tokens and rules.
//!
//! Sign-in and authorization read it for each request. The checks are made here, in apply, so that concurrent requests
//! cannot together break a rule, for example by deleting the last two administrators. A refused command changes
//! nothing.
//!
//! *Apply* is the state machine that executes the committed commands of the log on every member. A *checkpoint* is the
//! snapshot of the replicated state on disk, from which a restart continues. An *access rule* is a Kafka ACL, and a
//! *verifier* is what SCRAM stores instead of a password.

use std::collections::{BTreeMap, BTreeSet};

use daybook_command::{
    AccessRefusal, Acl, AlterAcls, ApiToken, DeleteUser, Limit, Permission, PutApiToken, PutUser, ScramMechanism,
    ScramVerifier, SecretBytes, SetDecoyKey,
};
use daybook_types::codec::Codec;
use daybook_types::{RulesVersion, TimestampMs};

use crate::access::{AccessChanges, AclIndex};

// All members must refuse the same commands, so these limits can change only with a new version of the rules of apply.
const USERS_MAX: usize = 100_000;
const TOKENS_MAX: usize = 100_000;
/// Users create their own tokens, so one user must not be able to reach the limit for all.
const TOKENS_PER_USER_MAX: usize = 100;
const ACLS_MAX: usize = 100_000;

/// A stored user, with the verifiers of its password. A user without verifiers can sign in only with a token or a
/// certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct User {
    /// Rules do not apply to an administrator.
    pub administrator: bool,
    pub verifiers: BTreeMap<ScramMechanism, ScramVerifier>,
}

/// All users, tokens and rules. Methods that change it add what the next checkpoint must store to `changes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessState {
    pub(crate) users: BTreeMap<String, User>,
    /// The users whose verifiers were set by separate commands, and so can be those of different passwords.
    pub(crate) with_separate_verifiers: BTreeSet<String>,
    pub(crate) roles: BTreeSet<String>,
    /// The direct roles of each member. No set is empty.
    pub(crate) memberships: BTreeMap<String, BTreeSet<String>>,
    /// By user or role. No map is empty.
    pub(crate) limits: BTreeMap<String, BTreeMap<Limit, u64>>,
    pub(crate) tokens: BTreeMap<String, ApiToken>,
    pub(crate) acls: AclIndex,
    pub(crate) decoy_key: Option<SecretBytes>,
}

impl AccessState {
    pub fn has_users(&self) -> bool {
        !self.users.is_empty()
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// All users, by name.
    pub fn users(&self) -> impl Iterator<Item = (&String, &User)> {
        self.users.iter()
    }

    pub fn token(&self, id: &str) -> Option<&ApiToken> {
        self.tokens.get(id)
    }

    /// All tokens, by id. Some may have expired.
    pub fn tokens(&self) -> impl Iterator<Item = (&String, &ApiToken)> {
        self.tokens.iter()
    }

    /// All rules, by principal.
    pub fn acls(&self) -> impl Iterator<Item = &Acl> {
        self.acls.iter()
    }

    pub fn acl_index(&self) -> &AclIndex {
        &self.acls
    }

    /// The secret from which the server derives a false salt for an unknown user, so that a sign-in does not reveal
    /// which users exist. See [`SetDecoyKey`].
    pub fn decoy_key(&self) -> Option<&SecretBytes> {
        self.decoy_key.as_ref()
    }

    pub fn put_user(
        &mut self,
        put: &PutUser,
        rules: RulesVersion,
        changes: &mut AccessChanges,
    ) -> Result<(), AccessRefusal> {
        let name = put.name.clone();
        let mut user = match (self.users.get(&name), put.must_exist) {
            (Some(_), Some(false)) => return Err(AccessRefusal::UserExists { name }),
            (None, _) if self.is_role(&name) => return Err(AccessRefusal::RoleExists { name }),
            (None, Some(true)) => return Err(AccessRefusal::UnknownUser { name }),
            (Some(user), _) => user.clone(),
            (None, _) => check_limit(self.users.len() + 1, "users", USERS_MAX).map(|()| User::default())?,
        };
        user.administrator = put.administrator.unwrap_or(user.administrator);
        let is_changed = |mechanism: &ScramMechanism| put.verifiers.iter().any(|(named, _)| named == mechanism);
        let follows_passwords = rules >= RulesVersion::SAFE_DEFAULTS && !put.verifiers.is_empty();
        if follows_passwords && self.has_one_password(&name, &user) {
            // The other verifiers would keep the old password valid.
            user.verifiers.retain(|mechanism, _| is_changed(mechanism));
        }
        for (mechanism, verifier) in &put.verifiers {
            if let Some(verifier) = verifier {
                user.verifiers.insert(*mechanism, verifier.clone());
            } else if user.verifiers.remove(mechanism).is_none() {
                return Err(AccessRefusal::UnknownVerifier { name, mechanism: *mechanism });
            }
        }
        let loses_password = user.verifiers.is_empty() && !put.verifiers.is_empty();
        if !user.administrator || loses_password {
            self.check_not_last_administrator(&name)?;
        }
        if follows_passwords {
            let are_separate = user.verifiers.len() > 1 && !user.verifiers.keys().all(is_changed);
            self.set_separate_verifiers(&name, are_separate, changes);
        }
        changes.user(&name, Some(&user));
        self.users.insert(name, user);
        Ok(())
    }

    /// Whether Daybook has derived all verifiers of `user` from one password. The log does not have that password, so
    /// they are recognized by their form. Kafka's admin clients choose longer salts by default.
    fn has_one_password(&self, name: &str, user: &User) -> bool {
        user.verifiers.values().all(ScramVerifier::has_derived_form)
            && user.verifiers.len() > 1
            && !self.with_separate_verifiers.contains(name)
    }

    fn set_separate_verifiers(&mut self, name: &str, are_separate: bool, changes: &mut AccessChanges) {
        let users = &mut self.with_separate_verifiers;
        let is_changed = if are_separate { users.insert(name.to_owned()) } else { users.remove(name) };
        if is_changed {
            changes.separate_verifiers(name, are_separate);
        }
    }

    pub fn delete_user(&mut self, delete: &DeleteUser, changes: &mut AccessChanges) -> Result<(), AccessRefusal> {
        let name = &delete.name;
        self.check_deletable(name)?;
        self.users.remove(name);
        changes.user(name, None);
        self.set_separate_verifiers(name, false, changes);
        self.remove_tokens(|token| token.user == *name, changes);
        self.remove_rights(name, changes)
    }

    /// Fails unless `name` is a user, and is not the last administrator.
    pub fn check_deletable(&self, name: &str) -> Result<(), AccessRefusal> {
        self.user(name).ok_or_else(|| AccessRefusal::UnknownUser { name: name.to_owned() })?;
        self.check_not_last_administrator(name)
    }

    /// Removes the memberships and limits of a deleted user or role, and the rules that allow it something.
    pub(crate) fn remove_rights(&mut self, name: &str, changes: &mut AccessChanges) -> Result<(), AccessRefusal> {
        self.remove_memberships(name, changes);
        self.remove_limits(name, changes);

        let principal = Acl::principal_of(name);
        let granted = self.acls().filter(|acl| acl.principal == principal && acl.permission == Permission::Allow);
        let revoke = AlterAcls { remove: granted.cloned().collect(), create: Vec::new() };
        self.alter_acls(&revoke, changes)
    }

    pub fn put_token(
        &mut self,
        put: &PutApiToken,
        time: TimestampMs,
        changes: &mut AccessChanges,
    ) -> Result<(), AccessRefusal> {
        if let Some(token) = &put.token {
            if !self.users.contains_key(&token.user) {
                return Err(AccessRefusal::UnknownUser { name: token.user.clone() });
            }
            let valid = self.tokens.values().filter(|other| other.expires > time);
            check_limit(valid.clone().count() + 1, "tokens", TOKENS_MAX)?;
            let own = valid.filter(|other| other.user == token.user);
            check_limit(own.count() + 1, "tokens per user", TOKENS_PER_USER_MAX)?;
            self.remove_tokens(|other| other.expires <= time, changes);
            self.tokens.insert(put.id.clone(), token.clone());
        } else if self.tokens.remove(&put.id).is_none() {
            return Err(AccessRefusal::UnknownToken { id: put.id.clone() });
        }
        changes.token(&put.id, put.token.as_ref());
        Ok(())
    }

    pub fn alter_acls(&mut self, alter: &AlterAcls, changes: &mut AccessChanges) -> Result<(), AccessRefusal> {
        let added = alter.create.iter().filter(|acl| !self.acls.contains(acl)).count();
        check_limit(self.acls.count() + added, "rules", ACLS_MAX)?;
        for removed in alter.remove.iter().filter_map(|acl| self.acls.remove(acl)) {
            changes.acl(&removed, false);
        }
        for acl in &alter.create {
            self.acls.insert(acl);
            changes.acl(acl, true);
        }
        Ok(())
    }

    pub fn set_decoy_key(&mut self, set: &SetDecoyKey, changes: &mut AccessChanges) {
        changes.decoy_key(self.decoy_key.get_or_insert_with(|| set.0.clone()));
    }

    fn remove_tokens(&mut self, is_removed: impl Fn(&ApiToken) -> bool, changes: &mut AccessChanges) {
        self.tokens.extract_if(.., |_, token| is_removed(token)).for_each(|(id, _)| changes.token(&id, None));
    }

    fn check_not_last_administrator(&self, name: &str) -> Result<(), AccessRefusal> {
        let is_last = self.user(name).is_some_and(|user| user.administrator)
            && !self.users().any(|(other, user)| user.administrator && other != name);
        if is_last { Err(AccessRefusal::LastAdministrator { name: name.to_owned() }) } else { Ok(()) }
    }
}

pub(crate) fn check_limit(count: usize, what: &'static str, max: usize) -> Result<(), AccessRefusal> {
    if count > max { Err(AccessRefusal::TooMany { what, max }) } else { Ok(()) }
}
