//! Finds the settings with which a server would not start, although each has a valid form. A file can be missing, for
//! example. `daybook config` shows them all, and `daybook serve` checks them before it changes the data directory.
//!
//! Each check calls the function with which the server later reads the setting. None writes a file or opens a connection.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use daybook::NODE_FILE;
use daybook_bucket::Bucket;
use daybook_http_api::AllowedOrigins;
use daybook_listen::TrustedProxies;
use daybook_settings::{Settings, Source};

use crate::access_at_startup::admin_password;
use crate::connector_settings::checked_secret_keys;
use crate::issuer_settings::{issuers, oidc_provider};
use crate::member::{Port, check_client_tls, check_member_tls, tier_options};

/// One message for each problem, which names its setting.
pub fn setting_problems(settings: &Settings) -> Vec<String> {
    let checks = [
        check_client_tls(settings),
        check_member_tls(settings),
        checked_secret_keys(settings).map(drop),
        check_admin_password(settings),
        issuers(settings).map(drop),
        oidc_provider(settings).map(drop),
        check_end_user_listener(settings),
        allowed_origins(settings).map(drop),
        trusted_proxies(settings).map(drop),
        check_bucket(settings),
        check_wal_dir(settings),
        check_listeners(settings),
    ];
    let mut problems = Vec::from_iter(checks.into_iter().filter_map(|check| Some(format!("{:#}", check.err()?))));
    // The ports of clients and of members can use the same certificate.
    problems.dedup();
    problems
}

pub(crate) fn check_settings(settings: &Settings) -> anyhow::Result<()> {
    match &setting_problems(settings)[..] {
        [] => Ok(()),
        problems => bail!("{}", problems.join("\n")),
    }
}

pub(crate) fn allowed_origins(settings: &Settings) -> anyhow::Result<AllowedOrigins> {
    settings.http.allowed_origins.as_deref().unwrap_or_default().parse().context("can't use http.allowed_origins")
}

pub(crate) fn trusted_proxies(settings: &Settings) -> anyhow::Result<TrustedProxies> {
    settings.http.trusted_proxies.as_deref().unwrap_or_default().parse().context("can't use http.trusted_proxies")
}

/// The password is read only if there is no administrator. That is certain for a new directory that founds a cluster.
fn check_admin_password(settings: &Settings) -> anyhow::Result<()> {
    let is_first_start = !settings.data.join(NODE_FILE).exists() && settings.cluster.join.is_none();
    if is_first_start { admin_password(settings).map(drop) } else { Ok(()) }
}

fn check_end_user_listener(settings: &Settings) -> anyhow::Result<()> {
    ensure!(
        settings.http.end_user_listen.is_none() || settings.security.jwks.is_some() || !settings.issuers.is_empty(),
        "http.end_user_listen accepts only JWTs, but no issuer is configured; see docs/guides/web-application.md"
    );
    Ok(())
}

fn check_bucket(settings: &Settings) -> anyhow::Result<()> {
    let options = tier_options(&settings.tier);
    let Some(url) = &options.url else { return Ok(()) };
    Bucket::connect(url, &options.bucket).map(|bucket| bucket.close()).context("can't use tier.url")
}

fn check_wal_dir(settings: &Settings) -> anyhow::Result<()> {
    let Some(dir) = &settings.wal.dir else { return Ok(()) };
    std::fs::read_dir(dir).map(drop).with_context(|| format!("can't use wal.dir {}", dir.display()))
}

/// A listener that is not configured can take another port.
fn check_listeners(settings: &Settings) -> anyhow::Result<()> {
    let mut keys_by_address = BTreeMap::new();
    for port in [Port::Kafka, Port::Http, Port::Sql, Port::Cluster] {
        let key = format!("{}.listen", port.name());
        let (address, _) = port.configured(settings);
        let is_fixed = address.port != 0 && settings.entry(&key).is_some_and(|entry| entry.source != Source::Default);
        if is_fixed && let Some(other) = keys_by_address.insert(address.to_string(), key.clone()) {
            bail!("{other} and {key} are both {address}; give them different ports");
        }
    }
    Ok(())
}
