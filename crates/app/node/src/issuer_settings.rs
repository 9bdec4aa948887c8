//! Converts the settings about single sign-on into the options of access control.
//!
//! An *issuer* is an identity provider whose JSON Web Tokens (JWTs) clients can present instead of a password. The
//! OpenID Connect provider is the one to which the console sends a browser for signing in. Mistakes in the settings
//! fail the start, but a provider that is down does not.
//!
//! A `Holder` says who the subject of a token is: a customer of an application (`EndUser`) or a person who uses the
//! console (`Staff`), neither of whom is a stored user; a stored user (`StoredUser`); or the user with that name,
//! whether stored or not (`AnyUser`).

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, bail};
use daybook_auth::{Holder, JwtOptions, TokenUsers};
use daybook_http_api::{OidcOptions, OidcProvider};
use daybook_settings::{IssuerSettings, Settings};

/// Fails if a JWKS file is unusable. A URL is not requested, so that the node can start while an issuer is down.
pub(crate) fn issuers(settings: &Settings) -> anyhow::Result<Vec<JwtOptions>> {
    let all = Vec::from_iter(default_issuer(settings).into_iter().chain(settings.issuers.iter().map(named_issuer)));

    let mut seen = BTreeMap::new();
    for issuer in &all {
        let section = match issuer.users.issuer_name.as_str() {
            TokenUsers::DEFAULT_ISSUER => "security".to_owned(),
            name => format!("issuer.{name}"),
        };
        if !issuer.is_remote() {
            issuer.check_keys().with_context(|| format!("can't use {section}.jwks = {}", issuer.jwks))?;
        }
        if let Some(other) = seen.insert((&issuer.issuer, &issuer.audience), section.clone()) {
            bail!("[{other}] and [{section}] accept the same tokens; give them different issuers or audiences");
        }
    }
    Ok(all)
}

/// How the people who sign in to the console through OpenID Connect become users. `None` without a provider.
pub(crate) fn staff(Settings { oidc, .. }: &Settings) -> Option<TokenUsers> {
    oidc.issuer.is_some().then(|| TokenUsers {
        issuer_name: "oidc".to_owned(),
        holder: if oidc.stored_users { Holder::StoredUser } else { Holder::Staff },
        user_claim: oidc.user_claim.clone(),
        groups_claim: oidc.roles.is_some().then(|| oidc.groups_claim.clone()),
        roles: list(oidc.roles.as_deref()),
    })
}

/// Sends no request, so that the node can start while the provider is down.
pub(crate) fn oidc_provider(Settings { oidc, .. }: &Settings) -> anyhow::Result<Option<Arc<OidcProvider>>> {
    let Some(issuer) = oidc.issuer.clone() else { return Ok(None) };
    let provider = OidcProvider::new(OidcOptions {
        issuer,
        client_id: oidc.client_id.clone().context("oidc.issuer is set, but oidc.client_id is not")?,
        client_secret: oidc.client_secret.clone().map(|secret| secret.0),
        console_urls: list(oidc.console_urls.as_deref()),
        scopes: list(oidc.scopes.as_deref()),
        session_ms: oidc.session_ms,
    })?;
    Ok(Some(Arc::new(provider)))
}

fn default_issuer(Settings { security, .. }: &Settings) -> Option<JwtOptions> {
    Some(JwtOptions {
        jwks: security.jwks.clone()?,
        issuer: security.jwt_issuer.clone()?,
        audience: security.jwt_audience.clone()?,
        scope: security.jwt_scope.clone(),
        users: TokenUsers {
            issuer_name: TokenUsers::DEFAULT_ISSUER.to_owned(),
            holder: if security.jwt_stored_users { Holder::AnyUser } else { Holder::EndUser },
            user_claim: security.jwt_user_claim.clone(),
            groups_claim: security.jwt_groups_claim.clone(),
            roles: list(security.jwt_roles.as_deref()),
        },
    })
}

fn named_issuer(settings: &IssuerSettings) -> JwtOptions {
    JwtOptions {
        jwks: settings.jwks.clone(),
        issuer: settings.issuer.clone(),
        audience: settings.audience.clone(),
        scope: settings.scope.clone(),
        users: TokenUsers {
            issuer_name: settings.section.name.clone(),
            // `AnyUser` accepts a subject as a user name even if no such user is stored. A named issuer must not do
            // that, because the name could also be the `current_user` of a customer of the default issuer.
            holder: if settings.stored_users { Holder::StoredUser } else { Holder::EndUser },
            user_claim: settings.user_claim.clone(),
            groups_claim: settings.groups_claim.clone(),
            roles: list(settings.roles.as_deref()),
        },
    }
}

fn list(text: Option<&str>) -> Vec<String> {
    text.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}
