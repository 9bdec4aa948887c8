//! [`SourceDefinition`], the typed form of `CREATE SOURCE`: a name, the kind of system that is copied into the log, and
//! the options as texts. It is the same for all kinds. The options of a database are interpreted in `database.rs`.
//!
//! The log stores a source as the text of its statement, with encrypted secrets. This file prints that text and the
//! form that users see, and resolves the secrets when the source connects.
//!
//! A *connection* is a named object (`CREATE CONNECTION`) that has an address and credentials, so that a source need
//! not list them. An option can also name a secret instead of containing it, as in `password_env` or `password_file`.
//! The *policy* is the part of the server's configuration that says which of those may be read.

use daybook_text::quoted;

use crate::options::{
    ConnectionDefinition, ConnectorOptions, ConnectorPolicy, FIRST_NAME_OPTION, SecretKeys, SecretReference,
    USING_OPTION, has_stored_secret, shown_option, unknown_connection, written_kind, written_options,
};
use crate::source::{DatabaseSource, SourceKind, SqlError};

/// Another system whose data is written to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceDefinition {
    pub name: String,
    pub kind: SourceKind,
    pub paused: bool,
    pub promotion: Promotion,
    options: ConnectorOptions,
    policy: ConnectorPolicy,
    /// The definition of the connection that the options name. It is set together with `policy`.
    connection: Option<ConnectionDefinition>,
}

/// The progress of `ALTER SOURCE … PROMOTE`, which ends the copying of a *mirror*: a source that copies topics or event
/// streams unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promotion {
    None,
    /// The source reads to the upstream end.
    Requested,
    /// Clients can write to its topics, and it never runs again.
    Done,
}

impl SourceDefinition {
    /// Builds a definition without a statement. The option `from` is the kind, and its default is the first of `kinds`.
    pub fn from_options<'a>(
        name: &str,
        given: impl IntoIterator<Item = (&'a str, String)>,
        kinds: &[SourceKind],
    ) -> Result<Self, SqlError> {
        let (from, options): (Vec<_>, Vec<_>) = given.into_iter().partition(|(option, _)| *option == "from");
        let default = kinds.first().map_or("", SourceKind::name);
        let kind = SourceKind::find(from.last().map_or(default, |(_, word)| word.as_str()), kinds)?;
        Self::of(name, kind, options.into_iter().collect())
    }

    pub(crate) fn of(name: &str, kind: SourceKind, options: ConnectorOptions) -> Result<Self, SqlError> {
        options.all().try_for_each(|(option, _)| kind.check_option(option))?;
        let (address, example) = kind.address;
        if options.contains(USING_OPTION) {
            let fixed = kind.connection_kind();
            if let Some((option, _)) = options.all().find(|(option, _)| fixed.has_option(option)) {
                return Err(SqlError::invalid_parameter(format!("the option {option} belongs to the connection"))
                    .with_hint("Remove it, and set it with ALTER CONNECTION."));
            }
        } else if SecretReference::forms_of(address).iter().all(|form| options.text(form).is_none()) {
            return Err(SqlError::invalid_parameter(format!("a source needs the option {address}"))
                .with_hint(format!("{address} = '{example}'")));
        }

        let promotion = match options.text("promotion") {
            None => Promotion::None,
            Some("requested") => Promotion::Requested,
            Some("done") => Promotion::Done,
            Some(_) => {
                return Err(SqlError::invalid_parameter("the option promotion is set by ALTER SOURCE … PROMOTE"));
            }
        };
        let paused = options.flag("paused", false)?;
        let source = Self {
            name: name.to_owned(),
            kind,
            paused,
            promotion,
            options,
            policy: ConnectorPolicy::default(),
            connection: None,
        };

        // This only checks the options. The parsed form is not kept.
        if kind.has_tables() {
            DatabaseSource::of(&source)?;
        }
        Ok(source)
    }

    /// Whether it belongs to `PREVIEW SOURCE`, and is never stored.
    pub fn is_preview(&self) -> bool {
        self.name == super::statement::PREVIEW_NAME
    }

