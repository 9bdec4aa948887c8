//! The settings of a session, which a client changes with `SET`, such as `TimeZone`, `search_path` and `daybook.token`.
//!
//! One table declares each setting with its default and its allowed values. Some of PostgreSQL's settings exist only
//! because drivers read or set them. As in PostgreSQL, a name with a period is free for applications, and the changes
//! of some settings are *reported*: the protocol sends them to the client without a request.
//!
//! A *token* is a text that identifies a position in the log. With the token of a write, a later query waits until that
//! write is visible.

mod time_zone;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::Stage;
use daybook_query::{QuerySettings, SqlError};
use daybook_statement::ROLE;
use daybook_text::sqlstate;
use hashbrown::HashMap;
use serde::{Deserialize, Serialize};

pub(crate) use self::time_zone::checked_time_zone;
use self::time_zone::zone;

/// The setting that shows the mode of the transaction.
pub(crate) const TRANSACTION_READ_ONLY: &str = "transaction_read_only";

/// Shows the server setting `sql.log_min_duration_statement_ms`.
const LOG_MIN_DURATION: &str = "log_min_duration_statement";

/// The setting with the claims of the JWT with which the client has signed in. PostgREST has the same name.
const CLAIMS: &str = "request.jwt.claims";
/// Policies trust the settings that begin with this, so a client cannot change them.
const TOKEN_PREFIX: &str = "request.jwt.";

/// The names and values of one session. Each plan and each savepoint can have a copy of them.
const BYTES_MAX: usize = 64 * 1024;

/// By the name in [`ROWS`]. The settings of an application have a period in their name, which is stored in lower case.
/// Even a read by key looks up about 20 of them, which takes too long in a tree.
type Values = HashMap<Cow<'static, str>, String>;

/// A setting's name, default, description and allowed values.
struct Row {
    name: &'static str,
    default: &'static str,
    about: &'static str,
    kind: Kind,
    /// Whether the value and its changes are reported to clients.
    reported: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Text,
    Boolean,
    /// A duration in milliseconds unless a unit is written.
    Milliseconds,
    Integer {
        min: i64,
        max: i64,
    },
    Zone,
    /// Only the default style, in any of its spellings.
    DateStyle,
    /// How far a write must have come before it is acknowledged, such as `durable` or `applied`.
    Stage,
    /// One of these values, ignoring case.
    Choice(&'static [&'static str]),
    /// One of these names for the same value, ignoring case.
    OneOf(&'static [&'static str]),
    /// Read-only.
    Fixed,
}

const fn row(name: &'static str, default: &'static str, kind: Kind, about: &'static str) -> Row {
    Row { name, default, about, kind, reported: false }
}

const fn reported(name: &'static str, default: &'static str, kind: Kind, about: &'static str) -> Row {
    Row { name, default, about, kind, reported: true }
}

