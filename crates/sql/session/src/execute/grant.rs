//! Executes `GRANT` and `REVOKE`, for privileges and for the members of roles.
//!
//! A privilege on an existing object is stored on its definition, as a part of the transaction (`grant/objects.rs`).
//! The forms for names and prefixes write *access rules* instead, the same ones as Kafka's ACL requests, and change
//! only rules that allow.
//!
//! A change of rules or members cannot be rolled back. So it is refused between `BEGIN` and `COMMIT`, and in a request
//! with several statements it waits until the others are committed.
//!
//! An *implicit* transaction is that of a request without `BEGIN`, and `transaction.grants` has the changes that wait
//! for its commit. The name `*` stands for `PUBLIC`. An *end user* signs in with a JWT, and has the name
//! `ISSUER::SUBJECT`.

mod defaults;
pub(super) mod objects;

use std::collections::BTreeSet;

use daybook_auth::{Acl, ChangeError, Operation, Permission, Resource, ResourceType};
use daybook_query::SqlError;
use daybook_statement::{AclStatement, Grant, GrantTarget, Rules};
use daybook_text::sqlstate;

use self::defaults::grant_defaults;
use self::objects::grant_objects;
use super::role::check_role;
use crate::context::define_error::{change_error, propose};
use crate::context::engine_context::EngineContext;
use crate::execute::answer::Answer;
use crate::execute::open_transaction::Transaction;
use crate::execute::open_transaction::access_change::{AccessChange, RuleChange};
use crate::execute::policy::warnings::warn_about_policies;
use crate::execute::role::lookup::role_named;
use crate::execute::session_state::SessionState;

const RULES_MAX: usize = 100_000;
/// The changes that wait for one commit.
const GRANTS_MAX: usize = 1000;

pub(crate) async fn execute_grant(session: &mut SessionState, grant: &Grant) -> Result<Answer, SqlError> {
    let revokes = grant.revokes;
    let users = Vec::from_iter(grant.users.iter().map(|user| role_named(&session.privileges, &session.client, user)));
    let mut tag = if revokes { "REVOKE" } else { "GRANT" };
    // This member first applies all committed entries, even if the session accepts stale reads. REVOKE must find the
    // rules that another member has just created.
    session.shared.shard.catch_up().await.map_err(|error| propose(&error))?;

    let notice = match &grant.target {
        GrantTarget::Nothing => None,
        GrantTarget::Objects(objects) => grant_objects(session, objects, &users, revokes).await?,
        GrantTarget::Defaults { creators, schemas, class, privileges } => {
            tag = "ALTER DEFAULT PRIVILEGES";
            let creators = Vec::from_iter(
                creators.iter().map(|creator| role_named(&session.privileges, &session.client, creator)),
            );
            grant_defaults(session, (&creators[..], &schemas[..]), (*class, &privileges[..]), &users, revokes).await?;
            notice_of_grantees(&session.shared, &users).filter(|_| !revokes)
        }
        GrantTarget::Rules(rules) => {
            session.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
            if rules.resource_type == ResourceType::Cluster {
                refuse_ambiguous_cluster(session, revokes)?;
            }
            let change = RuleChange { revokes, rules: resolved_rules(&session.shared, rules, revokes)?, users };
            change_access(session, tag, vec![AccessChange::Rules(change)]).await?
        }
        GrantTarget::Roles(roles) => {
            tag = if revokes { "REVOKE ROLE" } else { "GRANT ROLE" };
            session.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
            roles.iter().try_for_each(|role| check_role(&session.shared, role))?;

            let (remove, add) = if revokes { (users, vec![]) } else { (vec![], users) };
            let change =
                |role: &String| AccessChange::Members { role: role.clone(), remove: remove.clone(), add: add.clone() };
            change_access(session, tag, roles.iter().map(change).collect()).await?
        }
    };
    Ok(Answer::Done { tag: tag.to_owned(), notice })
}

