//! One connection to each primary, and the meaning of its errors.
//!
//! The library's cluster client is not used, because it reconnects without notice. A sink must learn that a node has
//! restarted or was replaced, since the node may have lost keys.

use std::collections::BTreeMap;
use std::time::Duration;

use ::redis::aio::{ConnectionLike, MultiplexedConnection};
use ::redis::io::tcp::TcpSettings;
use ::redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, Cmd, ConnectionAddr, ConnectionInfo, ErrorKind, FromRedisValue,
    IntoConnectionInfo, Pipeline, ProtocolVersion, RedisError, TlsCertificates, Value, cmd,
};
use daybook_connector_api::sink::{Epoch, TLS_OPTIONS, TargetError, TargetOptions};
use futures::future::try_join_all;

use super::slots::{SLOTS, Slot};

const SCRIPT: &str = include_str!("sink.lua");
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Nodes {
    pub is_cluster: bool,
    pub script_hash: String,
    connections: Vec<MultiplexedConnection>,
    /// For each slot of a cluster, the index of its connection.
    owners: Vec<usize>,
}

impl Nodes {
    /// Uses the first server in the option `url` that is a primary or a node of a cluster.
    pub async fn connect(options: &TargetOptions) -> Result<Self, TargetError> {
        let mut errors = Vec::new();
        for url in options.required("url")?.split(',') {
            match Self::discover(settings(url.trim(), options)?, options).await {
                Err(TargetError::Unavailable(error)) => errors.push(error),
                other => return other,
            }
        }
        Err(TargetError::Unavailable(errors.join("; ")))
    }

    pub fn node_of(&self, slot: Slot) -> usize {
        if self.is_cluster { self.owners[usize::from(slot)] } else { 0 }
    }

    /// Sends each command to the node of its slot, and returns the answers in the order of the commands.
    pub async fn run<T: FromRedisValue>(&self, commands: Vec<(Slot, Cmd)>) -> Result<Vec<T>, TargetError> {
        let nodes = Vec::from_iter(commands.iter().map(|(slot, _)| self.node_of(*slot)));
        let mut by_node = vec![Vec::new(); self.connections.len()];
        for (node, (_, command)) in nodes.iter().zip(commands) {
            by_node[*node].push(command);
        }

        let sent = Vec::from_iter(by_node.into_iter().enumerate().map(|(node, commands)| self.send(node, commands)));
        let mut answers = Vec::from_iter(try_join_all(sent).await?.into_iter().map(Vec::into_iter));
        nodes.into_iter().map(|node| parsed(answers[node].next().unwrap_or(Value::Nil))).collect()
    }

    /// Sends a pipeline. An answer can be an error.
    pub async fn send(&self, node: usize, commands: Vec<Cmd>) -> Result<Vec<Value>, TargetError> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }

        let mut pipeline = Pipeline::new();
        let count = commands.len();
        for command in commands {
            pipeline.add_command(command);
        }
        self.connections[node].clone().req_packed_commands(&pipeline, 0, count).await.map_err(failure)
    }

    async fn discover(seed: ConnectionInfo, options: &TargetOptions) -> Result<Self, TargetError> {
        let mut first = open(seed.clone(), options).await?;
        let hello: BTreeMap<String, Value> = cmd("HELLO").arg(2).query_async(&mut first).await.map_err(failure)?;
        let says = |name: &str, text: &str| hello.get(name) == Some(&Value::BulkString(text.into()));

        let mut nodes = Self { is_cluster: says("mode", "cluster"), ..Self::default() };
        if nodes.is_cluster {
            let ranges = cmd("CLUSTER").arg("SLOTS").query_async(&mut first).await.map_err(failure)?;
            for (host, port) in nodes.assign(ranges)? {
                nodes.connections.push(open(at_address(&seed, host, port), options).await?);
            }
        } else if says("role", "master") {
            nodes.connections.push(first);
        } else {
            return Err(TargetError::Unavailable(format!("Redis at {} is not a primary", seed.addr())));
        }

        for connection in &mut nodes.connections {
            nodes.script_hash = cmd("SCRIPT").arg("LOAD").arg(SCRIPT).query_async(connection).await.map_err(failure)?;
        }
        Ok(nodes)
    }

    /// Fills `owners` from the answer to `CLUSTER SLOTS`, and returns the addresses of the primaries.
    fn assign(&mut self, ranges: Vec<Vec<Value>>) -> Result<Vec<(Option<String>, u16)>, TargetError> {
        let mut addresses = Vec::new();
        let mut owners = vec![None; SLOTS.into()];
        for range in ranges {
            let [first, last, Value::Array(primary), ..] = &range[..] else { continue };
            let [host, port, ..] = &primary[..] else { continue };
            let address = (parsed(host.clone())?, parsed(port.clone())?);
            if !addresses.contains(&address) {
                addresses.push(address.clone());
            }

            let slots = parsed::<usize>(first.clone())?..=parsed(last.clone())?;
            owners.get_mut(slots).unwrap_or_default().fill(addresses.iter().position(|known| *known == address));
        }

        let owners: Option<_> = owners.into_iter().collect();
        self.owners =
            owners.ok_or_else(|| TargetError::unavailable("the Redis cluster has slots without a primary"))?;
        Ok(addresses)
    }
}

