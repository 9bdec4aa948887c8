//! Converts the TLS settings into the *transports* of the listeners, which say whether and with which certificates a
//! port uses TLS.
//!
//! The client ports and the port for other members can have different certificates. Each transport gets a task that
//! reloads its files, so that certificates can be renewed without a restart.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daybook_listen::{ServerTls, TlsOptions, Transport, UserRules};
use daybook_settings::Settings;
use tokio::task::JoinSet;

use crate::member::ports::resolve;

pub(crate) struct Transports {
    pub clients: Transport,
    pub members: Transport,
}

impl Transports {
    /// Reads the certificates, and adds the tasks that reload them to `tasks`. Fails for a setting that would have no effect.
    pub fn load(settings: &Settings, tasks: &mut JoinSet<()>) -> anyhow::Result<Self> {
        let clients = client_options(settings)?;
        let members = member_options(settings)?;
        Ok(Self {
            clients: transport(settings, clients, "clients", tasks)?,
            members: transport(settings, members, "cluster", tasks)?,
        })
    }
}

/// The transport of a client port in another process. Adds the task that reloads the certificates to `tasks`.
pub fn client_transport(settings: &Settings, tasks: &mut JoinSet<()>) -> anyhow::Result<Transport> {
    transport(settings, client_options(settings)?, "clients", tasks)
}

/// Like [`client_transport`], for the port of *end users*, the customers of an application, who sign in with a JWT.
/// They have no certificates, so browsers must not be asked for one.
pub(crate) fn end_user_transport(settings: &Settings, tasks: &mut JoinSet<()>) -> anyhow::Result<Transport> {
    let without_client_ca =
        |options: TlsOptions| TlsOptions { client_ca: None, requires_client_certificate: false, ..options };
    transport(settings, client_options(settings)?.map(without_client_ca), "end_users", tasks)
}

/// Fails if the client ports could not be opened with the TLS settings.
pub(crate) fn check_client_tls(settings: &Settings) -> anyhow::Result<()> {
    Ok(client_options(settings)?.map(ServerTls::load).transpose().map(drop)?)
}

/// The same for the port of the members.
pub(crate) fn check_member_tls(settings: &Settings) -> anyhow::Result<()> {
    Ok(member_options(settings)?.map(ServerTls::load).transpose().map(drop)?)
}

fn transport(
    settings: &Settings,
    options: Option<TlsOptions>,
    ports: &'static str,
    tasks: &mut JoinSet<()>,
) -> anyhow::Result<Transport> {
    let tls = options.map(ServerTls::load).transpose()?;
    if let Some(tls) = &tls {
        tasks.spawn(tls.clone().keep_current(ports));
    }

    Ok(Transport {
        tls,
        handshake_timeout: Duration::from_millis(settings.listen.handshake_timeout_ms),
        pending_per_address_max: settings.listen.pending_per_address_max as usize,
        ..Transport::default()
    })
}

fn client_options(settings: &Settings) -> anyhow::Result<Option<TlsOptions>> {
    let tls = &settings.tls;
    ensure!(
        tls.client_ca.is_some() || !(tls.require_client_certificate || tls.user_rules.is_some()),
        "tls.require_client_certificate and tls.user_rules need tls.client_ca; set it to the CA of the client certificates"
    );
    let Some((certificate, key)) = pair("tls.", &tls.certificate, &tls.key)? else {
        ensure!(tls.client_ca.is_none(), "tls.client_ca has no effect without TLS; set tls.certificate and tls.key");
        return Ok(None);
    };
    ensure!(
        tls.required || !tls.require_client_certificate,
        "tls.required = false would admit clients without a certificate; unset it or tls.require_client_certificate"
    );
    Ok(Some(TlsOptions {
        certificate,
        key,
        client_ca: tls.client_ca.clone(),
        requires_client_certificate: tls.require_client_certificate,
        user_rules: tls.user_rules.as_deref().unwrap_or_default().parse::<UserRules>().context("tls.user_rules")?,
        is_required: tls.required,
    }))
}

fn member_options(settings: &Settings) -> anyhow::Result<Option<TlsOptions>> {
    let tls = &settings.tls;
    let cluster = &settings.cluster;
    let separate = pair("tls.cluster_", &tls.cluster_certificate, &tls.cluster_key)?;
    if tls.cluster_ca.is_none() {
        ensure!(separate.is_none(), "tls.cluster_certificate has no effect without tls.cluster_ca; set both");
        let is_local =
            || resolve(&cluster.listen.to_string()).is_none_or(|address| address.ip().to_canonical().is_loopback());
        ensure!(
            tls.certificate.is_none() || !tls.required || is_local(),
            "the member port {} would not be encrypted; set tls.cluster_ca, or for a single node set cluster.listen to 127.0.0.1:2114",
            cluster.listen
        );
        return Ok(None);
    }
    let (certificate, key) = separate
        .or(pair("tls.", &tls.certificate, &tls.key)?)
        .context("tls.cluster_ca needs a certificate for this member; set tls.certificate and tls.key")?;
    Ok(Some(TlsOptions {
        certificate,
        key,
        client_ca: tls.cluster_ca.clone(),
        requires_client_certificate: true,
        user_rules: UserRules::default(),
        is_required: tls.required,
    }))
}

fn pair(
    prefix: &str,
    certificate: &Option<PathBuf>,
    key: &Option<PathBuf>,
) -> anyhow::Result<Option<(PathBuf, PathBuf)>> {
    if certificate.is_some() != key.is_some() {
        bail!("only one of {prefix}certificate and {prefix}key is set; set both");
    }
    Ok(certificate.clone().zip(key.clone()))
}