pub(crate) async fn change_acl(
    session: &mut SessionState,
    AclStatement { drops, rule }: &AclStatement,
) -> Result<Answer, SqlError> {
    session.shared.shard.catch_up().await.map_err(|error| propose(&error))?;
    let resolved = rule.validate().and_then(|()| session.shared.access.resolve_rule(rule.clone()));

    let (tag, change) = if *drops {
        // A rule can have been stored with the name as it is written.
        let mut remove = Vec::from_iter(resolved.into_iter().chain([rule.clone()]));
        remove.dedup();
        remove.retain(|each| session.shared.access.state().acl_index().contains(each));
        if remove.is_empty() {
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("this rule does not exist: {rule}"))
                .with_hint("daybook.acls lists the rules"));
        }
        ("DROP ACL", AccessChange::Acls { remove, create: vec![] })
    } else {
        let create = vec![resolved.map_err(|refused| change_error(&refused.into()))?];
        ("CREATE ACL", AccessChange::Acls { remove: vec![], create })
    };
    let notice = change_access(session, tag, vec![change]).await?;
    Ok(Answer::Done { tag: tag.to_owned(), notice })
}

/// Makes the changes, or keeps them for the commit of an implicit transaction. Returns a notice.
pub(super) async fn change_access(
    session: &mut SessionState,
    tag: &str,
    changes: Vec<AccessChange>,
) -> Result<Option<String>, SqlError> {
    refuse_access_change_in_block(&session.transaction, tag)?;
    for change in &changes {
        if let AccessChange::Rules(RuleChange { rules, users, .. }) = change
            && (rules.names.len() * users.len()).saturating_mul(rules.operations.len()) > RULES_MAX
        {
            return Err(too_many(tag));
        }
    }

    if !session.transaction.is_implicit {
        let mut notice = None;
        for change in changes {
            notice = run_change(session, change).await.map_err(|error| change_error(&error))?.or(notice);
        }
        return Ok(notice);
    }

    // A later statement of the request can still fail.
    if session.transaction.grants.len() + changes.len() > GRANTS_MAX {
        let message = format!("a transaction can have at most {GRANTS_MAX} changes of rules and roles");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("COMMIT more often"));
    }
    session.transaction.grants.extend(changes);
    Ok(None)
}

pub(super) fn refuse_access_change_in_block(transaction: &Transaction, tag: &str) -> Result<(), SqlError> {
    if !transaction.is_in_block() {
        return Ok(());
    }
    Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, format!("{tag} cannot run inside a transaction block"))
        .with_detail("it changes users, roles or access rules; only the privileges on objects can be rolled back")
        .with_hint("COMMIT first, or use autocommit"))
}

/// Makes the changes that have waited for the commit of their transaction.
pub(super) async fn run_grants(session: &mut SessionState, changes: Vec<AccessChange>) -> Result<(), SqlError> {
    for change in changes {
        if let Some(notice) = run_change(session, change).await.map_err(|error| change_error(&error))? {
            session.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice));
        }
        session.request.is_partly_committed = true;
    }
    Ok(())
}

/// Returns a notice.
async fn run_change(session: &mut SessionState, change: AccessChange) -> Result<Option<String>, ChangeError> {
    let identity = session.privileges.identity.clone();
    match change {
        AccessChange::Rules(change) if change.revokes => {
            let (remove, create, remaining) = revoked_rules(&session.shared, &change);
            let unchanged =
                remove.is_empty().then(|| "no privileges could be revoked; daybook.acls lists the rules".to_owned());
            identity.alter_acls(remove, create).await.map(|()| remaining.or(unchanged))
        }
        AccessChange::Rules(change) => {
            let rules = change.granted_rules();
            warn_about_policies(session, &rules);
            identity.create_acls(rules).await?;
            Ok(notice_of_grantees(&session.shared, &change.users))
        }
        AccessChange::Acls { remove, create } => identity.alter_acls(remove, create).await.map(|()| None),
        AccessChange::Members { role, remove, add } => {
            let state = identity.access().state();
            let other = remove.iter().find(|name| !state.memberships().any(|each| each == (&role, *name)));
            let notice = match other {
                Some(name) => Some(format!("\"{name}\" is not a member of role \"{role}\"")),
                None if add.is_empty() => None,
                None => notice_of_members(&session.shared, &add),
            };
            identity.alter_members(&role, remove, add).await.map(|()| notice)
        }
        AccessChange::Limits(set) => identity.set_limits(set).await.map(|()| None),
        AccessChange::User(put) => identity.put_user(put).await.map(|()| None),
        AccessChange::Delete(name) if identity.access().state().is_role(&name) => {
            identity.delete_role(&name).await.map(|()| None)
        }
        AccessChange::Delete(name) => identity.delete_user(&name).await.map(|()| None),
    }
}