pub(super) fn parsed<T: FromRedisValue>(answer: Value) -> Result<T, TargetError> {
    let value = T::from_redis_value(answer.extract_error().map_err(failure)?);
    value.map_err(|_| TargetError::invalid("Redis sent an answer of an unexpected type; check the option url"))
}

fn failure(error: RedisError) -> TargetError {
    let text = format!("Redis: {error}");
    match error.code() {
        Some("FENCED") => TargetError::Fenced(Epoch(error.detail().and_then(|epoch| epoch.parse().ok()).unwrap_or(0))),
        Some("NOAUTH" | "NOPERM" | "WRONGPASS" | "WRONGTYPE" | "ERR") => TargetError::Invalid(text),
        _ if matches!(error.kind(), ErrorKind::AuthenticationFailed | ErrorKind::InvalidClientConfig) => {
            TargetError::Invalid(text)
        }
        _ => TargetError::Unavailable(text),
    }
}

fn settings(url: &str, options: &TargetOptions) -> Result<ConnectionInfo, TargetError> {
    let needs_tls = TLS_OPTIONS.iter().any(|name| options.get(name).is_some());
    let info = url.into_connection_info().ok().filter(|info| match info.addr() {
        ConnectionAddr::Tcp(..) => !needs_tls,
        ConnectionAddr::TcpTls { insecure, .. } => !insecure,
        _ => false,
    });
    let info = info.ok_or_else(|| {
        TargetError::invalid("the option url must be rediss://HOST:PORT, or redis://HOST:PORT if no TLS option is set")
    })?;

    let mut sign_in = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP2);
    if let Some(user) = options.get("user") {
        sign_in = sign_in.set_username(user);
    }
    if let Some(password) = options.get("password") {
        sign_in = sign_in.set_password(password);
    }
    Ok(info.set_redis_settings(sign_in).set_tcp_settings(TcpSettings::default().set_nodelay(true)))
}

/// A node that announces no host is on the host that was asked.
fn at_address(seed: &ConnectionInfo, announced_host: Option<String>, announced_port: u16) -> ConnectionInfo {
    let mut address = seed.addr().clone();
    if let ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } = &mut address {
        *port = announced_port;
        if let Some(announced) = announced_host.filter(|host| !host.is_empty()) {
            *host = announced;
        }
    }
    seed.clone().set_addr(address)
}

async fn open(info: ConnectionInfo, options: &TargetOptions) -> Result<MultiplexedConnection, TargetError> {
    let client = if matches!(info.addr(), ConnectionAddr::TcpTls { .. }) {
        // The library reads the PEM texts itself. This call reports mistakes in them as for other targets.
        options.tls()?;
        let pem = |name| options.get(name).map(Vec::from);
        let identity = pem("tls_certificate").zip(pem("tls_key"));
        let client_tls = identity.map(|(client_cert, client_key)| ClientTlsConfig { client_cert, client_key });
        Client::build_with_tls(info, TlsCertificates { client_tls, root_cert: pem("tls_ca") })
    } else {
        Client::open(info)
    };

    let config = AsyncConnectionConfig::new().set_connection_timeout(Some(CONNECT_TIMEOUT));
    let config = config.set_response_timeout(Some(RESPONSE_TIMEOUT));
    client.map_err(failure)?.get_multiplexed_async_connection_with_config(&config).await.map_err(failure)
}
