//! GRANT and REVOKE (decision 169). A privilege on an object is stored on its definition. The forms for names write the
//! same rules as Kafka's ACL requests, and change only rules that allow.

mod defaults;
pub(super) mod objects;

use std::collections::BTreeSet;

use daybook_auth::{AccessRefusal, Acl, ChangeError, Operation, Permission, PutUser, Resource};
use daybook_query::SqlError;
use daybook_text::sqlstate;

pub(crate) use self::defaults::default_grants;
use crate::Answer;
use crate::define_error::propose;
use crate::privileges::permission_denied;
use crate::session::Session;
use crate::statement::{AclStatement, Grant, GrantTarget, Rules};

const RULES_MAX: usize = 100_000;
/// The changes that wait for one commit.
const GRANTS_MAX: usize = 1000;

/// A change of rules, users or roles. Each is an entry of its own in the log, so none can be part of a transaction block.
#[derive(Debug)]
pub(crate) enum AccessChange {
    Rules(RuleChange),
    Acls {
        remove: Vec<Acl>,
        create: Vec<Acl>,
    },
    Members {
        role: String,
        remove: Vec<String>,
        add: Vec<String>,
    },
    User(PutUser),
    /// Of a user or a role.
    Delete(String),
}

#[derive(Debug)]
pub(crate) struct RuleChange {
    revokes: bool,
    rules: Rules,
    /// `*` is PUBLIC.
    users: Vec<String>,
}

impl Session {
    pub(super) async fn grant(&mut self, grant: &Grant) -> Result<Answer, SqlError> {
        let revokes = grant.revokes;
        let users = Vec::from_iter(grant.users.iter().map(|user| self.role_named(user)));
        let mut tag = if revokes { "REVOKE" } else { "GRANT" };
        // Also with stale reads: REVOKE must find the rules that another member has just created.
        self.shared.shard.catch_up().await.map_err(|error| propose(&error))?;

        let notice = match &grant.target {
            GrantTarget::Nothing => None,
            GrantTarget::Objects(objects) => self.grant_objects(objects, &users, revokes).await?,
            GrantTarget::Defaults { creators, schemas, class, privileges } => {
                tag = "ALTER DEFAULT PRIVILEGES";
                let creators = Vec::from_iter(creators.iter().map(|creator| self.role_named(creator)));
                self.grant_defaults((&creators[..], &schemas[..]), (*class, &privileges[..]), &users, revokes).await?;
                self.notice_of_grantees(&users).filter(|_| !revokes)
            }
            GrantTarget::Rules(rules) => {
                self.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
                let change = RuleChange { revokes, rules: self.resolved_rules(rules, revokes)?, users };
                self.change_access(tag, vec![AccessChange::Rules(change)]).await?
            }
            GrantTarget::Roles(roles) => {
                tag = if revokes { "REVOKE ROLE" } else { "GRANT ROLE" };
                self.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
                roles.iter().try_for_each(|role| self.check_role(role))?;

                let (remove, add) = if revokes { (users, vec![]) } else { (vec![], users) };
                let change = |role: &String| AccessChange::Members {
                    role: role.clone(),
                    remove: remove.clone(),
                    add: add.clone(),
                };
                self.change_access(tag, roles.iter().map(change).collect()).await?
            }
        };
        Ok(Answer::Done { tag: tag.to_owned(), notice })
    }

