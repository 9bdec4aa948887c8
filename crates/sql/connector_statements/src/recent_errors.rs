//! The errors that a source, a view or a sink remembers after it has recovered.
//!
//! Suppose that a target refuses writes for an hour at night. In the morning, the operator needs the time and the cause. But the
//! text of such an error can quote a row, and an erasure could not find that row in a text.
//!
//! Invariant: nothing here contains a value of a row. Of a text that can quote one, only the code of the error is kept. So the
//! list can be stored in the log, and an erasure need not visit it.

use daybook_types::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

const ERRORS_MAX: usize = 16;
const MESSAGE_CHARS_MAX: usize = 400;
/// An equal error within this time is a repeat. It exceeds the longest pause between two attempts.
const REPEAT_MS_MAX: i64 = 10 * 60 * 1000;
const CODE_BYTES_MAX: usize = 48;
const NOT_KEPT: &str = "the text can quote a row, so it is not kept";

/// The words after which a message of a connector has the status of an HTTP response.
const HTTP_MARKERS: [&str; 6] = [
    "receiver answered ",
    "server answered ",
    "server answered with status ",
    "ClickHouse answered ",
    "catalog answered ",
    "registry answered ",
];

/// The meanings of frequent SQLSTATEs. A code comes before its class.
const MEANINGS: [(&str, &str); 20] = [
    ("08", "the connection has failed"),
    ("22003", "a number is out of range"),
    ("22012", "division by zero"),
    ("22P02", "a text cannot be converted to its type"),
    ("22", "a value is invalid"),
    ("23", "a row violates a constraint"),
    ("25006", "the database is read-only"),
    ("28", "the sign-in was refused"),
    ("40P01", "a deadlock was detected"),
    ("40", "the transaction was rolled back"),
    ("42501", "a right is missing"),
    ("42703", "a column does not exist"),
    ("42P01", "a table does not exist"),
    ("53100", "the disk is full"),
    ("53", "the database lacks resources"),
    ("54", "a limit was exceeded"),
    ("55P03", "another transaction holds a lock"),
    ("57014", "the statement was cancelled"),
    ("57", "the database is stopping, or has ended the session"),
    ("P0", "a trigger or a function has raised an error"),
];

/// Ordered by their last occurrence. Only the latest ones are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentErrors(Vec<RecentError>);

/// An error and its repeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentError {
    pub first: TimestampMs,
    pub last: TimestampMs,
    pub count: u64,
    /// See [`error_code`].
    pub code: Option<String>,
    pub message: String,
    /// Set if it has stopped only this table of a source.
    pub table: Option<String>,
    /// Where it has last occurred. `None` for a view, because each member has its own.
    pub member: Option<NodeId>,
}

impl RecentErrors {
    /// Adds an error, or counts it as a repeat.
    pub fn note(&mut self, mut error: RecentError) {
        let is_repeated = |known: &RecentError| {
            (&known.code, &known.message, &known.table) == (&error.code, &error.message, &error.table)
                && error.last.0.saturating_sub(known.last.0) <= REPEAT_MS_MAX
        };
        if let Some(index) = self.0.iter().rposition(is_repeated) {
            let known = self.0.remove(index);
            error.first = known.first;
            error.count = error.count.saturating_add(known.count);
        }

        self.0.push(error);
        self.0.drain(..self.0.len().saturating_sub(ERRORS_MAX));
    }

    pub fn all(&self) -> &[RecentError] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each error, and whether it has ended. `is_failing` says whether the whole object, or one of its tables, fails now.
    /// In that case, only the last of its errors continues.
    pub fn with_ends(&self, is_failing: impl Fn(Option<&str>) -> bool) -> Vec<(RecentError, bool)> {
        let with_end = |(index, error): (usize, &RecentError)| {
            let has_successor = self.0[index + 1..].iter().any(|later| later.table == error.table);
            (error.clone(), has_successor || !is_failing(error.table.as_deref()))
        };
        self.0.iter().enumerate().map(with_end).collect()
    }
}

impl RecentError {
    /// An error with this text. If that `can_quote_rows`, only its code is kept.
    pub fn new(time: TimestampMs, text: &str, can_quote_rows: bool) -> Self {
        let code = error_code(text);
        let message = if can_quote_rows {
            let sqlstate = code.as_deref().and_then(|code| code.strip_prefix("SQLSTATE ")).unwrap_or_default();
            let meaning = MEANINGS.iter().find(|(prefix, _)| sqlstate.starts_with(prefix));
            meaning.map_or_else(|| NOT_KEPT.to_owned(), |(_, meaning)| format!("{meaning}; {NOT_KEPT}"))
        } else {
            text.chars().take(MESSAGE_CHARS_MAX).collect()
        };
        Self { first: time, last: time, count: 1, code, message, table: None, member: None }
    }
}

/// The code in the text of an error, such as `SQLSTATE 55P03`, `MySQL error 1045`, `Kafka error NOT_LEADER_OR_FOLLOWER` or
/// `HTTP 503`. It may be logged even if the text can quote a row.
pub fn error_code(text: &str) -> Option<String> {
    http_status(text)
        .or_else(|| ["SQLSTATE ", "MySQL error ", "Kafka error "].iter().find_map(|kind| in_parentheses(text, kind)))
}

/// The status precedes the body of the response, so the first marker counts.
fn http_status(text: &str) -> Option<String> {
    let after = |marker: &&str| {
        let start = text.find(marker)? + marker.len();
        let status = text.get(start..start + 3)?.parse::<u16>().ok().filter(|status| (100..600).contains(status))?;
        Some((start, status))
    };
    HTTP_MARKERS.iter().filter_map(after).min().map(|(_, status)| format!("HTTP {status}"))
}

/// Such a code follows the message of the other system, so the last one counts.
fn in_parentheses(text: &str, kind: &str) -> Option<String> {
    let (_, rest) = text.rsplit_once(&format!("({kind}"))?;
    let (code, _) = rest.split_once(')')?;
    let is_allowed = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    let is_code = (1..=CODE_BYTES_MAX).contains(&code.len()) && code.bytes().all(is_allowed);
    is_code.then(|| format!("{kind}{code}"))
}

#[cfg(test)]
mod tests;