const ROWS: &[Row] = &[
    row(
        "hnsw.ef_search",
        "100",
        Kind::Integer { min: 1, max: 1000 },
        "How many near vectors a search in an hnsw index keeps. With more, it is slower and misses fewer.",
    ),
    row(
        "daybook.token",
        "",
        Kind::Text,
        "The token of a write, or 'sources': every later SELECT waits until that write, or all that the captured \
         databases have committed, is visible.",
    ),
    row("daybook.ack", "applied", Kind::Stage, "The acknowledgement stage that CREATE, ALTER and DROP wait for."),
    row(
        "daybook.wait_ms",
        "10000",
        Kind::Milliseconds,
        "How long a statement waits for its token, or for a view to catch up.",
    ),
    row(
        "daybook.source_lag_ms_max",
        "300000",
        Kind::Milliseconds,
        "For how long a query may omit changes of a source that a table or a view is still processing. With 0, it waits.",
    ),
    row(
        "daybook.snapshot_per_query",
        "off",
        Kind::Boolean,
        "Each query of a READ ONLY transaction chooses its own LSN, unless the transaction names an isolation level.",
    ),
    row(
        "daybook.stale_reads",
        "off",
        Kind::Boolean,
        "Read views immediately instead of waiting until they are current.",
    ),
    row(
        "daybook.rebuild",
        "off",
        Kind::Boolean,
        "Recompute a view from the log when the requested LSN is not in its history.",
    ),
    row(
        "daybook.allow_incomplete",
        "off",
        Kind::Boolean,
        "Read the rows that a captured table has, although they are incomplete or can be wrong.",
    ),
    row(
        "daybook.partial_history",
        "off",
        Kind::Boolean,
        "Let AS OF use the remaining records if some have been removed.",
    ),
    row(
        "daybook.on_error",
        "fail",
        Kind::Choice(&["fail", "skip"]),
        "What a query does with a row over which an expression fails.",
    ),
    row(
        "daybook.allow_data_loss",
        "off",
        Kind::Boolean,
        "Let a statement rebuild or drop a view although some of its input has been removed.",
    ),
    row(
        "daybook.batch_rows",
        "8192",
        Kind::Integer { min: 1, max: 8192 },
        "How many rows a query processes at a time. Small values are for tests.",
    ),
    row(
        "daybook.fast_path",
        "on",
        Kind::Boolean,
        "Run queries that read a few rows by keys or indexes without planning each execution. Off is for tests.",
    ),
    row(
        "daybook.lsn",
        "",
        Kind::Fixed,
        "The LSN of this session's last result; before the first result, the log's LSN.",
    ),
    row("daybook.last_token", "", Kind::Fixed, "The token for daybook.lsn."),
    reported("application_name", "", Kind::Text, "The name of the client application."),
    reported("client_encoding", "UTF8", Kind::OneOf(&["UTF8", "unicode", "SQL_ASCII"]), "Text is encoded as UTF-8."),
    reported("DateStyle", "ISO, MDY", Kind::DateStyle, "Dates are displayed in ISO 8601 format."),
    reported("IntervalStyle", "postgres", Kind::OneOf(&["postgres"]), "The display format of intervals."),
    reported("TimeZone", "UTC", Kind::Zone, "The time zone for reading and displaying timestamps."),
    reported("integer_datetimes", "on", Kind::Fixed, "Times are stored as integer microseconds."),
    reported("is_superuser", "off", Kind::Fixed, "Always off; pg_roles shows whether the user is an administrator."),
    reported("in_hot_standby", "off", Kind::Fixed, "Whether this server is a follower in a cluster."),
    reported("default_transaction_read_only", "off", Kind::Boolean, "Whether new transactions are read-only."),
    reported("scram_iterations", "4096", Kind::Fixed, "Reported for client compatibility."),
    reported("search_path", "\"$user\", public", Kind::Text, "The schemas in which names are looked up."),
    reported("server_encoding", "UTF8", Kind::Fixed, "Text is encoded as UTF-8."),
    reported("server_version", "16.0", Kind::Fixed, "The PostgreSQL version that this server emulates."),
    reported("session_authorization", "", Kind::Fixed, "The name of the session user."),
    reported(
        "standard_conforming_strings",
        "on",
        Kind::OneOf(&["on"]),
        "Backslashes in strings are treated literally.",
    ),
    row("server_version_num", "160000", Kind::Fixed, "The server version as an integer."),
    row("bytea_output", "hex", Kind::OneOf(&["hex"]), "The output format of bytea."),
    row("check_function_bodies", "on", Kind::Boolean, "Accepted for client compatibility."),
    row("client_min_messages", "notice", Kind::Text, "With warning or error, queries send no notices."),
    row(
        "default_transaction_isolation",
        "repeatable read",
        Kind::Text,
        "Every transaction reads one state of the log.",
    ),
    row("escape_string_warning", "on", Kind::Boolean, "Accepted for client compatibility."),
    row(
        "extra_float_digits",
        "1",
        Kind::Integer { min: -15, max: 3 },
        "Floats are displayed in the shortest form that preserves their value.",
    ),
    row("idle_in_transaction_session_timeout", "0", Kind::Milliseconds, "Accepted for client compatibility."),
    row("jit", "off", Kind::Boolean, "Accepted for client compatibility."),
    row("lc_collate", "C", Kind::Fixed, "Text is sorted in byte order."),
    row("lc_ctype", "C.UTF-8", Kind::Fixed, "Character classes follow Unicode."),
    row("lc_messages", "C", Kind::Text, "Messages are in English."),
    row("lc_monetary", "C", Kind::Text, "Accepted for client compatibility."),
    row("lc_numeric", "C", Kind::Text, "Accepted for client compatibility."),
    row("lc_time", "C", Kind::Text, "Accepted for client compatibility."),
    row("lock_timeout", "0", Kind::Milliseconds, "The longest wait for an advisory lock; 0 disables the timeout."),
    row(LOG_MIN_DURATION, "-1", Kind::Fixed, "The server logs statements that take this long; -1 if it logs none."),
    row("max_identifier_length", "249", Kind::Fixed, "The maximum identifier length."),
    row("password_encryption", "scram-sha-256", Kind::OneOf(&["scram-sha-256"]), "How passwords are stored."),
    row(ROLE, "none", Kind::Text, "The role whose rights the session uses instead of those of its user."),
    row("row_security", "on", Kind::Boolean, "If off, a statement fails instead of applying row policies."),
    row(
        "statement_timeout",
        "0",
        Kind::Milliseconds,
        "Cancels a statement that runs longer than this; 0 disables the timeout.",
    ),
    row("synchronize_seqscans", "on", Kind::Boolean, "Accepted for client compatibility."),
    row("transaction_isolation", "repeatable read", Kind::Text, "Every transaction reads one state of the log."),
    row(TRANSACTION_READ_ONLY, "off", Kind::Boolean, "Whether the transaction is read-only. Also on for a follower."),
    row("ssl_renegotiation_limit", "0", Kind::Text, "Accepted for client compatibility."),
];

