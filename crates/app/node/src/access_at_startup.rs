//! Sets up sign-in and authorization when a node starts, before any client can connect.
//!
//! It creates the first administrator from `security.admin_password`. If a listener can be reached from other machines
//! while there are no users, the start fails unless the operator has allowed anonymous access. A server is thus never
//! open by accident.

use std::net::ToSocketAddrs;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daybook_auth::{Access, AccessOptions, AccessRefusal, ChangeError, PutUser, verifiers_of_password};
use daybook_command::ProposeError;
use daybook_handle::ShardHandle;
use daybook_settings::Settings;

use crate::issuer_settings;
use crate::member::Port;

const ADMINISTRATOR_ATTEMPTS_MAX: u32 = 60;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The access control of a member that has caught up. Call it before any client listener is bound.
pub(crate) async fn start(settings: &Settings, shard: &ShardHandle) -> anyhow::Result<Access> {
    let access = Access::new(shard.clone(), options(settings)?);
    create_first_administrator(settings, &access).await?;
    match exposed_listener(settings) {
        // Clients have a way to sign in: a stored user, a JWT issuer, or an administrator named in the settings.
        _ if access.has_identities() => {}
        Some(listener) if settings.security.allow_anonymous => {
            tracing::warn!(
                listener,
                "there are no users: every client that reaches a port may read, write and delete everything"
            );
        }
        Some(listener) => bail!(
            "{listener} can be reached from other machines, but there are no users. Set security.admin_password \
             (DAYBOOK_SECURITY_ADMIN_PASSWORD) to create an administrator, or set security.allow_anonymous = true to let every \
             client do everything; see docs/reference/security.md"
        ),
        None => tracing::info!(
            "there are no users: every client on this machine may do everything; `daybook user create NAME --admin` changes that"
        ),
    }
    Ok(access)
}

/// Fails if a JWKS file is unusable.
pub(crate) fn options(settings: &Settings) -> anyhow::Result<AccessOptions> {
    let security = &settings.security;
    let names = security.administrators.iter().flat_map(|names| names.split(';')).map(str::trim);
    let names = names.map(|name| name.strip_prefix("User:").unwrap_or(name)).filter(|name| !name.is_empty());
    let expects_users = security.admin_password.is_some() || security.admin_password_file.is_some();
    Ok(AccessOptions {
        // An *open* node lets every client do everything. If this is false, the node is never open, even while its log
        // has no users.
        open_without_users: !expects_users && (security.allow_anonymous || exposed_listener(settings).is_none()),
        allow_anonymous: security.allow_anonymous,
        audit: security.audit,
        audit_sign_ins: security.audit_sign_ins,
        audit_statements: security.audit_statements,
        administrators: names.map(str::to_owned).collect(),
        issuers: issuer_settings::issuers(settings)?,
        // *Staff* are the people who sign in to the console through OpenID Connect.
        staff: issuer_settings::staff(settings),
        session_max: (security.session_max_ms > 0).then(|| Duration::from_millis(security.session_max_ms)),
        sign_in_failures_max: security.sign_in_failures_max,
        ..AccessOptions::default()
    })
}

/// The setting of the first client listener that is not on loopback.
fn exposed_listener(settings: &Settings) -> Option<String> {
    let main = [Port::Kafka, Port::Http, Port::Sql]
        .map(|port| (format!("{}.listen", port.name()), port.configured(settings).0));
    let extra = settings.kafka.extra_listeners.iter().map(|extra| ("kafka.extra_listeners".to_owned(), &extra.listen));
    main.into_iter().chain(extra).find_map(|(key, listen)| {
        // A name that does not resolve is reported when it is bound.
        let mut addresses = listen.to_string().to_socket_addrs().ok()?;
        addresses.any(|address| !address.ip().to_canonical().is_loopback()).then(|| format!("{key} = {listen}"))
    })
}

/// Several members can try this at once. The leader's log accepts one of them.
async fn create_first_administrator(settings: &Settings, access: &Access) -> anyhow::Result<()> {
    let has_administrator = || access.state().users().any(|(_, user)| user.administrator);
    if has_administrator() {
        return Ok(());
    }
    let Some(password) = admin_password(settings)? else { return Ok(()) };
    let name = &settings.security.admin_user;
    let verifiers = verifiers_of_password(&password);
    let create = PutUser { name: name.clone(), must_exist: Some(false), administrator: Some(true), verifiers };
    for _ in 0..ADMINISTRATOR_ATTEMPTS_MAX {
        match access.internal().put_user(create.clone()).await {
            Ok(()) => {
                tracing::info!(user = name, "created the first administrator");
                return Ok(());
            }
            Err(ChangeError::Refused(AccessRefusal::UserExists { .. })) if has_administrator() => return Ok(()),
            Err(ChangeError::Propose(ProposeError::NotLeader | ProposeError::Unknown)) => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            Err(error) => bail!("can't create security.admin_user = {name}: {error}"),
        }
    }
    bail!(
        "can't create security.admin_user = {name}, because the cluster has no leader; start a majority of its voters"
    )
}

pub(crate) fn admin_password(settings: &Settings) -> anyhow::Result<Option<String>> {
    let Some(path) = &settings.security.admin_password_file else {
        return Ok(settings.security.admin_password.clone().map(|password| password.0));
    };
    let setting = format!("security.admin_password_file = {}", path.display());
    let text = std::fs::read_to_string(path).with_context(|| format!("can't read {setting}"))?;
    let password = text.lines().next().unwrap_or_default();
    ensure!(!password.is_empty(), "the first line of {setting} is empty; write the password into it");
    Ok(Some(password.to_owned()))
}
