//! A *connection* is a named object with the address and the credentials of another system. Sources and sinks refer to
//! it with `CONNECTION name`, so their authors need not know the secrets. Its option `targets` lists what sinks may
//! write there.
//!
//! This file checks and alters a [`ConnectionDefinition`], and combines its options with those of a source or a sink.
//!
//! Invariant: each option belongs either to the connection or to the source or sink that uses it. So a user of a
//! connection cannot change where its secrets are sent.

use std::collections::BTreeMap;
use std::fmt;

use daybook_text::{SqlError, quote_identifier, quoted, sqlstate};

use crate::options::{ConnectorOptions, SecretKeys, SecretReference, has_stored_secret, shown_option, written_options};

/// The option of a source or a sink that names its connection. Statements write it as `CONNECTION name`.
pub const USING_OPTION: &str = "using";
const TARGETS_OPTION: &str = "targets";
/// Like `targets`, for the files that queries may read. Only a connection to files has it.
const READS_OPTION: &str = "reads";
/// The longest name of a connection. Sinks have the same limit.
const NAME_BYTES_MAX: usize = 63;

/// The contents of a `CREATE CONNECTION` statement. `Debug` hides secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct ConnectionDefinition {
    pub name: String,
    /// The kind of system, in lower case.
    pub kind: String,
    /// All options, including `targets` and `reads`.
    pub options: BTreeMap<String, String>,
}

/// What a connection can set for one kind of source or of sink. Each connector declares that with its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionKind {
    /// The name and its synonyms, in lower case.
    pub names: &'static [&'static str],
    pub options: Vec<&'static str>,
}

impl ConnectionDefinition {
    /// Fails unless `kinds` know the kind and all options. The result has the first name of its kind.
    pub fn checked(&self, kinds: &[ConnectionKind]) -> Result<Self, SqlError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
        if self.name.is_empty() || self.name.len() > NAME_BYTES_MAX || !self.name.bytes().all(is_allowed) {
            return Err(SqlError::invalid_parameter(format!("\"{}\" is not a valid name for a connection", self.name))
                .with_hint(format!("use at most {NAME_BYTES_MAX} ASCII letters, digits, underscores and hyphens")));
        }

        let own = Vec::from_iter(kinds.iter().filter(|kind| kind.names.contains(&self.kind.as_str())));
        let Some(first) = own.first() else {
            let names = distinct(kinds.iter().map(|kind| kind.names[0]));
            return Err(SqlError::new(
                sqlstate::UNDEFINED_OBJECT,
                format!("\"{}\" is not a kind of connection", self.kind),
            )
            .with_hint(format!("the kinds are {}", names.join(", "))));
        };

        let known = distinct(own.iter().flat_map(|kind| kind.options.iter().copied()));
        let mut seen = Vec::new();
        for name in self.fixed_options().map(|(name, _)| SecretReference::plain_name(name)) {
            if !known.contains(&name) {
                return Err(SqlError::invalid_parameter(format!(
                    "a connection to {} has no option \"{name}\"",
                    self.kind
                ))
                .with_hint(format!(
                    "its options are {}, targets; a source or sink gives the others",
                    known.join(", ")
                )));
            }
            if seen.contains(&name) {
                return Err(SqlError::invalid_parameter(format!(
                    "give only one of {name}, {name}_env and {name}_file"
                )));
            }
            seen.push(name);
        }

