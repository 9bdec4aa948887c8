//! A connection to the database, for queries or for its changes.
//!
//! Both kinds have the same settings, so that a value has the same text whether it is copied or comes as a change.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use daybook_net::{Pem, system_certificates};
use daybook_options::PostgresConnection;
use daybook_source::{ConnectorOptions, DatabaseSource};
use pg_walstream::{PgReplicationConnection, PgResult};
use rustix::fs::{MemfdFlags, memfd_create};

use crate::CaptureError;
use crate::error::from_server;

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
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

impl Connection {
    pub fn open(source: &DatabaseSource, purpose: Purpose) -> Result<Self, CaptureError> {
        let options = source.resolve()?;
        let inner = connect(&options, purpose);
        let inner = inner.map_err(|error| CaptureError { what: options.redact(&error.what), ..error })?;

        let mut connection = Self { inner };
        for setting in SETTINGS {
            connection.query(&format!("SET {setting}"))?;
        }
        // A query then fails instead of omitting rows.
        connection.query("SET row_security = off")?;
        if purpose == Purpose::Replication {
            connection.query(SHORTEN_SENDER_TIMEOUT)?;
        }
        Ok(connection)
    }

    /// Rows are numbered from 0, as are their columns.
    pub fn query(&mut self, sql: &str) -> Result<PgResult, CaptureError> {
        self.inner.exec(sql).map_err(from_server)
    }

    /// Each row as texts.
    pub fn rows(&mut self, sql: &str) -> Result<Vec<Vec<Option<String>>>, CaptureError> {
        let result = self.query(sql)?;
        let row = |row| (0..result.nfields()).map(|column| result.get_value(row, column)).collect();
        Ok((0..result.ntuples()).map(row).collect())
    }

    /// The only value of the only row.
    pub fn value(&mut self, sql: &str) -> Result<Option<String>, CaptureError> {
        Ok(self.query(sql)?.get_value(0, 0))
    }

    /// The major version.
    pub fn version(&self) -> i32 {
        self.inner.server_version() / 10_000
    }
}

fn connect(options: &ConnectorOptions, purpose: Purpose) -> Result<PgReplicationConnection, CaptureError> {
    let mut connection = PostgresConnection::of_options(options.values())?;
    refuse_unsupported(options, &connection)?;
    connection.set_default("tcp_user_timeout", "60000");
    if purpose == Purpose::Replication {
        connection.set("replication", "database");
    }

    // The library takes CAs only from a file. It must stay open until the connection is made.
    let verifies = matches!(connection.get("sslmode"), Some("verify-ca" | "verify-full"));
    let roots = verifies.then(|| file_of_roots(options)).transpose()?;
    if let Some(roots) = &roots {
        connection.set("sslrootcert", &format!("/proc/self/fd/{}", roots.as_raw_fd()));
    }
    PgReplicationConnection::connect(&connection.text(|value| value.replace('\'', "''"))).map_err(from_server)
}

/// Refuses what a sink accepts but the replication library cannot do.
fn refuse_unsupported(options: &ConnectorOptions, connection: &PostgresConnection) -> Result<(), CaptureError> {
    let refused = |what: &str, remedy: &str| {
        Err(CaptureError::new(format!("a PostgreSQL source does not support {what}")).remedy(remedy))
    };

    if options.contains("tls_certificate") || options.contains("tls_key") {
        return refused("client certificates", "Remove sslcert and sslkey, and sign in with a password.");
    }
    if connection.get("channel_binding") == Some("require") {
        return refused("channel_binding=require", "Remove it, and use sslmode=verify-full.");
    }
    // The library would compare the certificate with the address instead of the name.
    let has_name_and_address = connection.get("host").is_some() && connection.get("hostaddr").is_some();
    if has_name_and_address && connection.get("sslmode") == Some("verify-full") {
        return refused("both host and hostaddr when it verifies the server's name", "Remove hostaddr.");
    }
    Ok(())
}

/// A file in memory with `tls_ca`, or else with the CAs of the operating system.
fn file_of_roots(options: &ConnectorOptions) -> Result<File, CaptureError> {
    let given = options.text("tls_ca").map(|text| Pem::of_option("tls_ca", text).certificates()).transpose();
    let given = given.map_err(|error| CaptureError::new(error.to_string()))?;

    let write = || -> io::Result<File> {
        let mut file = File::from(memfd_create("roots", MemfdFlags::CLOEXEC)?);
        for certificate in given.as_deref().unwrap_or_else(|| system_certificates()) {
            let encoded = BASE64_STANDARD.encode(certificate);
            writeln!(file, "-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----")?;
        }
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
