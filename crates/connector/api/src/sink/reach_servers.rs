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

const REDIS_PORT: u16 = 6379;

/// An option that names a server, by the form of its value.
#[derive(Clone, Copy, Debug)]
pub enum ServerOption {
    /// The option with this name has a URL.
    Url(&'static str),
    /// The option with this name has alternative addresses as `HOST:PORT`, with commas between them.
    Hosts(&'static str),
    /// The option `connection` has a connection string of PostgreSQL.
    ConnectionString,
}

/// Fails if the value of one of `servers` in the resolved `options` names only servers that accept no connection.
/// Addresses that are implied, as for a bucket in a cloud, are not checked.
pub async fn reach_servers(servers: &[ServerOption], options: &BTreeMap<String, String>) -> Result<(), String> {
    for server in servers {
        let (option, addresses) = server.addresses(options);
        if addresses.is_empty() {
            continue;
        }

        let attempts = Vec::from_iter(addresses.into_iter().map(|address| TcpStream::connect(address).boxed()));
        // The address is not quoted, because it can be part of a secret.
        select_ok(attempts)
            .await
            .map_err(|error| format!("cannot connect to the server of the option {option}: {error}"))?;
    }
    Ok(())
}

impl ServerOption {
    /// The name of the option, and its alternative addresses as `HOST:PORT`.
    fn addresses(self, options: &BTreeMap<String, String>) -> (&'static str, Vec<String>) {
        match self {
            Self::Url(name) => (name, Vec::from_iter(options.get(name).and_then(|url| address_of_url(url)))),
            Self::Hosts(name) => {
                let hosts = options.get(name).into_iter().flat_map(|list| list.split(','));
                (name, hosts.map(|host| host.trim().to_owned()).collect())
            }
            Self::ConnectionString => ("connection", Vec::from_iter(address_of_postgres(options))),
        }
    }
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