/// The settings of one session.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    values: Values,
    /// The values that RESET restores.
    initial: Arc<Values>,
    last_reported: BTreeMap<&'static str, String>,
    /// Whether there may be changes not yet reported to the client.
    has_unreported: bool,
}

/// Which plans a change of the settings makes invalid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AffectedPlans {
    None,
    /// Those that have the value of a setting of the application as a constant.
    WithSettings,
    All,
}

/// The settings of a session that differ from the defaults, without the claims of its JWT.
#[derive(Serialize, Deserialize)]
pub(crate) struct ChangedSettings(Vec<(Cow<'static, str>, String)>);

impl ChangedSettings {
    /// Omits the token, for a statement whose position is already chosen.
    pub fn without_token(mut self) -> Self {
        self.0.retain(|(name, _)| name != "daybook.token");
        self
    }
}

impl Settings {
    pub fn new(user: &str, application: &str, wait: Duration) -> Self {
        let mut initial: Values = ROWS.iter().map(|row| (row.name.into(), row.default.to_owned())).collect();
        initial.insert("application_name".into(), application.to_owned());
        initial.insert("session_authorization".into(), user.to_owned());
        initial.insert("daybook.wait_ms".into(), wait.as_millis().to_string());
        Self {
            values: initial.clone(),
            initial: Arc::new(initial),
            last_reported: BTreeMap::new(),
            has_unreported: true,
        }
    }

    pub fn with_log_min_duration(mut self, duration: Option<Duration>) -> Self {
        for values in [&mut self.values, Arc::make_mut(&mut self.initial)] {
            values.extend(duration.map(|duration| (Cow::from(LOG_MIN_DURATION), duration.as_millis().to_string())));
        }
        self
    }

    /// Adds the claims of the client's JWT as the setting `request.jwt.claims`. `claims` is a JSON object.
    pub fn with_claims(mut self, claims: Option<&str>) -> Self {
        for values in [&mut self.values, Arc::make_mut(&mut self.initial)] {
            values.extend(claims.map(|claims| (CLAIMS.into(), claims.to_owned())));
        }
        self
    }

    /// A small copy, from which [`Self::restore`] can give a new session of the same user the same settings.
    pub fn changed(&self) -> ChangedSettings {
        let is_default = |name: &str, value: &str| ROWS.iter().any(|row| row.name == name && row.default == value);
        let changed = self.values.iter().filter(|(name, value)| **name != CLAIMS && !is_default(name, value));
        ChangedSettings(changed.map(|(name, value)| (name.clone(), value.clone())).collect())
    }

    pub fn restore(&mut self, changed: &ChangedSettings) {
        self.values.extend(changed.0.iter().cloned());
    }

    /// Sets `name`. `None` restores the initial value.
    pub fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), SqlError> {
        let key = key_of(name)?;
        let value = self.value_after(name, value)?;

        let others = self.values.iter().filter(|(other, _)| **other != key);
        let bytes = others.chain([(&key, &value)]).map(|(name, value)| name.len() + value.len()).sum::<usize>();
        if bytes > BYTES_MAX {
            let message = format!("the settings would have {bytes} bytes, but the limit is {BYTES_MAX}");
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("use shorter values"));
        }

        self.values.insert(key, value);
        self.has_unreported = true;
        Ok(())
    }

    /// The value that [`Self::set`] would store.
    pub fn value_after(&self, name: &str, value: Option<&str>) -> Result<String, SqlError> {
        let key = key_of(name)?;
        match (find(name).ok(), value) {
            _ if key.starts_with(TOKEN_PREFIX) => Err(SqlError::new(
                sqlstate::CANT_CHANGE_RUNTIME_PARAM,
                format!("parameter \"{key}\" cannot be changed"),
            )
            .with_hint("sign in with a JWT that has the claims")),
            (Some(row), _) if row.kind == Kind::Fixed => Err(SqlError::new(
                sqlstate::CANT_CHANGE_RUNTIME_PARAM,
                format!("parameter \"{}\" cannot be changed", row.name),
            )),
            (Some(row), Some(value)) => checked(row, value),
            (None, Some(value)) => Ok(value.to_owned()),
            (_, None) => Ok(self.initial.get(&key).cloned().unwrap_or_default()),
        }
    }

    /// The value of SET ROLE.
    pub fn role(&self) -> Option<&str> {
        self.values.get(ROLE).map(String::as_str).filter(|role| *role != "none")
    }

    pub fn session_user(&self) -> &str {
        self.values.get("session_authorization").map_or("", String::as_str)
    }

    pub fn current_user(&self) -> &str {
        self.role().unwrap_or(self.session_user())
    }

    pub fn is_standby(&self) -> bool {
        self.values.get("in_hot_standby").is_some_and(|value| value == "on")
    }

    pub fn set_standby(&mut self, is_standby: bool) {
        for values in [&mut self.values, Arc::make_mut(&mut self.initial)] {
            values.insert("in_hot_standby".into(), on_or_off(is_standby));
        }
        self.has_unreported = true;
    }

    /// Whether transactions are read-only unless they say otherwise.
    pub fn is_read_only(&self) -> bool {
        let names = ["default_transaction_read_only", TRANSACTION_READ_ONLY];
        names.into_iter().any(|name| self.values.get(name).is_some_and(|value| value == "on"))
    }

    /// A copy that reports this mode of the transaction.
    pub fn showing_read_only(&self, is_read_only: bool) -> Self {
        let mut shown = self.clone();
        shown.values.insert(TRANSACTION_READ_ONLY.into(), on_or_off(is_read_only));
        shown
    }

    /// The value of [`Self::showing_read_only`].
    pub fn shows_read_only(&self) -> bool {
        self.values.get(TRANSACTION_READ_ONLY).is_some_and(|value| value == "on")
    }

    /// Reports the timeout that applies after the limit of the user.
    pub fn showing_timeout(mut self, timeout: Option<Duration>) -> Self {
        self.values.insert("statement_timeout".into(), timeout.unwrap_or_default().as_millis().to_string());
        self
    }

    pub fn keep_as_initial(&mut self) {
        self.initial = Arc::new(self.values.clone());
    }

    pub fn reset_all(&mut self) {
        self.values = Values::clone(&self.initial);
        self.has_unreported = true;
    }

    /// Takes the values of `other`, but keeps the record of which values were reported.
    pub fn take_values_of(&mut self, other: Self) {
        self.values = other.values;
        self.has_unreported = true;
    }

    /// The token changes with every write of a client, and is not part of any plan.
    pub fn affected_plans(&self, other: &Self) -> AffectedPlans {
        let changed = self.values.iter().filter(|(name, value)| other.values.get(*name) != Some(value));
        let added = other.values.keys().filter(|name| !self.values.contains_key(*name));
        let affected = changed.map(|(name, _)| name).chain(added).map(|name| match name.split_once('.') {
            Some(("daybook", "token")) => AffectedPlans::None,
            None | Some(("daybook", _)) => AffectedPlans::All,
            Some(_) => AffectedPlans::WithSettings,
        });
        affected.max().unwrap_or(AffectedPlans::None)
    }

    pub fn get(&self, name: &str) -> Result<&str, SqlError> {
        self.values.get(&key_of(name)?).map(String::as_str).ok_or_else(|| unknown(name))
    }

    /// The display name, value and description of every setting of the server.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &str, &'static str)> {
        ROWS.iter().map(|row| (row.name, self.values.get(row.name).map_or("", String::as_str), row.about))
    }

    /// The settings that changed since they were last reported.
    pub fn take_changes(&mut self) -> Vec<(String, String)> {
        let mut changes = Vec::new();
        if !std::mem::take(&mut self.has_unreported) {
            return changes;
        }
        for row in ROWS.iter().filter(|row| row.reported) {
            let value = self.values.get(row.name).cloned().unwrap_or_default();
            if self.last_reported.get(row.name) != Some(&value) {
                changes.push((row.name.to_owned(), value.clone()));
                self.last_reported.insert(row.name, value);
            }
        }
        changes
    }

    pub fn time_zone(&self) -> &str {
        self.values.get("TimeZone").map_or("UTC", String::as_str)
    }

    pub fn wait(&self) -> Duration {
        self.milliseconds("daybook.wait_ms")
    }

    pub fn source_lag_max(&self) -> Duration {
        self.milliseconds("daybook.source_lag_ms_max")
    }

    pub fn snapshot_per_query(&self) -> bool {
        self.values.get("daybook.snapshot_per_query").is_some_and(|value| value == "on")
    }

    /// How long a statement may run, or `None` if there is no limit.
    pub fn statement_timeout(&self) -> Option<Duration> {
        Some(self.milliseconds("statement_timeout")).filter(|timeout| !timeout.is_zero())
    }

    pub fn lock_timeout(&self) -> Option<Duration> {
        Some(self.milliseconds("lock_timeout")).filter(|timeout| !timeout.is_zero())
    }

    pub fn stale_reads(&self) -> bool {
        self.values.get("daybook.stale_reads").is_some_and(|value| value == "on")
    }

    pub fn stage(&self) -> Stage {
        self.values.get("daybook.ack").and_then(|value| value.parse().ok()).unwrap_or(Stage::Applied)
    }

    pub fn skips_errors(&self) -> bool {
        self.values.get("daybook.on_error").is_some_and(|value| value == "skip")
    }

    pub fn allows_incomplete(&self) -> bool {
        self.values.get("daybook.allow_incomplete").is_some_and(|value| value == "on")
    }

    pub fn partial_history(&self) -> bool {
        self.values.get("daybook.partial_history").is_some_and(|value| value == "on")
    }

    pub fn allows_data_loss(&self) -> bool {
        self.values.get("daybook.allow_data_loss").is_some_and(|value| value == "on")
    }

    pub fn rebuild(&self) -> bool {
        self.values.get("daybook.rebuild").is_some_and(|value| value == "on")
    }

    pub fn client_min_messages(&self) -> &str {
        self.values.get("client_min_messages").map_or("notice", String::as_str)
    }

    pub fn token(&self) -> &str {
        self.values.get("daybook.token").map_or("", String::as_str)
    }

    pub fn fast_path(&self) -> bool {
        self.values.get("daybook.fast_path").is_some_and(|value| value == "on")
    }

    /// The values of the settings that decide what a query means. Sessions share a plan only if they are equal.
    pub fn of_planning(&self) -> [&str; 3] {
        ["TimeZone", "search_path", "row_security"].map(|name| self.values.get(name).map_or("", String::as_str))
    }

    /// The settings that affect planning.
    pub fn query(&self, user: &str, database: &str) -> QuerySettings {
        let defaults = QuerySettings::default();
        let batch_rows = self.values.get("daybook.batch_rows").and_then(|value| value.parse().ok());
        QuerySettings {
            time_zone: self.time_zone().to_owned(),
            batch_rows: batch_rows.unwrap_or(defaults.batch_rows),
            user: user.to_owned(),
            database: database.to_owned(),
            ..defaults
        }
    }

    fn milliseconds(&self, name: &str) -> Duration {
        let value = self.values.get(name).and_then(|value| value.parse().ok()).unwrap_or(0);
        Duration::from_millis(value)
    }
}

