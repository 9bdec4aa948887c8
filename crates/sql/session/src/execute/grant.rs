//! GRANT and REVOKE write the same rules as Kafka's ACL requests. They change only rules that allow.

use std::collections::BTreeSet;

use daybook_auth::{AccessRefusal, Acl, ChangeError, Operation, Permission, Resource};
use daybook_query::SqlError;
use daybook_text::sqlstate;

use crate::Answer;
use crate::define_error::propose;
use crate::execute::done;
use crate::internal_relations::is_internal;
use crate::privileges::permission_denied;
use crate::search_path::{schema_exists, unknown_schema};
use crate::session::Session;
use crate::statement::Grant;

const RULES_MAX: usize = 100_000;
/// The statements that wait for one commit.
const GRANTS_MAX: usize = 1000;

impl Session {
    pub(super) async fn grant(&mut self, grant: &Grant) -> Result<Answer, SqlError> {
        let tag = if grant.revokes { "REVOKE" } else { "GRANT" };
        if self.is_in_block() {
            let error =
                SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, format!("{tag} cannot run inside a transaction block"));
            return Err(error.with_hint("COMMIT first, or use autocommit"));
        }
        // Also with stale reads: REVOKE must find the rules that another member has just created.
        self.shared.shard.catch_up().await.map_err(|error| propose(&error))?;
        let definitions = self.definitions();
        if let Some(schema) = grant.schemas.iter().find(|schema| !schema_exists(&definitions, schema)) {
            return Err(unknown_schema(schema));
        }

        let relations = definitions
            .all()
            .filter(|each| each.kind.is_relation())
            .filter(|each| grant.schemas.iter().any(|schema| schema == definitions.split_name(&each.name).0))
            .filter(|each| !is_internal(each))
            .map(|each| &each.name);
        let names: BTreeSet<&String> =
            grant.names.as_ref().map_or_else(|| relations.collect(), |names| names.iter().collect());
        if (names.len() * grant.users.len()).saturating_mul(grant.operations.len()) > RULES_MAX {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!("{tag} names more than {RULES_MAX} rules"),
            )
            .with_hint("use PREFIX"));
        }
        if !self.transaction.is_implicit {
            return Ok(Answer::Done { tag: tag.to_owned(), notice: self.change_rules(grant, &names).await? });
        }

        // A later statement of the request can still fail.
        if self.transaction.grants.len() >= GRANTS_MAX {
            let message = format!("a transaction can have at most {GRANTS_MAX} GRANT and REVOKE statements");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
        }
        self.transaction.grants.push(Grant { names: Some(names.into_iter().cloned().collect()), ..grant.clone() });
        Ok(done(tag))
    }

    /// Runs the statements that have waited for the commit of their transaction.
    pub(super) async fn run_grants(&mut self, grants: Vec<Grant>) -> Result<(), SqlError> {
        for grant in grants {
            let names: BTreeSet<&String> = grant.names.iter().flatten().collect();
            if let Some(notice) = self.change_rules(&grant, &names).await? {
                self.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice));
            }
            self.is_partly_committed = true;
        }
        Ok(())
    }

    /// Returns a notice.
    async fn change_rules(&mut self, grant: &Grant, names: &BTreeSet<&String>) -> Result<Option<String>, SqlError> {
        let notice =
            if grant.revokes { self.remove_rules(grant, names).await } else { self.add_rules(grant, names).await };
        notice.map_err(|error| change_error(&error))
    }

    /// An application that sets a role expects to lose permissions, so the statement must not be ignored.
    pub(super) fn set_role(&self, role: &str) -> Result<Answer, SqlError> {
        if self.shared.access.is_open() || ["none", "default", self.user.as_str()].contains(&role) {
            return Ok(done("SET"));
        }
        Err(SqlError::unsupported("a session cannot change its user").with_hint(format!("connect as {role}")))
    }

    /// Returns a notice.
    async fn add_rules(&mut self, grant: &Grant, names: &BTreeSet<&String>) -> Result<Option<String>, ChangeError> {
        let mut acls = Vec::new();
        for resource in names.iter().map(|name| Resource { resource_type: grant.resource_type, name }) {
            for user in &grant.users {
                acls.extend(
                    grant
                        .operations
                        .iter()
                        .map(|operation| Acl { pattern: grant.pattern, ..resource.allow(user, *operation) }),
                );
            }
        }
        self.privileges.identity.create_acls(acls).await?;
        let access = &self.shared.access;
        if access.is_open() {
            return Ok(Some("there are no users, so every client may still do everything".to_owned()));
        }
        let unknown = grant
            .users
            .iter()
            .find(|user| !matches!(user.as_str(), "*" | "ANONYMOUS") && access.state().user(user).is_none());
        Ok(unknown.map(|user| {
            format!(
                "user \"{user}\" does not exist; the rule applies to a later user, certificate or JWT with this name"
            )
        }))
    }

    /// Revoking a part of ALL leaves rules for the other operations. Returns a notice.
    async fn remove_rules(&mut self, grant: &Grant, names: &BTreeSet<&String>) -> Result<Option<String>, ChangeError> {
        let principals: BTreeSet<String> = grant.users.iter().map(|user| Acl::principal_of(user)).collect();
        let is_revoked = |operation| grant.operations.iter().any(|named| [Operation::All, operation].contains(named));
        let (mut remove, mut create, mut remaining) = (Vec::new(), Vec::new(), None);
        for acl in self.shared.access.state().acls() {
            let is_own = principals.contains(&acl.principal);
            let is_relevant = acl.permission == Permission::Allow
                && acl.resource_type == grant.resource_type
                && (acl.operation == Operation::All || is_revoked(acl.operation));
            if is_relevant && is_own && acl.pattern == grant.pattern && names.contains(&acl.name) {
                remove.push(acl.clone());
                let all = Resource { resource_type: acl.resource_type, name: "" }.operations().iter();
                let kept = all.filter(|operation| acl.operation == Operation::All && !is_revoked(**operation));
                create.extend(kept.map(|operation| Acl { operation: *operation, ..acl.clone() }));
            } else if is_relevant && (is_own || acl.principal == "User:*") && names.iter().any(|name| acl.covers(name))
            {
                remaining = Some(format!("another rule still applies: {acl}"));
            }
        }
        let unchanged =
            remove.is_empty().then(|| "no privileges could be revoked; daybook.acls lists the rules".to_owned());
        self.privileges.identity.alter_acls(remove, create).await?;
        Ok(remaining.or(unchanged))
    }
}

fn change_error(error: &ChangeError) -> SqlError {
    match error {
        ChangeError::Denied(denied) => permission_denied(denied),
        ChangeError::Propose(error) => propose(error),
        ChangeError::Refused(AccessRefusal::TooMany { .. }) => {
            SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, error.to_string())
        }
        ChangeError::Refused(_) => SqlError::new(sqlstate::INVALID_GRANT_OPERATION, error.to_string()),
        ChangeError::FirstUser => SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string()),
    }
}
