//! A connection to the database, for queries or for its changes.
//!
//! Both kinds have the same settings, so that a value has the same text whether it is copied or comes as a change.

use std::fmt::Write;

use daybook_source::{ConnectorOptions, DatabaseSource};
use pg_walstream::{PgReplicationConnection, PgResult};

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
        let inner = PgReplicationConnection::connect(&conninfo(&options, purpose)).map_err(from_server);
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

/// The complete connection string. Default timeouts come before the user's parameters, so that the user can override
/// them; other additions come after.
fn conninfo(options: &ConnectorOptions, purpose: Purpose) -> String {
    let given = options.text("connection").unwrap_or_default().trim_ascii();
    let before = [("connect_timeout", "10"), ("tcp_user_timeout", "60000")];
    let mut after = Vec::from_iter(options.text("password").map(|password| ("password", password.to_owned())));
    if purpose == Purpose::Replication {
        after.push(("replication", "database".to_owned()));
    }
    let mut text = String::new();
    if given.starts_with("postgresql://") || given.starts_with("postgres://") {
        // A question mark in the user information does not start the parameters.
        let authority = given.find("://").map_or(0, |at| at + 3);
        let user_end = given[authority..].find(['@', '/']).filter(|at| given[authority..][*at..].starts_with('@'));
        let from = authority + user_end.unwrap_or(0);
        let (head, parameters) = match given[from..].find('?') {
            Some(at) => (&given[..from + at], &given[from + at + 1..]),
            None => (given, ""),
        };
        text.push_str(head);
        let mut separator = '?';
        let mut add = |parameter: &str| {
            text.push(separator);
            text.push_str(parameter);
            separator = '&';
        };
        before.iter().for_each(|(name, value)| add(&format!("{name}={value}")));
        if !parameters.is_empty() {
            add(parameters);
        }
        after.iter().for_each(|(name, value)| add(&format!("{name}={}", percent_encoded(value))));
    } else {
        before.iter().for_each(|(name, value)| text.push_str(&format!("{name}={value} ")));
        text.push_str(given);
        after.iter().for_each(|(name, value)| text.push_str(&format!(" {name}='{}'", value.replace('\'', "''"))));
    }
    text
}

fn percent_encoded(value: &str) -> String {
    value.bytes().fold(String::new(), |mut text, byte| {
        match byte.is_ascii_alphanumeric() {
            true => text.push(byte.into()),
            false => write!(text, "%{byte:02X}").expect("writing to a String cannot fail"),
        }
        text
    })
}

/// Quotes text as an SQL string literal.
pub(crate) fn literal(text: &str) -> String {
    let quoted = text.replace('\'', "''");
    if quoted.contains('\\') { format!(" E'{}'", quoted.replace('\\', "\\\\")) } else { format!("'{quoted}'") }
}

#[cfg(test)]
mod tests;
