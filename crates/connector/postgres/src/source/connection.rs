//! A connection of the source to PostgreSQL, either for queries or for the change stream.
//!
//! This file chooses the primary among the hosts, and sets up TLS and the session. It uses the replication library,
//! whose calls block the thread.
//!
//! Both kinds of connection have the same settings, so that a value has the same text whether it is copied or comes as
//! a change.

mod client_certificate;

use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::fd::AsRawFd;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use daybook_bucket::{RdsError, RdsSignIn};
use daybook_connector_statements::options::PostgresConnection;
use daybook_connector_statements::source::{ChosenServer, ConnectorOptions, DatabaseSource};
use daybook_net::{Pem, system_certificates};
use daybook_world::platform;
use pg_walstream::{PgReplicationConnection, PgResult, parse_lsn};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use self::client_certificate::Relay;
use crate::source::CaptureError;
use crate::source::error::from_server;

/// The settings that affect the text form of values.
const SETTINGS: [&str; 6] = [
    "datestyle = 'ISO, YMD'",
    "intervalstyle = 'postgres'",
    "timezone = 'UTC'",
    "extra_float_digits = 3",
    "bytea_output = 'hex'",
    "lc_monetary = 'C'",
];

/// A frozen or disconnected leader keeps the slot from its successor until this timeout, which is 60 s by default. A
/// running source reports every second. A value that was set for the role or the connection is kept.
const SHORTEN_SENDER_TIMEOUT: &str = "SELECT set_config(name, '6s', false) FROM pg_settings
    WHERE name = 'wal_sender_timeout' AND source NOT IN ('user', 'database user', 'client')";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Queries,
    Replication,
}

/// Calls block the thread and notify the runtime, which must therefore be multi-threaded.
pub(crate) struct Connection {
    pub inner: PgReplicationConnection,
    pub server: ChosenServer,
    pub is_standby: bool,
    _relay: Option<Relay>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

impl Connection {
    /// Connects to the server that the source has chosen, or else to the primary among its hosts.
    pub fn open(source: &DatabaseSource, purpose: Purpose) -> Result<Self, CaptureError> {
        let Some(chosen) = &source.server else { return Self::open_preferring(source, purpose, |_| Ok(true)) };
        let connection = Self::open_host(source, chosen.host, purpose)?;
        if connection.server != *chosen {
            return Err(CaptureError::new("the server has restarted, or its address leads to another server now")
                .remedy("If this repeats, connect to one server, not to a load balancer."));
        }
        Ok(connection)
    }

    /// Connects to the first primary that `is_preferred`, or else to the first primary. A single host can be a standby.
    pub fn open_preferring(
        source: &DatabaseSource,
        purpose: Purpose,
        is_preferred: impl Fn(&mut Self) -> Result<bool, CaptureError>,
    ) -> Result<Self, CaptureError> {
        let hosts = host_count(&PostgresConnection::of_options(source.resolve()?.values())?)?;
        if hosts == 1 {
            return Self::open_host(source, 0, purpose);
        }

        let mut fallback = None;
        let mut problems = Vec::new();
        for host in 0..hosts {
            match Self::open_host(source, host, purpose) {
                Ok(connection) if connection.is_standby => problems.push(format!("host {} is a standby", host + 1)),
                Ok(mut connection) => match is_preferred(&mut connection)? {
                    true => return Ok(connection),
                    false => fallback = fallback.or(Some(connection)),
                },
                Err(error) => problems.push(format!("host {}: {error}", host + 1)),
            }
        }
        fallback.ok_or_else(|| CaptureError::new(format!("cannot connect to a primary: {}", problems.join("; "))))
    }

    fn open_host(source: &DatabaseSource, host: usize, purpose: Purpose) -> Result<Self, CaptureError> {
        let options = source.resolve()?;
        let connected = connect(source, &options, host, purpose);
        let (inner, relay) = connected.map_err(|error| CaptureError { what: options.redact(&error.what), ..error })?;

        let mut connection = Self { inner, server: ChosenServer::default(), is_standby: false, _relay: relay };
        for setting in SETTINGS {
            connection.query(&format!("SET {setting}"))?;
        }
        // A query then fails instead of omitting rows.
        connection.query("SET row_security = off")?;
        // PostgreSQL overestimates recursive queries of the catalog, and would compile them each time.
        connection.query("SET jit = off")?;
        if purpose == Purpose::Replication {
            connection.query(SHORTEN_SENDER_TIMEOUT)?;
        }

        let server = connection.query("SELECT pg_postmaster_start_time(), pg_is_in_recovery()")?;
        connection.server = ChosenServer { host, identity: server.get_value(0, 0).unwrap_or_default() };
        connection.is_standby = server.get_value(0, 1).as_deref() == Some("t");
        Ok(connection)
    }

    /// Runs a statement, and blocks until it has the result. Rows are numbered from 0, as are their columns.
    pub fn query(&mut self, sql: &str) -> Result<PgResult, CaptureError> {
        self.inner.exec(sql).map_err(from_server)
    }

    /// Runs a query, and returns its rows as text, with `None` for NULL.
    pub fn rows(&mut self, sql: &str) -> Result<Vec<Vec<Option<String>>>, CaptureError> {
        let result = self.query(sql)?;
        let row = |row| (0..result.nfields()).map(|column| result.get_value(row, column)).collect();
        Ok((0..result.ntuples()).map(row).collect())
    }

    /// The only value of the only row.
    pub fn value(&mut self, sql: &str) -> Result<Option<String>, CaptureError> {
        Ok(self.query(sql)?.get_value(0, 0))
    }

