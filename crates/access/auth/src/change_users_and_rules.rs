//! Creates, changes and deletes users, roles and access rules on behalf of a client.
//!
//! Kafka's admin requests, SQL statements and HTTP routes can all make these changes. They all call this file, which
//! checks the client's rights, proposes the command to the log, and writes the audit record. So the protocols cannot
//! differ in any of these steps.
//!
//! The methods extend `Identity` (`identity.rs`), which is the client that asks for the change. Its `authorize…`
//! methods fail, and audit the denial, if it lacks a right. `access()` leads to the stored users and *rules* (Kafka's
//! ACLs). There, `state` is what this member has applied, `confirmed_state` first catches up with the leader, and
//! `has_identities` is false until there is a user or another way to sign in. A *verifier* is the salted SCRAM hash
//! that is stored instead of a password.

use std::collections::BTreeSet;

use bytes::Bytes;
use daybook_command::{
    AccessRefusal, Acl, AlterAcls, AlterMembers, CreateRole, DeleteRole, DeleteUser, Operation, Proposable,
    ProposeError, PutUser, ScramVerifier, SecretBytes, SetDecoyKey,
};
use thiserror::Error;

use crate::access::{USER_NAME_BYTES_MAX, is_reserved_word, is_user_name, random};
use crate::audit::{AuditEvent, AuditResult};
use crate::token_users::is_qualified;
use crate::{Denied, Identity, Resource, SCRAM_ITERATIONS};

const SALT_BYTES_MAX: usize = 256;
/// Bounds the size of a log entry.
const ACL_CHANGE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// All other writers wait while a change is applied.
const ACL_CHANGES_MAX: usize = 10_000;

