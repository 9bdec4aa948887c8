//! Executes `CREATE`, `ALTER` and `DROP` for users and roles, and `SET SESSION AUTHORIZATION`.
//!
//! These are the same users and roles that all other protocols have, and they are stored in the log. PostgreSQL's
//! syntax is translated into the commands that change them. A password is stored only as a verifier.
//!
//! `session.shared.access.state()` is this member's copy of the users and roles. A *user* can sign in, and a *role* can
//! only have members. A node is *open* if it has no users. `change_access` makes the changes, or in the implicit
//! transaction of a request collects them in `transaction.grants`, to run after its commit. Only the creation of a user
//! or a role is not deferred, so `is_partly_committed` then records that a failure of the request does not undo it.

pub(crate) mod lookup;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use daybook_auth::{
    Operation, PASSWORD_BYTES_MAX, PutUser, Resource, ScramMechanism, ScramVerifier, SetLimits, verifiers_of_password,
};
use daybook_query::SqlError;
use daybook_statement::{Password, ROLE, RoleOptions, RoleStatement};
use daybook_text::sqlstate;

use self::lookup::{role_named, unknown_role};
use super::grant::{change_access, refuse_access_change_in_block};
use super::setting::change_setting;
use crate::context::define_error::{change_error, propose};
use crate::context::engine_context::EngineContext;
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::access_change::AccessChange;
use crate::execute::session_state::SessionState;

pub(crate) async fn execute_role(session: &mut SessionState, statement: &RoleStatement) -> Result<Answer, SqlError> {
    session.shared.shard.catch_up().await.map_err(|error| propose(&error))?;
    match statement {
        RoleStatement::Create { name, if_not_exists: true, options } => {
            create_missing_role(session, role_named(&session.privileges, &session.client, name), options).await
        }
        RoleStatement::Create { name, options, .. } => {
            create_role(session, role_named(&session.privileges, &session.client, name), options).await
        }
        RoleStatement::Alter { name, options } => {
            alter_role(session, role_named(&session.privileges, &session.client, name), options).await
        }
        RoleStatement::Drop { if_exists, names } => drop_roles(session, names, *if_exists).await,
    }
}

/// `CREATE ROLE IF NOT EXISTS`, which is the form that a dump uses. The notices tell the user who restores it which
/// users do not have their former passwords.
async fn create_missing_role(
    session: &mut SessionState,
    name: String,
    options: &RoleOptions,
) -> Result<Answer, SqlError> {
    session.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
    let state = session.shared.access.state();
    let is_user = options.can_log_in == Some(true);

    let notice = if state.knows(&name) && state.is_role(&name) != is_user {
        Some(format!("role \"{name}\" already exists, skipping"))
    } else {
        create_role(session, name.clone(), options).await?;
        let lacks_password = is_user && options.password.is_none();
        lacks_password.then(|| format!("user \"{name}\" has no password; ALTER USER … PASSWORD sets one"))
    };
    Ok(Answer::Done { tag: "CREATE ROLE".to_owned(), notice })
}

/// Creates a user or a role. That takes effect at once, so that the later statements of the request can name it.
async fn create_role(session: &mut SessionState, name: String, options: &RoleOptions) -> Result<Answer, SqlError> {
    refuse_access_change_in_block(&session.transaction, "CREATE ROLE")?;
    session.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
    // The earlier `DROP ROLE` is deferred, so it would run after this statement instead of before it.
    if session.transaction.grants.iter().any(|change| matches!(change, AccessChange::Delete(_))) {
        let message = "CREATE ROLE cannot be in one transaction with an earlier DROP ROLE";
        return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message).with_hint("put COMMIT between them"));
    }
    options.roles.iter().try_for_each(|role| check_role(&session.shared, role))?;
    let limits = limit_change(session, &name, options)?;

    let members: Vec<_> =
        options.members.iter().map(|member| role_named(&session.privileges, &session.client, member)).collect();
    let identity = session.privileges.identity.clone();
    let created = if options.can_log_in == Some(true) {
        if !members.is_empty() {
            return Err(user_has_no_members(&name));
        }
        identity.put_user(user_change(&session.shared, &name, options, false).await?).await
    } else {
        refuse_options_of_user(options)?;
        identity.create_role(&name).await
    };
    created.map_err(|error| change_error(&error))?;
    session.request.is_partly_committed |= session.transaction.is_implicit;

    let adding = |role: &String, add| AccessChange::Members { role: role.clone(), remove: vec![], add };
    let mut changes: Vec<_> = options.roles.iter().map(|role| adding(role, vec![name.clone()])).collect();
    changes.extend((!members.is_empty()).then(|| adding(&name, members)));
    changes.extend(limits);
    change_access(session, "CREATE ROLE", changes).await.map(|_| done("CREATE ROLE"))
}

async fn alter_role(session: &mut SessionState, name: String, options: &RoleOptions) -> Result<Answer, SqlError> {
    if name != session.privileges.identity.name() {
        session.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
    }

    let state = session.shared.access.state();
    if !state.knows(&name) {
        return Err(unknown_role(&name));
    }
    if options.can_log_in == Some(state.is_role(&name)) {
        return Err(SqlError::unsupported("LOGIN cannot be changed")
            .with_hint("create a user that is a member of the role; to block a user, drop it"));
    }

    let mut changes = Vec::from_iter(limit_change(session, &name, options)?);
    if state.is_role(&name) {
        refuse_options_of_user(options)?;
    } else if changes.is_empty() || options.password.is_some() || options.is_administrator.is_some() {
        changes.push(AccessChange::User(user_change(&session.shared, &name, options, true).await?));
    }
    change_access(session, "ALTER ROLE", changes).await.map(|_| done("ALTER ROLE"))
}

