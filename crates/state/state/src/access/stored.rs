//! Encodes users, roles, tokens and access rules as keys and values of the index store (`docs/formats/index.md`).
//!
//! Each item has its own key, whose first byte says what it is. Commands collect their changes in `AccessChanges`, so
//! the next checkpoint writes only those. The SQL process gets its copy of the whole state in the same encoding.
//!
//! A *checkpoint* saves the replicated state in the *index store*, an embedded key-value store, so that a restart need
//! not apply the whole log. `AccessState` (`state.rs`) has all these items in memory. `limits` are the resource limits
//! of a user or role, and the `decoy_key` is the secret from which unknown users get a false salt at sign-in.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use daybook_command::{Acl, ApiToken, Limit, SecretBytes};
use daybook_types::codec::{DecodeError, Reader, decode, encode};

use crate::access::{AccessState, User};

const VERSION: u8 = 1;

// The first byte of a key.
const USER: u8 = 1;
const TOKEN: u8 = 2;
const ACL: u8 = 3;
const DECOY_KEY: u8 = 4;
const ROLE: u8 = 5;
const MEMBERSHIP: u8 = 6;
const LIMITS: u8 = 9;
const SEPARATE_VERIFIERS: u8 = 10;

/// Encoded keys with their encoded values; `None` for a deleted key.
#[derive(Default)]
pub struct AccessChanges(pub BTreeMap<Bytes, Option<Bytes>>);

impl AccessState {
    /// The changes that lead from the empty state to this one.
    pub fn encode(&self) -> AccessChanges {
        let mut all = AccessChanges::default();
        self.users().for_each(|(name, user)| all.user(name, Some(user)));
        self.with_separate_verifiers.iter().for_each(|name| all.separate_verifiers(name, true));
        self.tokens().for_each(|(id, token)| all.token(id, Some(token)));
        self.acls().for_each(|acl| all.acl(acl, true));
        self.decoy_key.iter().for_each(|key| all.decoy_key(key));
        self.roles().for_each(|role| all.role(role, true));
        self.memberships().for_each(|(role, member)| all.membership(role, member, true));
        self.limits.iter().for_each(|(name, limits)| all.limits(name, Some(limits)));
        all
    }

    /// Inserts one key of a checkpoint.
    pub fn restore(&mut self, key: Bytes, value: Bytes) -> Result<(), DecodeError> {
        let key = &mut Reader::new(key);
        decode(value, VERSION, |value| {
            match key.u8()? {
                USER => drop(self.users.insert(key.text()?, value.get()?)),
                SEPARATE_VERIFIERS => _ = self.with_separate_verifiers.insert(key.text()?),
                TOKEN => drop(self.tokens.insert(key.text()?, value.get()?)),
                ACL => self.acls.insert(&key.get()?),
                DECOY_KEY => self.decoy_key = Some(value.get()?),
                ROLE => _ = self.roles.insert(key.text()?),
                LIMITS => drop(self.limits.insert(key.text()?, value.get()?)),
                MEMBERSHIP => {
                    let (role, member): (String, String) = key.get()?;
                    self.memberships.entry(member).or_default().insert(role);
                }
                _ => return Err(DecodeError::Malformed),
            }
            key.expect_end()
        })
    }
}

impl AccessChanges {
    pub(crate) fn user(&mut self, name: &str, user: Option<&User>) {
        self.0.insert(encode(USER, |out| out.text(name)), user.map(|user| encode(VERSION, |out| out.put(user))));
    }

    pub(crate) fn separate_verifiers(&mut self, name: &str, exists: bool) {
        self.0.insert(encode(SEPARATE_VERIFIERS, |out| out.text(name)), exists.then(|| encode(VERSION, |_| ())));
    }

    pub(crate) fn token(&mut self, id: &str, token: Option<&ApiToken>) {
        self.0.insert(encode(TOKEN, |out| out.text(id)), token.map(|token| encode(VERSION, |out| out.put(token))));
    }

    pub(crate) fn acl(&mut self, acl: &Acl, exists: bool) {
        self.0.insert(encode(ACL, |out| out.put(acl)), exists.then(|| encode(VERSION, |_| ())));
    }

    pub(crate) fn role(&mut self, name: &str, exists: bool) {
        self.0.insert(encode(ROLE, |out| out.text(name)), exists.then(|| encode(VERSION, |_| ())));
    }

    pub(crate) fn limits(&mut self, name: &str, limits: Option<&BTreeMap<Limit, u64>>) {
        let value = limits.map(|limits| encode(VERSION, |out| out.put(limits)));
        self.0.insert(encode(LIMITS, |out| out.text(name)), value);
    }

    pub(crate) fn membership(&mut self, role: &str, member: &str, exists: bool) {
        let key = encode(MEMBERSHIP, |out| [role, member].into_iter().for_each(|name| out.text(name)));
        self.0.insert(key, exists.then(|| encode(VERSION, |_| ())));
    }

    pub(crate) fn decoy_key(&mut self, key: &SecretBytes) {
        self.0.insert(encode(DECOY_KEY, |_| ()), Some(encode(VERSION, |out| out.put(key))));
    }
}

/// The values contain verifiers.
impl fmt::Debug for AccessChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