    /// The end of the WAL. It includes the commits with `synchronous_commit = off`, which are visible before they are written.
    pub fn wal_end(&mut self) -> Result<u64, CaptureError> {
        let end = self.value(
            "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END",
        )?;
        parse_lsn(&end.unwrap_or_default()).map_err(from_server)
    }

    /// The major version.
    pub fn version(&self) -> i32 {
        self.inner.server_version() / 10_000
    }
}

fn connect(
    source: &DatabaseSource,
    options: &ConnectorOptions,
    host: usize,
    purpose: Purpose,
) -> Result<(PgReplicationConnection, Option<Relay>), CaptureError> {
    let mut connection = PostgresConnection::of_options(options.values())?;
    select_host(&mut connection, host);
    use_aws_token(source, options, &mut connection)?;
    refuse_unsupported(&connection)?;
    connection.set_default("tcp_user_timeout", "60000");
    if purpose == Purpose::Replication {
        connection.set("replication", "database");
    }

    let has_certificate = options.contains("tls_certificate") || options.contains("tls_key");
    // The library would compare the server's certificate with the address instead of the name.
    let has_name_and_address = connection.get("host").is_some() && connection.get("hostaddr").is_some();
    let needs_relay = has_certificate || (has_name_and_address && connection.get("sslmode") == Some("verify-full"));
    let mut relay = needs_relay.then(|| wait(Relay::start(options, &mut connection))).transpose()?;

    // The library takes CAs only from a file. It must stay open until the connection is made.
    let verifies = matches!(connection.get("sslmode"), Some("verify-ca" | "verify-full"));
    let roots = verifies.then(|| file_of_roots(options)).transpose()?;
    if let Some(roots) = &roots {
        connection.set("sslrootcert", &format!("/dev/fd/{}", roots.as_raw_fd()));
    }
    match PgReplicationConnection::connect(&connection.text(|value| value.replace('\'', "''"))) {
        Ok(inner) => Ok((inner, relay)),
        Err(error) => Err(relay.as_mut().and_then(|relay| wait(relay.failure())).unwrap_or_else(|| from_server(error))),
    }
}

/// As in libpq, the lists have one entry for each host, but one port can apply to all.
fn host_count(connection: &PostgresConnection) -> Result<usize, CaptureError> {
    let [names, addresses, ports] =
        ["host", "hostaddr", "port"].map(|name| connection.get(name).map(|list| list.split(',').count()));
    let hosts = names.or(addresses).unwrap_or(1);
    if addresses.is_some_and(|count| count != hosts) || ports.is_some_and(|count| count != hosts && count != 1) {
        return Err(CaptureError::new("host, hostaddr and port in the option connection have different lengths")
            .remedy("Give one value for each host, or one port for all."));
    }
    Ok(hosts)
}

/// Keeps only one entry of each list. The result has a port.
fn select_host(connection: &mut PostgresConnection, host: usize) {
    for name in ["host", "hostaddr", "port"] {
        let list = connection.remove(name).unwrap_or_default();
        if let Some(value) = list.split(',').cycle().nth(host).filter(|value| !value.is_empty()) {
            connection.set(name, value);
        }
    }
    connection.set_default("port", "5432");
}

/// With `auth = 'aws_iam'`, makes a new token the password.
fn use_aws_token(
    source: &DatabaseSource,
    options: &ConnectorOptions,
    connection: &mut PostgresConnection,
) -> Result<(), CaptureError> {
    let failed = |error: RdsError| CaptureError::new(error.to_string());
    let sign_in = RdsSignIn::of_options(options.values(), source.may_use_aws_role()).map_err(failed)?;
    let Some(sign_in) = sign_in else { return Ok(()) };

    let (host, port, user) = connection.only_endpoint()?;
    let token = wait(sign_in.token(host, port, user)).map_err(failed)?;
    connection.set("password", &token);
    Ok(())
}

/// Blocks the thread, as the library does.
fn wait<T>(work: impl Future<Output = T>) -> T {
    block_in_place(|| Handle::current().block_on(work))
}

/// Refuses what a sink accepts but the replication library cannot do.
fn refuse_unsupported(connection: &PostgresConnection) -> Result<(), CaptureError> {
    if connection.get("channel_binding") == Some("require") {
        return Err(CaptureError::new("a PostgreSQL source does not support channel_binding=require")
            .remedy("Remove it, and use sslmode=verify-full."));
    }
    Ok(())
}

/// A file in memory with `tls_ca`, or else with the CAs of the operating system.
fn file_of_roots(options: &ConnectorOptions) -> Result<File, CaptureError> {
    let given = options.text("tls_ca").map(|text| Pem::of_option("tls_ca", text).certificates()).transpose();
    let given = given.map_err(|error| CaptureError::new(error.to_string()))?;

    let write = || -> io::Result<File> {
        let mut file = platform().anonymous_file()?;
        for certificate in given.as_deref().unwrap_or_else(|| system_certificates()) {
            let encoded = BASE64_STANDARD.encode(certificate);
            writeln!(file, "-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----")?;
        }
        // On macOS, the library reads from the position of this descriptor.
        file.rewind()?;
        Ok(file)
    };
    write().map_err(|error| CaptureError::new(format!("cannot prepare the trusted certificates: {error}")))
}

/// Quotes text as an SQL string literal.
pub(crate) fn literal(text: &str) -> String {
    let quoted = text.replace('\'', "''");
    if quoted.contains('\\') { format!(" E'{}'", quoted.replace('\\', "\\\\")) } else { format!("'{quoted}'") }
}

#[cfg(test)]
mod tests;