/// Checks the right at once, so that the other changes of the request are not made without this one.
fn limit_change(session: &SessionState, name: &str, options: &RoleOptions) -> Result<Option<AccessChange>, SqlError> {
    if options.limits.is_empty() {
        return Ok(None);
    }
    let allowed = session.privileges.identity.authorize_administrator("changing limits");
    allowed.map_err(|denied| change_error(&denied.into()))?;
    Ok(Some(AccessChange::Limits(SetLimits { name: name.to_owned(), values: options.limits.clone() })))
}

async fn drop_roles(session: &mut SessionState, names: &[String], if_exists: bool) -> Result<Answer, SqlError> {
    session.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
    let state = session.shared.access.state();
    let identity = &session.privileges.identity;
    if names.iter().any(|name| name == identity.name() || name == identity.current_user()) {
        return Err(SqlError::new(sqlstate::OBJECT_IN_USE, "current user cannot be dropped")
            .with_hint("connect as another user"));
    }

    let missing = names.iter().find(|name| !state.knows(name)).map(|name| unknown_role(name));
    let notice = match missing {
        Some(error) if !if_exists => return Err(error),
        missing => missing.map(|error| format!("{}, skipping", error.message)),
    };
    let changes = names.iter().filter(|name| state.knows(name)).cloned().map(AccessChange::Delete).collect();
    change_access(session, "DROP ROLE", changes).await?;
    Ok(Answer::Done { tag: "DROP ROLE".to_owned(), notice })
}

async fn user_change(
    shared: &EngineContext,
    name: &str,
    options: &RoleOptions,
    exists: bool,
) -> Result<PutUser, SqlError> {
    let mut verifiers = match &options.password {
        Some(Password(Some(text))) => match hashed_by_client(text)? {
            Some(verifier) => vec![(ScramMechanism::Sha256, Some(verifier))],
            None => {
                let text = text.clone();
                let hashed = shared.access.hash_off_thread(move || verifiers_of_password(&text)).await;
                hashed.map_err(|busy| SqlError::new(sqlstate::INSUFFICIENT_RESOURCES, busy.to_string()))?
            }
        },
        _ => Vec::new(),
    };

    // The old password must not remain valid for another mechanism.
    let state = shared.access.state();
    let user = state.user(name).filter(|_| exists && options.password.is_some());
    for mechanism in user.iter().flat_map(|user| user.verifiers.keys()) {
        if !verifiers.iter().any(|(new, _)| new == mechanism) {
            verifiers.push((*mechanism, None));
        }
    }
    Ok(PutUser { name: name.to_owned(), must_exist: Some(exists), administrator: options.is_administrator, verifiers })
}

/// An application that changes its user expects to lose permissions, so the statement must not be ignored.
pub(crate) fn set_session_authorization(session: &mut SessionState, user: &str) -> Result<Answer, SqlError> {
    if session.shared.access.is_open() || ["default", session.client.user.as_str()].contains(&user) {
        return change_setting(session, ROLE, Some("none"), false).map(|()| done("SET"));
    }
    Err(SqlError::unsupported("a session cannot change the user who has signed in").with_hint("use SET ROLE"))
}

/// Checks a password. Returns its verifier if the client has computed that, as psql's `\password` does.
fn hashed_by_client(text: &str) -> Result<Option<ScramVerifier>, SqlError> {
    if !(1..=PASSWORD_BYTES_MAX).contains(&text.len()) {
        return Err(SqlError::invalid_parameter(format!("a password must have 1 to {PASSWORD_BYTES_MAX} bytes"))
            .with_hint("PASSWORD NULL removes the password"));
    }
    if text
        .strip_prefix("md5")
        .is_some_and(|hash| hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
    {
        return Err(SqlError::unsupported("MD5 passwords are not supported").with_hint("use SCRAM-SHA-256"));
    }
    let Some(fields) = text.strip_prefix("SCRAM-SHA-256$") else { return Ok(None) };

    let parse = || {
        let [iterations, salt, stored_key, server_key] = Vec::from_iter(fields.split(['$', ':']))[..] else {
            return None;
        };
        let key = |text: &str| STANDARD.decode(text).ok().filter(|key| key.len() == 32);
        Some(ScramVerifier {
            iterations: iterations.parse().ok()?,
            salt: STANDARD.decode(salt).ok()?.into(),
            stored_key: key(stored_key)?.into(),
            server_key: key(server_key)?.into(),
        })
    };
    parse().map(Some).ok_or_else(|| SqlError::invalid_parameter("the SCRAM-SHA-256 verifier is malformed"))
}

fn refuse_options_of_user(options: &RoleOptions) -> Result<(), SqlError> {
    if options.is_administrator != Some(true) && !matches!(options.password, Some(Password(Some(_)))) {
        return Ok(());
    }
    Err(SqlError::unsupported("a role without LOGIN cannot have a password or be a superuser")
        .with_hint("use CREATE USER"))
}

fn user_has_no_members(name: &str) -> SqlError {
    SqlError::unsupported(format!("\"{name}\" is a user, and a user cannot have members"))
        .with_hint("create a role without LOGIN, and make both users its members")
}

/// Fails unless `name` can have members.
pub(super) fn check_role(shared: &EngineContext, name: &str) -> Result<(), SqlError> {
    let state = shared.access.state();
    if state.user(name).is_some() {
        return Err(user_has_no_members(name));
    }
    state.check_role(name).map_err(|_| unknown_role(name))
}