/// Why users, tokens or rules were not changed. After `Propose(Unknown)` they may have been.
#[derive(Clone, Debug, Error)]
pub enum ChangeError {
    #[error(transparent)]
    Denied(#[from] Denied),
    #[error(transparent)]
    Refused(#[from] AccessRefusal),
    #[error(
        "the first user must be an administrator and must be created over loopback; run `daybook user create NAME --admin` on \
         the server's machine, or set security.admin_password"
    )]
    FirstUser,
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl Identity {
    /// Creates or changes a user. Requires ALTER on the cluster, except that a client that signed in with a password
    /// may replace it. Only administrators may create or change administrators.
    pub async fn put_user(&self, put: PutUser) -> Result<(), ChangeError> {
        let only_sets_password = put.must_exist == Some(true)
            && put.administrator.is_none()
            && put.verifiers.iter().all(|(_, verifier)| verifier.is_some());
        if !(only_sets_password && self.knows_password_of(&put.name)) {
            self.authorize_user_change(&put.name).await?;
        }
        if put.administrator == Some(true) {
            self.authorize_administrator("creating an administrator")?;
        }
        validate(&put)?;
        // An earlier release has accepted such names, and these users must still be able to change their passwords.
        if self.access().state().user(&put.name).is_none() {
            check_not_reserved(&put.name)?;
        }
        if !self.access().has_identities() && (put.administrator != Some(true) || !self.origin().address.is_loopback())
        {
            return Err(ChangeError::FirstUser);
        }
        if !self.access().has_identities() && put.verifiers.is_empty() && self.is_anonymous() {
            let reason =
                "the first administrator needs a password, because no client could sign in otherwise".to_owned();
            return Err(AccessRefusal::Invalid { reason }.into());
        }
        // An unknown user gets a made-up salt at sign-in, so that it looks like a real one. All members must derive the
        // same salt, so the log gets a key for that before the first user.
        if self.access().state().decoy_key().is_none() {
            self.access().0.shard.propose(SetDecoyKey(SecretBytes(Bytes::copy_from_slice(&random::<32>())))).await?;
        }
        let action = if self.access().state().user(&put.name).is_some() { "alter_user" } else { "create_user" };
        let events = vec![self.change_event(action, Resource::user(&put.name)).with_detail(&describe(&put))];
        self.propose(put, events).await
    }

    /// Deletes a user with its tokens, memberships and grants, and the rules that allow it something. Fails while the
    /// user owns a definition.
    pub async fn delete_user(&self, name: &str) -> Result<(), ChangeError> {
        self.authorize_user_change(name).await?;
        self.propose(DeleteUser { name: name.to_owned() }, vec![self.change_event("delete_user", Resource::user(name))])
            .await
    }

    /// Creates a role without members. Requires ALTER on the cluster, and fails if the name is invalid or reserved.
    pub async fn create_role(&self, name: &str) -> Result<(), ChangeError> {
        self.authorize_role_change().await?;
        check_not_qualified(name)?;
        check_not_reserved(name)?;
        if !is_user_name(name) || self.access().0.options.administrators.iter().any(|each| each == name) {
            let reason = format!(
                "a role name must have 1 to {USER_NAME_BYTES_MAX} bytes without control characters, and cannot be * \
                 or a name in security.administrators"
            );
            return Err(AccessRefusal::Invalid { reason }.into());
        }

        let events = vec![self.change_event("create_role", Resource::user(name))];
        self.propose(CreateRole { name: name.to_owned() }, events).await
    }

    /// Deletes a role with its memberships and grants, as [`Self::delete_user`] does for a user.
    pub async fn delete_role(&self, name: &str) -> Result<(), ChangeError> {
        self.authorize_role_change().await?;
        let events = vec![self.change_event("delete_role", Resource::user(name))];
        self.propose(DeleteRole { name: name.to_owned() }, events).await
    }

    /// Removes and adds members of a role in one step. A member need not be a stored user or role, but if it is one now,
    /// it must still be one when the change is applied. Requires ALTER on the cluster.
    pub async fn alter_members(&self, role: &str, remove: Vec<String>, add: Vec<String>) -> Result<(), ChangeError> {
        // Apply checks that each new member which is a stored user or role in this state still exists. Otherwise the
        // membership of a deleted user could pass to a later one with the same name.
        let before = self.access().state();
        self.authorize_role_change().await?;
        if remove.len() + add.len() > ACL_CHANGES_MAX {
            let reason = format!("a request can change at most {ACL_CHANGES_MAX} members; split the request");
            return Err(AccessRefusal::Invalid { reason }.into());
        }
        if let Some(invalid) = remove.iter().chain(&add).find(|member| !is_user_name(member)) {
            return Err(AccessRefusal::Invalid { reason: format!("{invalid:?} is not a user name") }.into());
        }

        let changes =
            remove.iter().map(|each| ("remove_member", each)).chain(add.iter().map(|each| ("add_member", each)));
        let events = changes
            .map(|(action, member)| self.change_event(action, Resource::user(role)).with_detail(member))
            .collect();
        let add = add.iter().map(|member| (member.clone(), before.knows(member))).collect();
        self.propose(AlterMembers { role: role.to_owned(), remove, add }, events).await
    }

    async fn authorize_role_change(&self) -> Result<(), ChangeError> {
        self.access().confirmed_state().await?;
        self.authorize(Operation::Alter, Resource::CLUSTER)?;
        Ok(())
    }

    /// Creates all of the rules or none. Requires ALTER on the cluster.
    pub async fn create_acls(&self, acls: Vec<Acl>) -> Result<(), ChangeError> {
        self.alter_acls(Vec::new(), acls).await
    }

    /// Deletes those of the rules that exist. Requires ALTER on the cluster.
    pub async fn delete_acls(&self, acls: Vec<Acl>) -> Result<(), ChangeError> {
        self.alter_acls(acls, Vec::new()).await
    }

    /// Deletes and creates rules in one step. Requires ALTER on the cluster.
    pub async fn alter_acls(&self, remove: Vec<Acl>, create: Vec<Acl>) -> Result<(), ChangeError> {
        self.authorize(Operation::Alter, Resource::CLUSTER)?;
        let count = remove.len() + create.len();
        if count > ACL_CHANGES_MAX {
            let reason =
                format!("this request changes {count} rules, the maximum is {ACL_CHANGES_MAX}; split the request");
            return Err(AccessRefusal::Invalid { reason }.into());
        }

        // A `REVOKE` of one operation replaces a stored rule by rules with the same names for the other operations.
        let replaced = BTreeSet::from_iter(remove.iter().filter(|acl| acl.operation == Operation::All));
        for acl in &create {
            if !replaced.contains(&Acl { operation: Operation::All, ..acl.clone() }) {
                self.access().check_new_rule(acl)?;
            }
        }

        let changes = remove.iter().map(|acl| ("delete_acl", acl)).chain(create.iter().map(|acl| ("create_acl", acl)));
        let mut events = Vec::new();
        let mut bytes = 0;
        for (action, acl) in changes {
            acl.validate()?;
            bytes += acl.name.len() + acl.principal.len() + acl.host.len() + 16;
            if bytes > ACL_CHANGE_BYTES_MAX {
                let reason =
                    format!("the rules in this request exceed {ACL_CHANGE_BYTES_MAX} bytes; split the request");
                return Err(AccessRefusal::Invalid { reason }.into());
            }
            let resource = Resource { resource_type: acl.resource_type, name: &acl.name };
            events.push(self.change_event(action, resource).with_detail(acl));
        }
        if events.is_empty() { Ok(()) } else { self.propose(AlterAcls { remove, create }, events).await }
    }

    /// Fails unless this client may change the user `name`. It first catches up with the leader, because a follower
    /// could otherwise miss that `name` has become an administrator, whom only administrators may change.
    pub(crate) async fn authorize_user_change(&self, name: &str) -> Result<(), ChangeError> {
        let state = self.access().confirmed_state().await?;
        self.authorize(Operation::Alter, Resource::CLUSTER)?;
        if self.access().names_administrator(&state, name) {
            self.authorize_administrator("changing an administrator")?;
        }
        Ok(())
    }

    pub(crate) fn change_event(&self, action: &str, resource: Resource<'_>) -> AuditEvent {
        self.event(action, resource, AuditResult::Ok)
    }

    pub(crate) async fn propose<C>(&self, command: C, events: Vec<AuditEvent>) -> Result<(), ChangeError>
    where
        C: Proposable<Answer = Result<(), AccessRefusal>>,
    {
        let access = self.access().clone();
        // In its own task, so that a client cannot avoid the record by disconnecting.
        let recorded = tokio::spawn(async move {
            let applied = access.0.shard.propose(command).await;
            let result = applied.map_err(ChangeError::from).and_then(|applied| Ok(applied.answer?));
            for event in events {
                access.audit(|| match &result {
                    Ok(()) => event,
                    Err(error) => event.failed(error),
                });
            }
            result
        });
        recorded.await.map_err(|_| ProposeError::Unknown)??;
        Ok(self.access().flush_audit().await?)
    }
}

fn check_not_qualified(name: &str) -> Result<(), AccessRefusal> {
    if is_qualified(name) {
        let reason = "names of the form ISSUER::SUBJECT belong to the holders of tokens; choose a name without ::";
        return Err(AccessRefusal::Invalid { reason: reason.to_owned() });
    }
    Ok(())
}

fn check_not_reserved(name: &str) -> Result<(), AccessRefusal> {
    if is_reserved_word(name) {
        let reason = format!("{name:?} has a special meaning in GRANT and SET ROLE; choose another name");
        return Err(AccessRefusal::Invalid { reason });
    }
    Ok(())
}

fn validate(put: &PutUser) -> Result<(), AccessRefusal> {
    check_not_qualified(&put.name)?;
    let is_usable = |verifier: &ScramVerifier| {
        SCRAM_ITERATIONS.contains(&verifier.iterations) && (1..=SALT_BYTES_MAX).contains(&verifier.salt.len())
    };
    let reason = if !is_user_name(&put.name) {
        format!(
            "a user name must have 1 to {USER_NAME_BYTES_MAX} bytes without control characters, and cannot be * or ANONYMOUS"
        )
    } else if !put.verifiers.iter().filter_map(|(_, verifier)| verifier.as_ref()).all(is_usable) {
        let (min, max) = SCRAM_ITERATIONS.into_inner();
        format!("a SCRAM credential must have {min} to {max} iterations and a salt of 1 to {SALT_BYTES_MAX} bytes")
    } else {
        return Ok(());
    };
    Err(AccessRefusal::Invalid { reason })
}

fn describe(put: &PutUser) -> String {
    let role = put.administrator.map(|is| format!("administrator = {is}"));
    let verifiers = put
        .verifiers
        .iter()
        .map(|(mechanism, new)| format!("{mechanism} {}", if new.is_some() { "set" } else { "removed" }));
    role.into_iter().chain(verifiers).collect::<Vec<_>>().join(", ")
}