/// If the search path has a table or a view named `cluster`, a user of PostgreSQL means that one by `ON cluster`.
/// Rights on the cluster reach all data, so they must not be changed by mistake.
fn refuse_ambiguous_cluster(session: &SessionState, revokes: bool) -> Result<(), SqlError> {
    let name = session.resolver().search_path().resolve(None, "cluster");
    if session.definitions().get(&name).is_none() {
        return Ok(());
    }
    let message = format!("ON CLUSTER is ambiguous, because relation \"{name}\" exists");
    let statement = if revokes { "DROP ACL" } else { "CREATE ACL" };
    let hint = format!("for the relation, write ON TABLE cluster; for the cluster, use {statement}");
    Err(SqlError::new(sqlstate::INVALID_GRANT_OPERATION, message).with_hint(hint))
}

/// Returns `rules` with the stored forms of their names. For REVOKE, it also keeps the written forms, with which a rule
/// can have been stored.
fn resolved_rules(shared: &EngineContext, rules: &Rules, revokes: bool) -> Result<Rules, SqlError> {
    let mut names = Vec::new();
    for name in &rules.names {
        let resource = Resource { resource_type: rules.resource_type, name };
        match shared.access.resolve_rule(Acl { pattern: rules.pattern, ..resource.allow("*", Operation::All) }) {
            Ok(resolved) => names.push(resolved.name),
            Err(refused) if !revokes => return Err(change_error(&refused.into())),
            Err(_) => {}
        }
        names.extend(revokes.then(|| name.clone()));
    }
    Ok(Rules { names, ..rules.clone() })
}

/// A name that is in a role counts as taken, so a token with that subject can no longer sign in.
fn notice_of_members(shared: &EngineContext, members: &[String]) -> Option<String> {
    let notice = notice_of_grantees(shared, members)?;
    if !shared.access.accepts_jwt() {
        return Some(notice);
    }
    Some(format!(
        "{notice}. While a name without jwt:: is in a role, an end user of security.jwks with that subject cannot sign in"
    ))
}

fn notice_of_grantees(shared: &EngineContext, users: &[String]) -> Option<String> {
    let access = &shared.access;
    if access.is_open() {
        return Some("there are no users, so every client may still do everything".to_owned());
    }
    let is_of_token = |user: &str| access.accepts_jwt() && user.contains("::");
    let is_unknown = |user: &&String| {
        !matches!(user.as_str(), "*" | "ANONYMOUS") && !access.state().knows(user) && !is_of_token(user)
    };
    users.iter().find(is_unknown).map(|user| {
        format!("user \"{user}\" does not exist; this applies to a later user, role or certificate with that name, or to a JWT if the name is ISSUER::SUBJECT")
    })
}

/// The rules to remove and to create, and a notice. Revoking a part of ALL leaves rules for the other operations.
fn revoked_rules(
    shared: &EngineContext,
    RuleChange { rules, users, .. }: &RuleChange,
) -> (Vec<Acl>, Vec<Acl>, Option<String>) {
    let principals: BTreeSet<String> = users.iter().map(|user| Acl::principal_of(user)).collect();
    let names: BTreeSet<&String> = rules.names.iter().filter(|_| !rules.operations.is_empty()).collect();
    let is_revoked = |operation| rules.operations.iter().any(|named| [Operation::All, operation].contains(named));
    let mut remove = Vec::new();
    let mut create = Vec::new();
    let mut remaining = None;
    for acl in shared.access.state().acls() {
        let is_own = principals.contains(&acl.principal);
        let is_relevant = acl.permission == Permission::Allow
            && acl.resource_type == rules.resource_type
            && (acl.operation == Operation::All || is_revoked(acl.operation));
        if is_relevant && is_own && acl.pattern == rules.pattern && names.contains(&acl.name) {
            remove.push(acl.clone());
            let all = Resource { resource_type: acl.resource_type, name: "" }.operations().iter();
            let kept = all.filter(|operation| acl.operation == Operation::All && !is_revoked(**operation));
            create.extend(kept.map(|operation| Acl { operation: *operation, ..acl.clone() }));
        } else if is_relevant && (is_own || acl.principal == "User:*") && names.iter().any(|name| acl.covers(name)) {
            remaining = Some(format!("another rule still applies: {acl}"));
        }
    }
    (remove, create, remaining)
}

fn too_many(tag: &str) -> SqlError {
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, format!("{tag} names more than {RULES_MAX} privileges"))
        .with_hint("use a role, or PREFIX")
}