/// The key of a setting in [`Values`].
///
/// A name with a period belongs to the application, unless it begins with `daybook.`.
fn key_of(name: &str) -> Result<Cow<'static, str>, SqlError> {
    let lower = name.to_ascii_lowercase();
    match lower.split_once('.') {
        Some(("pg_trgm", _)) => Err(SqlError::unsupported("the thresholds of pg_trgm cannot be read or changed")
            .with_hint("compare the result of similarity or word_similarity with your threshold")),
        Some((prefix, rest)) if !matches!(prefix, "" | "daybook") && !rest.is_empty() => Ok(lower.into()),
        _ => find(name).map(|row| row.name.into()),
    }
}

fn find(name: &str) -> Result<&'static Row, SqlError> {
    ROWS.iter().find(|row| row.name.eq_ignore_ascii_case(name)).ok_or_else(|| unknown(name))
}

/// Fails for the settings that only SHOW can read. They change with each result, whereas a plan keeps the values of settings.
pub(crate) fn refuse_show_only(name: &str) -> Result<(), SqlError> {
    if ["daybook.lsn", "daybook.last_token"].iter().any(|setting| setting.eq_ignore_ascii_case(name)) {
        return Err(SqlError::unsupported(format!("current_setting cannot read \"{name}\""))
            .with_hint(format!("use SHOW {name}")));
    }
    Ok(())
}

