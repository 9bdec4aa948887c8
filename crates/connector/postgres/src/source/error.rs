//! Interprets the errors that PostgreSQL reports to the source.
//!
//! The replication library returns only a text, from which this file reads the SQLSTATE. That code says whether one
//! table must stop or the connection has failed. It also says whether the message can quote a row, and must therefore
//! stay out of the server's log.

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::TableName;
use daybook_text::sqlstate;
use pg_walstream::ReplicationError;

/// The SQLSTATEs and their classes whose messages describe connections, rights, objects and resources, but no rows.
const WITHOUT_VALUES: [&str; 14] =
    ["08", "0A", "25", "28", "3D", "3F", "40", "425", "427", "42P", "53", "55", "57", "58"];

/// The SQLSTATEs and their classes for which the server or the connection is the cause, whatever the statement reads.
const OF_SERVER: [&str; 4] = ["08", "40", "53", "57P"];

/// Reads the SQLSTATEs in the message of an error.
pub(crate) trait ServerError {
    /// Keeps a message of PostgreSQL that can quote a row out of the server's log.
    fn classified(self) -> Self;

    /// Whether PostgreSQL refused with this SQLSTATE.
    fn is(&self, sqlstate: &str) -> bool;

    /// Whether PostgreSQL refused one statement, and would run others.
    fn is_about_statement(&self) -> bool;

    /// The remedy if reading this table has failed, if one is known.
    fn remedy_for_reading(&self, table: &TableName) -> Option<String>;
}

impl ServerError for CaptureError {
    fn classified(mut self) -> Self {
        let quotes_data = !sqlstates(&self.what).all(|code| WITHOUT_VALUES.iter().any(|class| code.starts_with(class)));
        self.quotes_data |= quotes_data;
        self
    }

    fn is_about_statement(&self) -> bool {
        sqlstates(&self.what).next().is_some_and(|code| !OF_SERVER.iter().any(|class| code.starts_with(class)))
    }

    fn remedy_for_reading(&self, table: &TableName) -> Option<String> {
        let grant = || format!("GRANT USAGE on its schema and SELECT ON {table} to the user of the source.");
        self.is(sqlstate::INSUFFICIENT_PRIVILEGE).then(grant)
    }

    fn is(&self, sqlstate: &str) -> bool {
        let written = [format!("SQLSTATE {sqlstate}"), format!("[{sqlstate}]")];
        written.iter().any(|written| self.what.contains(written))
    }
}

fn sqlstates(message: &str) -> impl Iterator<Item = &str> {
    let codes = [("SQLSTATE ", ')'), ("[", ']')].into_iter().flat_map(move |(start, end)| {
        message.split(start).skip(1).filter_map(move |rest| Some(rest.split_once(end)?.0))
    });
    codes.filter(|code| code.len() == 5 && code.bytes().all(|byte| byte.is_ascii_alphanumeric()))
}

pub(crate) fn from_server(error: ReplicationError) -> CaptureError {
    let mut error = CaptureError::new(match error {
        ReplicationError::TransientConnection(text)
        | ReplicationError::PermanentConnection(text)
        | ReplicationError::ReplicationConnection(text)
        | ReplicationError::Authentication(text)
        | ReplicationError::ReplicationSlot(text)
        | ReplicationError::Protocol(text)
        | ReplicationError::Config(text)
        | ReplicationError::Timeout(text)
        | ReplicationError::Backend(text) => text,
        other => other.to_string(),
    });

    // The library sometimes puts the code first, in brackets. The server's log takes it only from the usual form.
    let first = error.what.strip_prefix('[').and_then(|rest| Some(rest.split_once("] ")?.0));
    if let Some(code) = first.filter(|code| code.len() == 5 && !error.what.contains("(SQLSTATE ")) {
        error.what = format!("{} (SQLSTATE {code})", error.what);
    }

    if error.what.contains("row-level security") {
        error.remedy("ALTER ROLE … BYPASSRLS for the user of the source.")
    } else {
        error
    }
}

#[cfg(test)]
mod tests;