        let mut patterns = self.targets().chain(self.patterns(READS_OPTION));
        if let Some(pattern) = patterns.find(|pattern| pattern.strip_suffix('*').unwrap_or(pattern).contains('*')) {
            return Err(SqlError::invalid_parameter(format!("the target '{pattern}' has a * that is not at its end"))
                .with_hint("write names and prefixes, as in targets = 'public.totals, shop.*'"));
        }
        Ok(Self { kind: first.names[0].to_owned(), ..self.clone() })
    }

    /// Sets the options `set`, and removes the options `reset`. A value replaces all forms of its option.
    pub fn altered(&self, set: &ConnectorOptions, reset: &[String]) -> Result<Self, SqlError> {
        let mut options = ConnectorOptions::from_iter(&self.options);
        if let Some(name) = reset.iter().find(|name| !options.remove(name)) {
            let message = format!("the option {name} of connection \"{}\" is not set", self.name);
            return Err(SqlError::invalid_parameter(message));
        }

        set.all().for_each(|(name, _)| _ = options.remove(name));
        set.all().for_each(|(name, value)| options.insert(name, value.to_owned()));
        Ok(Self { options: options.values().clone(), ..self.clone() })
    }

    /// The options of a source or sink together with those of the connection. Their secrets are not resolved yet.
    ///
    /// Fails if the connection is not of `kind`, or if `own` has an option that only a connection can set.
    pub fn options_with(
        &self,
        kind: &ConnectionKind,
        own: &BTreeMap<String, String>,
    ) -> Result<ConnectorOptions, SqlError> {
        if !kind.names.contains(&self.kind.as_str()) {
            let message = format!("connection \"{}\" is for {}, not for {}", self.name, self.kind, kind.names[0]);
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
        }

        if let Some(name) = own.keys().find(|name| kind.has_option(name)) {
            let message = format!("the option {name} belongs to connection \"{}\"", self.name);
            return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
                .with_hint("remove the option; an administrator can change it with ALTER CONNECTION"));
        }
        Ok(own.iter().chain(self.fixed_options()).collect())
    }

    /// Fails unless a sink may write `target`. A target that ends with `*` stands for all names with that prefix.
    pub fn check_target(&self, target: &str) -> Result<(), SqlError> {
        if self.allows(TARGETS_OPTION, target) {
            return Ok(());
        }

        let allowed = self.targets().next().map_or("no targets", |_| self.options[TARGETS_OPTION].as_str());
        let message = format!("permission denied: connection \"{}\" does not allow the target {target}", self.name);
        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
            .with_hint(format!("it allows {allowed}; an administrator can change its option targets")))
    }

    /// Fails unless a query may read `path`. A path with wildcards is allowed by a prefix that ends before them.
    pub fn check_read(&self, path: &str) -> Result<(), SqlError> {
        if self.allows(READS_OPTION, path) {
            return Ok(());
        }

        let allowed = self.patterns(READS_OPTION).next().map_or("no files", |_| self.options[READS_OPTION].as_str());
        let message = format!("permission denied: connection \"{}\" does not allow reading {path}", self.name);
        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
            .with_hint(format!("it allows {allowed}; an administrator can change its option reads")))
    }

    /// The names and prefixes that sinks may write.
    pub fn targets(&self) -> impl Iterator<Item = &str> {
        self.patterns(TARGETS_OPTION)
    }

    /// Whether an option contains a secret, instead of naming one.
    pub fn has_stored_secret(&self) -> bool {
        has_stored_secret(&self.options)
    }

    /// The text for the log, with encrypted secrets.
    pub fn stored_text(&self, keys: &SecretKeys) -> Result<String, SqlError> {
        Ok(Self { options: keys.encrypt(&self.options)?, ..self.clone() }.text())
    }

    /// The statement with its values as they are, so it can contain secrets.
    pub fn text(&self) -> String {
        self.written(|_, value| value.to_owned())
    }

    /// The statement for display, with secrets hidden.
    pub fn shown(&self) -> String {
        self.written(shown_option)
    }

    fn written(&self, value_of: impl Fn(&str, &str) -> String) -> String {
        let options = written_options(self.options.iter().map(|(name, value)| (name.as_str(), value_of(name, value))));
        format!("CREATE CONNECTION {} TO {} {options}", quoted(&self.name), written_kind(&self.kind, None))
    }

    fn fixed_options(&self) -> impl Iterator<Item = (&String, &String)> {
        let has_reads = self.kind == "files";
        self.options.iter().filter(move |(name, _)| *name != TARGETS_OPTION && (*name != READS_OPTION || !has_reads))
    }

    fn patterns(&self, option: &str) -> impl Iterator<Item = &str> + use<'_> {
        let list = self.options.get(option).map_or("", String::as_str);
        list.split(',').map(str::trim).filter(|pattern| !pattern.is_empty())
    }

    fn allows(&self, option: &str, name: &str) -> bool {
        let matches =
            |pattern: &str| pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start));
        self.patterns(option).any(matches)
    }
}

impl ConnectionKind {
    /// Whether the option, in any of its forms, belongs to a connection.
    pub fn has_option(&self, name: &str) -> bool {
        self.options.contains(&SecretReference::plain_name(name))
    }
}

impl fmt::Debug for ConnectionDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown())
    }
}

/// A kind as statements write it, followed by the clause `CONNECTION name` if there is a connection.
pub fn written_kind(kind: &str, connection: Option<&str>) -> String {
    let is_word = !kind.is_empty() && kind.bytes().all(|byte| byte.is_ascii_lowercase());
    let kind = if is_word { kind.to_ascii_uppercase() } else { quote_identifier(kind) };
    match connection {
        Some(connection) => format!("{kind} CONNECTION {}", quoted(connection)),
        None => kind,
    }
}

/// The error for a connection that does not exist.
pub fn unknown_connection(name: &str) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("connection \"{name}\" does not exist"))
        .with_hint("SHOW CONNECTIONS lists the connections")
}

fn distinct(names: impl Iterator<Item = &'static str>) -> Vec<&'static str> {
    let mut found = Vec::new();
    for name in names {
        if !found.contains(&name) {
            found.push(name);
        }
    }
    found
}