    /// The name from which the names of its topics, its slot and its publication are derived. It is the name that the
    /// source had before any rename, so that those names stay the same.
    pub fn first_name(&self) -> &str {
        self.options.values().get(FIRST_NAME_OPTION).unwrap_or(&self.name)
    }

    /// The same source with another name.
    #[must_use]
    pub fn renamed(&self, name: &str) -> Self {
        self.named(name, self.first_name())
    }

    pub(crate) fn named(&self, name: &str, first_name: &str) -> Self {
        let mut options = self.options.clone();
        options.remove(FIRST_NAME_OPTION);
        if first_name != name {
            options.insert(FIRST_NAME_OPTION, first_name.to_owned());
        }
        Self { name: name.to_owned(), options, ..self.clone() }
    }

    /// The same source with other options.
    pub fn with_all_options(&self, options: ConnectorOptions) -> Result<Self, SqlError> {
        Self::of(&self.name, self.kind, options)
    }

    /// The options as they were written.
    pub fn options(&self) -> &ConnectorOptions {
        &self.options
    }

    /// The name of the connection that has the address and the credentials.
    pub fn connection(&self) -> Option<&str> {
        self.options.values().get(USING_OPTION).map(String::as_str)
    }

    /// Returns a copy that uses the connection `name`, instead of its own address or another connection.
    #[must_use]
    pub fn using(&self, name: &str) -> Self {
        let mut options = self.options.clone();
        self.kind.connection_kind().options.iter().for_each(|option| _ = options.remove(option));
        options.insert(USING_OPTION, name.to_owned());
        Self { options, ..self.clone() }
    }

    /// Returns a copy that can connect. It may read the secrets that `policy` allows, and has the definition of
    /// [`Self::connection`].
    pub fn with_access(&self, policy: &ConnectorPolicy, connection: Option<ConnectionDefinition>) -> Self {
        Self { policy: policy.clone(), connection, ..self.clone() }
    }

    /// The options, also those of its connection, with the current values of their secrets.
    pub fn resolve(&self) -> Result<ConnectorOptions, SqlError> {
        let Some(name) = self.connection() else { return self.options.resolve(&self.policy) };
        let connection = self.connection.as_ref().ok_or_else(|| unknown_connection(name))?;

        let mut options = connection.options_with(&self.kind.connection_kind(), self.options.values())?;
        options.remove(USING_OPTION);
        options.resolve(&self.policy)
    }

    /// Whether the configuration lets it sign in with the AWS credentials of this server.
    pub fn may_use_aws_role(&self) -> bool {
        self.policy.may_use_aws_role
    }

    /// Whether an option contains a secret, instead of naming one.
    pub fn has_stored_secret(&self) -> bool {
        has_stored_secret(self.options.values())
    }

    /// The text for the log, with encrypted secrets.
    pub fn stored_text(&self, keys: &SecretKeys) -> Result<String, SqlError> {
        let options = ConnectorOptions::from_iter(keys.encrypt(self.options.values())?);
        Ok(Self { options, ..self.clone() }.text())
    }

    /// The form that [`Self::parse`] reads, with its values as they are, so it can contain secrets.
    pub fn text(&self) -> String {
        self.written(|_, value| value.to_owned())
    }

    /// The statement for display, with secrets hidden.
    pub fn shown(&self) -> String {
        self.written(shown_option)
    }

    /// Returns a copy with an option changed, or reset to its default.
    pub(crate) fn with(&self, option: &str, value: Option<String>) -> Result<Self, SqlError> {
        let mut options = self.options.clone();
        options.remove(option);
        if let Some(value) = value {
            options.insert(option, value);
        }
        Self::of(&self.name, self.kind, options)
    }

    fn written(&self, value_of: impl Fn(&str, &str) -> String) -> String {
        let options = self.options.all().filter(|(name, _)| *name != USING_OPTION);
        let options = written_options(options.map(|(name, value)| (name, value_of(name, value))));
        let kind = written_kind(self.kind.name(), self.connection());
        format!("CREATE SOURCE {} FROM {kind} {options}", quoted(&self.name))
    }
}