    pub(super) async fn change_acl(&mut self, AclStatement { drops, rule }: &AclStatement) -> Result<Answer, SqlError> {
        self.shared.shard.catch_up().await.map_err(|error| propose(&error))?;
        let resolved = rule.validate().and_then(|()| self.shared.access.resolve_rule(rule.clone()));

        let (tag, change) = if *drops {
            // A rule can have been stored with the name as it is written.
            let mut remove = Vec::from_iter(resolved.into_iter().chain([rule.clone()]));
            remove.dedup();
            remove.retain(|each| self.shared.access.state().acl_index().contains(each));
            if remove.is_empty() {
                return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("this rule does not exist: {rule}"))
                    .with_hint("daybook.acls lists the rules"));
            }
            ("DROP ACL", AccessChange::Acls { remove, create: vec![] })
        } else {
            let create = vec![resolved.map_err(|refused| change_error(&refused.into()))?];
            ("CREATE ACL", AccessChange::Acls { remove: vec![], create })
        };
        let notice = self.change_access(tag, vec![change]).await?;
        Ok(Answer::Done { tag: tag.to_owned(), notice })
    }

    /// Makes the changes, or keeps them for the commit of an implicit transaction. Returns a notice.
    pub(super) async fn change_access(
        &mut self,
        tag: &str,
        changes: Vec<AccessChange>,
    ) -> Result<Option<String>, SqlError> {
        self.refuse_access_change_in_block(tag)?;
        for change in &changes {
            if let AccessChange::Rules(RuleChange { rules, users, .. }) = change
                && (rules.names.len() * users.len()).saturating_mul(rules.operations.len()) > RULES_MAX
            {
                return Err(too_many(tag));
            }
        }

        if !self.transaction.is_implicit {
            let mut notice = None;
            for change in changes {
                notice = self.run_change(change).await.map_err(|error| change_error(&error))?.or(notice);
            }
            return Ok(notice);
        }

        // A later statement of the request can still fail.
        if self.transaction.grants.len() + changes.len() > GRANTS_MAX {
            let message = format!("a transaction can have at most {GRANTS_MAX} changes of rules and roles");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
        }
        self.transaction.grants.extend(changes);
        Ok(None)
    }

    pub(super) fn refuse_access_change_in_block(&self, tag: &str) -> Result<(), SqlError> {
        if !self.is_in_block() {
            return Ok(());
        }
        Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, format!("{tag} cannot run inside a transaction block"))
            .with_detail("it changes users, roles or access rules; only the privileges on objects can be rolled back")
            .with_hint("COMMIT first, or use autocommit"))
    }

    /// Makes the changes that have waited for the commit of their transaction.
    pub(super) async fn run_grants(&mut self, changes: Vec<AccessChange>) -> Result<(), SqlError> {
        for change in changes {
            if let Some(notice) = self.run_change(change).await.map_err(|error| change_error(&error))? {
                self.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice));
            }
            self.is_partly_committed = true;
        }
        Ok(())
    }

    /// Returns a notice.
    async fn run_change(&mut self, change: AccessChange) -> Result<Option<String>, ChangeError> {
        let identity = self.privileges.identity.clone();
        match change {
            AccessChange::Rules(change) if change.revokes => {
                let (remove, create, remaining) = self.revoked_rules(&change);
                let unchanged = remove
                    .is_empty()
                    .then(|| "no privileges could be revoked; daybook.acls lists the rules".to_owned());
                identity.alter_acls(remove, create).await.map(|()| remaining.or(unchanged))
            }
            AccessChange::Rules(change) => {
                let rules = change.granted_rules();
                self.warn_about_policies(&rules);
                identity.create_acls(rules).await?;
                Ok(self.notice_of_grantees(&change.users))
            }
            AccessChange::Acls { remove, create } => identity.alter_acls(remove, create).await.map(|()| None),
            AccessChange::Members { role, remove, add } => {
                let state = identity.access().state();
                let other = remove.iter().find(|name| !state.memberships().any(|each| each == (&role, *name)));
                let notice = match other {
                    Some(name) => Some(format!("\"{name}\" is not a member of role \"{role}\"")),
                    None => self.notice_of_grantees(&add).filter(|_| !add.is_empty()),
                };
                identity.alter_members(&role, remove, add).await.map(|()| notice)
            }
            AccessChange::User(put) => identity.put_user(put).await.map(|()| None),
            AccessChange::Delete(name) if identity.access().state().is_role(&name) => {
                identity.delete_role(&name).await.map(|()| None)
            }
            AccessChange::Delete(name) => identity.delete_user(&name).await.map(|()| None),
        }
    }

    /// The same with stored names. REVOKE also finds a rule that was stored with the name as it is written.
    fn resolved_rules(&self, rules: &Rules, revokes: bool) -> Result<Rules, SqlError> {
        let mut names = Vec::new();
        for name in &rules.names {
            let resource = Resource { resource_type: rules.resource_type, name };
            match self.shared.access.resolve_rule(Acl { pattern: rules.pattern, ..resource.allow("*", Operation::All) })
            {
                Ok(resolved) => names.push(resolved.name),
                Err(refused) if !revokes => return Err(change_error(&refused.into())),
                Err(_) => {}
            }
            names.extend(revokes.then(|| name.clone()));
        }
        Ok(Rules { names, ..rules.clone() })
    }

    fn notice_of_grantees(&self, users: &[String]) -> Option<String> {
        let access = &self.shared.access;
        if access.is_open() {
            return Some("there are no users, so every client may still do everything".to_owned());
        }
        let is_unknown = |user: &&String| !matches!(user.as_str(), "*" | "ANONYMOUS") && !access.state().knows(user);
        users.iter().find(is_unknown).map(|user| {
            format!(
                "user \"{user}\" does not exist; this applies to a later user, role, certificate or JWT with that name"
            )
        })
    }

    /// The rules to remove and to create, and a notice. Revoking a part of ALL leaves rules for the other operations.
    fn revoked_rules(&self, RuleChange { rules, users, .. }: &RuleChange) -> (Vec<Acl>, Vec<Acl>, Option<String>) {
        let principals: BTreeSet<String> = users.iter().map(|user| Acl::principal_of(user)).collect();
        let names: BTreeSet<&String> = rules.names.iter().filter(|_| !rules.operations.is_empty()).collect();
        let is_revoked = |operation| rules.operations.iter().any(|named| [Operation::All, operation].contains(named));
        let mut remove = Vec::new();
        let mut create = Vec::new();
        let mut remaining = None;
        for acl in self.shared.access.state().acls() {
            let is_own = principals.contains(&acl.principal);
            let is_relevant = acl.permission == Permission::Allow
                && acl.resource_type == rules.resource_type
                && (acl.operation == Operation::All || is_revoked(acl.operation));
            if is_relevant && is_own && acl.pattern == rules.pattern && names.contains(&acl.name) {
                remove.push(acl.clone());
                let all = Resource { resource_type: acl.resource_type, name: "" }.operations().iter();
                let kept = all.filter(|operation| acl.operation == Operation::All && !is_revoked(**operation));
                create.extend(kept.map(|operation| Acl { operation: *operation, ..acl.clone() }));
            } else if is_relevant && (is_own || acl.principal == "User:*") && names.iter().any(|name| acl.covers(name))
            {
                remaining = Some(format!("another rule still applies: {acl}"));
            }
        }
        (remove, create, remaining)
    }
}