fn unknown(name: &str) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("unrecognized configuration parameter \"{name}\""))
        .with_hint("SHOW ALL lists what can be set")
}

fn on_or_off(is_on: bool) -> String {
    if is_on { "on" } else { "off" }.to_owned()
}

fn checked(row: &Row, value: &str) -> Result<String, SqlError> {
    let invalid = || SqlError::invalid_parameter(format!("invalid value for parameter \"{}\": \"{value}\"", row.name));
    match row.kind {
        Kind::Text | Kind::Fixed => Ok(value.to_owned()),
        Kind::Boolean => match value.to_ascii_lowercase().as_str() {
            "on" | "true" | "yes" | "1" | "t" | "y" => Ok("on".to_owned()),
            "off" | "false" | "no" | "0" | "f" | "n" => Ok("off".to_owned()),
            _ => Err(invalid().with_hint("use on or off")),
        },
        Kind::Milliseconds => milliseconds(value)
            .map(|value| value.to_string())
            .ok_or_else(|| invalid().with_hint("a number of milliseconds, or one with a unit: '500ms', '2s', '1min'")),
        Kind::Integer { min, max } => match value.parse::<i64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(number.to_string()),
            _ => Err(invalid().with_hint(format!("an integer from {min} to {max}"))),
        },
        Kind::Stage => value
            .parse::<Stage>()
            .map(|stage| stage.name().to_owned())
            .map_err(|error| invalid().with_hint(error.to_string())),
        Kind::Zone => zone(value).ok_or_else(|| {
            invalid().with_hint("a name of the IANA database (Europe/Berlin) or whole hours east of UTC (2, -5)")
        }),
        Kind::DateStyle => {
            let is_default =
                |word: &str| ["iso", "mdy", "us", "noneuro", "noneuropean", "default"].contains(&word.trim());
            if value.to_ascii_lowercase().split(',').all(is_default) {
                return Ok(row.default.to_owned());
            }
            Err(SqlError::unsupported(format!("parameter \"DateStyle\" does not support the value \"{value}\""))
                .with_hint("use 'ISO, MDY'; to_date and to_char read and write other formats"))
        }
        Kind::Choice(names) => Some(value.to_ascii_lowercase())
            .filter(|value| names.contains(&value.as_str()))
            .ok_or_else(|| invalid().with_hint(format!("use {}", names.join(" or ")))),
        Kind::OneOf(names) => match names.iter().find(|name| letters_and_digits(name) == letters_and_digits(value)) {
            Some(_) => Ok(names[0].to_owned()),
            None => {
                Err(SqlError::unsupported(format!("parameter \"{}\" does not support the value \"{value}\"", row.name))
                    .with_hint(format!("use {}", names.join(" or "))))
            }
        },
    }
}

/// As in PostgreSQL, `'utf-8'` with its quotes names the encoding `UTF8`.
fn letters_and_digits(name: &str) -> String {
    name.chars().filter(|each| each.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn milliseconds(text: &str) -> Option<u64> {
    let digits = text.trim().find(|c: char| !c.is_ascii_digit()).unwrap_or(text.trim().len());
    let (number, unit) = text.trim().split_at(digits);
    let factor = match unit.trim() {
        "" | "ms" => 1,
        "s" => 1000,
        "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(factor)
}
