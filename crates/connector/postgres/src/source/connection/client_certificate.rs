//! A relay through which the PostgreSQL source presents a client certificate, because its replication library cannot do
//! that itself. The relay also verifies the name of a server that is reached at a separate address.
//!
//! The library connects without TLS to a port on the loopback interface, and a task passes its bytes to the server.
//!
//! Invariant: other processes of this machine cannot use the certificate. The task serves one connection, and only one
//! whose first message names a random database. It replaces that name by the real one.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use daybook_connector_api::sink::TargetOptions;
use daybook_connector_statements::options::{ConnectorOptions, PostgresConnection};
use daybook_net::TLS_READ_BYTES;
use daybook_world::platform;
use rustix::net::sockopt;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use uuid::Uuid;

use crate::source::CaptureError;
use crate::tls::client_tls;

/// Its length, and the code that asks for TLS.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
/// The same limit as in PostgreSQL.
const STARTUP_BYTES_MAX: usize = 10_000;
/// The library sends its first message at once. Another process must not block the port for long.
const STARTUP_TIME_MAX: Duration = Duration::from_secs(2);
const FAILURE_WAIT_MAX: Duration = Duration::from_millis(100);

/// Dropping it closes the connection to the server.
#[derive(Debug)]
pub(super) struct Relay(JoinSet<io::Result<()>>);

impl Relay {
    /// Connects to the one host of `connection`, and changes `connection` so that it leads to the relay.
    pub async fn start(options: &ConnectorOptions, connection: &mut PostgresConnection) -> Result<Self, CaptureError> {
        let tls = connector(options)?;
        let name = connection.get("host").or(connection.get("hostaddr")).unwrap_or_default().to_owned();
        let failed = |error: io::Error| CaptureError::new(format!("cannot connect to {name}: {error}"));

        let seconds = Some(number(connection, "connect_timeout", 0)?).filter(|seconds| *seconds > 0);
        let time_max = Duration::from_secs(seconds.unwrap_or(u32::MAX).into());
        let server = timeout(time_max, connect(&tls, &name, connection)).await;
        let server = server.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(failed)?;
        keep_alive(server.get_ref().0, connection)?;

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
        let database = connection.get("dbname").or(connection.get("user")).unwrap_or_default().to_owned();
        let secret = Uuid::new_v4().simple().to_string();
        connection.remove("hostaddr");
        connection.remove("sslnegotiation");
        connection.set("host", "127.0.0.1");
        connection.set("port", &listener.local_addr().map_err(failed)?.port().to_string());
        connection.set("sslmode", "disable");
        connection.set("dbname", &secret);

        let mut task = JoinSet::new();
        task.spawn(serve(listener, server, secret, database));
        Ok(Self(task))
    }

    /// Why the connection has ended. With TLS 1.3, a server refuses a certificate only after the handshake.
    pub async fn failure(&mut self) -> Option<CaptureError> {
        let error = timeout(FAILURE_WAIT_MAX, self.0.join_next()).await.ok()??.ok()?.err()?;
        let refusal = daybook_net::tls_error(&error)?;
        Some(
            CaptureError::new(format!("the server has ended the TLS connection: {refusal}"))
                .remedy("Check that the server's ssl_ca_file has the CA of the client certificate."),
        )
    }
}

fn connector(options: &ConnectorOptions) -> Result<TlsConnector, CaptureError> {
    let options = TargetOptions(options.values().clone());
    let tls = client_tls(&options).map_err(|error| CaptureError::new(error.to_string()))?;
    Ok(TlsConnector::from(Arc::new(tls.config())))
}

async fn connect(tls: &TlsConnector, name: &str, connection: &PostgresConnection) -> io::Result<TlsStream<TcpStream>> {
    let port: u16 = connection.get("port").unwrap_or_default().parse().map_err(io::Error::other)?;
    let mut tcp = TcpStream::connect((connection.get("hostaddr").unwrap_or(name), port)).await?;
    tcp.set_nodelay(true)?;

    tcp.write_all(&TLS_REQUEST).await?;
    if tcp.read_u8().await? != b'S' {
        return Err(io::Error::other("the server does not support TLS"));
    }
    tls.connect(ServerName::try_from(name.to_owned()).map_err(io::Error::other)?, tcp).await
}

/// The library would set these on its own socket, which does not leave this machine.
fn keep_alive(tcp: &TcpStream, connection: &PostgresConnection) -> Result<(), CaptureError> {
    let seconds = |name, default| number(connection, name, default).map(|seconds| Duration::from_secs(seconds.into()));
    let results = [
        sockopt::set_socket_keepalive(tcp, number(connection, "keepalives", 1)? != 0),
        sockopt::set_tcp_keepidle(tcp, seconds("keepalives_idle", 120)?),
        sockopt::set_tcp_keepintvl(tcp, seconds("keepalives_interval", 10)?),
        sockopt::set_tcp_keepcnt(tcp, number(connection, "keepalives_count", 3)?),
        platform().set_tcp_user_timeout(tcp.as_fd(), number(connection, "tcp_user_timeout", 0)?),
    ];
    if let Some(error) = results.into_iter().find_map(Result::err) {
        tracing::warn!(%error, "cannot set the keepalive parameters of a connection to PostgreSQL");
    }
    Ok(())
}

fn number(connection: &PostgresConnection, name: &str, default: u32) -> Result<u32, CaptureError> {
    let given = connection.get(name).map(str::parse).transpose();
    let given = given.map_err(|_| CaptureError::new(format!("{name} in the option connection must be a number")))?;
    Ok(given.unwrap_or(default))
}

async fn serve(
    listener: TcpListener,
    mut server: TlsStream<TcpStream>,
    secret: String,
    database: String,
) -> io::Result<()> {
    let (mut client, startup) = loop {
        let (mut client, _) = listener.accept().await?;
        if let Ok(Ok(message)) = timeout(STARTUP_TIME_MAX, read_startup(&mut client)).await
            && let Some(startup) = with_database(&message, &secret, &database)
        {
            break (client, startup);
        }
    };
    drop(listener);
    client.set_nodelay(true)?;
    server.write_all(&startup).await?;
    server.flush().await?;

    let (mut from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = tokio::io::split(server);
    let mut from_server = BufReader::with_capacity(TLS_READ_BYTES, from_server);
    tokio::select! {
        sent = tokio::io::copy(&mut from_client, &mut to_server) => sent.map(drop),
        received = tokio::io::copy_buf(&mut from_server, &mut to_client) => received.map(drop),
    }
}

/// The first message of a client, without its length.
async fn read_startup(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let bytes = client.read_u32().await? as usize;
    let mut message = vec![0; bytes.saturating_sub(4).min(STARTUP_BYTES_MAX)];
    client.read_exact(&mut message).await?;
    Ok(message)
}

/// The whole message for the server, or `None` if it lacks the secret.
fn with_database(message: &[u8], secret: &str, database: &str) -> Option<Vec<u8>> {
    let at = message.windows(secret.len()).position(|part| part == secret.as_bytes())?;
    let body = [&message[..at], database.as_bytes(), &message[at + secret.len()..]].concat();
    let bytes = u32::try_from(body.len() + 4).ok()?.to_be_bytes();
    Some([&bytes[..], &body[..]].concat())
}

#[cfg(test)]
mod tests;