impl RuleChange {
    fn granted_rules(&self) -> Vec<Acl> {
        let Rules { operations, resource_type, pattern, names } = &self.rules;
        let mut acls = Vec::new();
        for resource in names.iter().map(|name| Resource { resource_type: *resource_type, name }) {
            for user in &self.users {
                acls.extend(operations.iter().map(|each| Acl { pattern: *pattern, ..resource.allow(user, *each) }));
            }
        }
        acls
    }
}

fn too_many(tag: &str) -> SqlError {
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, format!("{tag} names more than {RULES_MAX} privileges"))
        .with_hint("use a role, or PREFIX")
}

pub(super) fn change_error(error: &ChangeError) -> SqlError {
    let code = match error {
        ChangeError::Denied(denied) => return permission_denied(denied),
        ChangeError::Propose(error) => return propose(error),
        ChangeError::FirstUser => sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        ChangeError::Refused(refused) => match refused {
            AccessRefusal::TooMany { .. } => sqlstate::PROGRAM_LIMIT_EXCEEDED,
            AccessRefusal::UnknownUser { .. } | AccessRefusal::UnknownRole { .. } => sqlstate::UNDEFINED_OBJECT,
            AccessRefusal::UserExists { .. } | AccessRefusal::RoleExists { .. } => sqlstate::DUPLICATE_OBJECT,
            AccessRefusal::Owns { .. } => sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
            AccessRefusal::NeedsUpgrade | AccessRefusal::LastAdministrator { .. } => {
                sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE
            }
            _ => sqlstate::INVALID_GRANT_OPERATION,
        },
    };
    SqlError::new(code, error.to_string())
}
