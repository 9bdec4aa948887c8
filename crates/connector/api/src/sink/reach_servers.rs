//! Checks that this member can open a TCP connection to each server that the options of a sink name. It sends nothing.
//!
//! While a sink fails, all members check whether they could run it, so that it can move away from a member that lacks a
//! route. This is one part of that check. It also covers the servers that
//! [`TargetKind::sign_in`](super::TargetKind::sign_in) does not use, such as a schema registry.

use std::collections::BTreeMap;

use daybook_connector_statements::options::PostgresConnection;
use futures::FutureExt;
use futures::future::select_ok;
use reqwest::Url;
use tokio::net::TcpStream;

/// The options of all kinds of targets that can have the URL of a server.
const URL_OPTIONS: [&str; 5] = ["url", "catalog", "endpoint", "oauth_url", "registry_url"];
const REDIS_PORT: u16 = 6379;

/// Fails if one of the resolved `options` names only servers that accept no connection. Addresses that are implied, as
/// for a bucket in a cloud, are not checked.
pub async fn reach_servers(options: &BTreeMap<String, String>) -> Result<(), String> {
    for (option, addresses) in servers(options).into_iter().filter(|(_, addresses)| !addresses.is_empty()) {
        let attempts = Vec::from_iter(addresses.into_iter().map(|address| TcpStream::connect(address).boxed()));
        // The address is not quoted, because it can be part of a secret.
        select_ok(attempts)
            .await
            .map_err(|error| format!("cannot connect to the server of the option {option}: {error}"))?;
    }
    Ok(())
}

/// For each option, its alternative addresses as `HOST:PORT`.
fn servers(options: &BTreeMap<String, String>) -> Vec<(&'static str, Vec<String>)> {
    let of_url = |option| (option, Vec::from_iter(options.get(option).and_then(|url| address_of_url(url))));
    let brokers = options.get("brokers").into_iter().flat_map(|list| list.split(','));

    let mut servers = Vec::from_iter(URL_OPTIONS.map(of_url));
    servers.push(("brokers", brokers.map(|broker| broker.trim().to_owned()).collect()));
    servers.push(("connection", Vec::from_iter(address_of_postgres(options))));
    servers
}

fn address_of_url(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    let port = url.port_or_known_default().or(url.scheme().starts_with("redis").then_some(REDIS_PORT))?;
    Some(format!("{}:{port}", url.host_str()?))
}

/// `None` for a Unix socket, and for several hosts.
fn address_of_postgres(options: &BTreeMap<String, String>) -> Option<String> {
    let connection = PostgresConnection::of_options(options).ok()?;
    let (host, port, _) = connection.only_endpoint().ok().filter(|(host, ..)| !host.starts_with('/'))?;
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}
