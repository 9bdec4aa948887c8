//! [`SourceKind`] describes one kind of source, such as `POSTGRES` or `KAFKA`: its names and the options that it
//! accepts. Each connector declares its own, and the parser of `CREATE SOURCE` gets the list. So this crate can check a
//! statement without depending on the connectors.
//!
//! A kind captures the tables of a database, or is a *mirror*, which copies topics or streams unchanged, or receives
//! requests.
//!
//! A *connection* is a named object (`CREATE CONNECTION`) from which a source can take its address and credentials.

use std::fmt;

use crate::options::{ConnectionKind, FIRST_NAME_OPTION, SecretReference, USING_OPTION};
use crate::source::SqlError;

/// The options of every source that reads tables.
pub const DATABASE_OPTIONS: &[&str] = &[
    "connection",
    "password",
    "auth",
    "region",
    "access_key_id",
    "secret_access_key",
    "session_token",
    "tables",
    "exclude_tables",
    "mask",
    "unmasked",
    "outbox",
    "outbox_id",
    "outbox_aggregate_type",
    "outbox_aggregate_id",
    "outbox_type",
    "outbox_payload",
    "outbox_headers",
    "outbox_on_error",
    "topic",
    "partitions",
    "snapshot",
    "snapshot_chunk_rows",
    "heartbeat_interval_ms",
    "tombstones",
    "schemas",
    "format",
    "skip",
    "paused",
    "copied_again",
    "abandon_position",
];
/// The options of every mirror.
pub const MIRROR_OPTIONS: &[&str] = &["paused", "promotion"];

/// Options whose names contain one of these can also be given as `X_env` or `X_file`.
const SECRET_WORDS: &[&str] =
    &["connection", "brokers", "user", "password", "token", "secret", "access_key", "registry", "tls_"];
/// The options of any source that decide who receives its secrets, or who can read them on the way. A statement that
/// changes one must give the stored secrets again, or it could send them to another server.
pub(crate) const ADDRESS_OPTIONS: &[&str] = &[
    "auth",
    "brokers",
    "connection",
    "region",
    "registry_url",
    "registry_user",
    "sasl_mechanism",
    "tls",
    "tls_ca",
    "tls_verify",
    "user",
];
/// Options that `ALTER SOURCE … SET` cannot change.
pub(crate) const FIXED: &[&str] = &["slot", "outbox_messages", "snapshot", "format", "promotion", FIRST_NAME_OPTION];

/// A kind of source, as in `CREATE SOURCE … FROM POSTGRES (…)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceKind {
    /// The name that definitions store, and then its synonyms, in lower case.
    pub names: &'static [&'static str],
    /// The required option, and an example of its value.
    pub address: (&'static str, &'static str),
    /// All options, in groups.
    pub options: &'static [&'static [&'static str]],
    pub input: SourceInput,
    /// What a source creates in the upstream system, for messages.
    pub upstream_objects: Option<&'static str>,
}

/// What a kind of source reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceInput {
    Tables,
    /// Topics or streams, which it copies unchanged. Only such a source can be promoted.
    Mirrored,
    Requests,
}

impl SourceKind {
    pub fn has_tables(&self) -> bool {
        self.input == SourceInput::Tables
    }

    pub fn name(&self) -> &'static str {
        self.names[0]
    }

    /// The options that a connection sets: the address, the credentials and those for TLS.
    pub fn connection_kind(&self) -> ConnectionKind {
        let mut options = self.options.concat();
        options.retain(|name| ADDRESS_OPTIONS.contains(name) || SECRET_WORDS.iter().any(|word| name.contains(word)));
        ConnectionKind { names: self.names, options }
    }

    /// The one of `kinds` that has `word` as a name.
    pub(crate) fn find(word: &str, kinds: &[Self]) -> Result<Self, SqlError> {
        if let Some(kind) = kinds.iter().find(|kind| kind.names.iter().any(|name| name.eq_ignore_ascii_case(word))) {
            return Ok(*kind);
        }

        let names: Vec<_> = kinds.iter().map(Self::to_string).collect();
        let listed = match names.as_slice() {
            [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
            _ => names.concat(),
        };
        Err(SqlError::invalid_parameter(format!("\"{word}\" is not a kind of source"))
            .with_hint(format!("The kinds are {listed}. Debezium can write other databases.")))
    }

    pub(crate) fn check_option(&self, name: &str) -> Result<(), SqlError> {
        let known = self.options.concat();
        let secret = SecretReference::of(name, "").filter(|_| SECRET_WORDS.iter().any(|word| name.contains(word)));
        if [USING_OPTION, FIRST_NAME_OPTION].contains(&name)
            || known.contains(&secret.map_or(name, |secret| secret.option))
        {
            return Ok(());
        }
        Err(SqlError::invalid_parameter(format!("a source has no option {name}"))
            .with_hint(format!("The options for {self} are {}.", known.join(", "))))
    }
}

impl fmt::Display for SourceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name().to_ascii_uppercase())
    }
}
