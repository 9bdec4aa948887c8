//! What the definitions of all kinds of sources have in common.

use daybook_options::{
    ConnectorOptions, ConnectorPolicy, SecretReference, has_stored_secret, shown_option, written_options,
};
use daybook_text::quoted;

use crate::{DatabaseSource, SourceKind, SqlError};

/// Another system whose data is written to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceDefinition {
    pub name: String,
    pub kind: SourceKind,
    pub paused: bool,
    pub promotion: Promotion,
    options: ConnectorOptions,
    policy: ConnectorPolicy,
}

/// The progress of `ALTER SOURCE … PROMOTE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promotion {
    None,
    /// The source reads to the upstream end.
    Requested,
    /// Clients can write to its topics, and it never runs again.
    Done,
}

impl SourceDefinition {
    /// Builds a definition as in the configuration file, where the option `from` is the kind. The default is the
    /// first of `kinds`.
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
        if SecretReference::forms_of(address).iter().all(|form| options.text(form).is_none()) {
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
        let source =
            Self { name: name.to_owned(), kind, paused, promotion, options, policy: ConnectorPolicy::default() };

        if !kind.is_mirror {
            DatabaseSource::of(&source)?;
        }
        Ok(source)
    }

    /// The options as they were written.
    pub fn options(&self) -> &ConnectorOptions {
        &self.options
    }

    /// Returns a copy that may read the secrets that `policy` allows.
    pub fn with_policy(&self, policy: &ConnectorPolicy) -> Self {
        Self { policy: policy.clone(), ..self.clone() }
    }

    /// The options with the current values of their secrets.
    pub fn resolve(&self) -> Result<ConnectorOptions, SqlError> {
        self.options.resolve(&self.policy)
    }

    /// Whether an option contains a secret, instead of naming one.
    pub fn has_stored_secret(&self) -> bool {
        has_stored_secret(self.options.values())
    }

    /// The CREATE SOURCE statement, which `SourceStatement::parse` can read back.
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
        let options = written_options(self.options.all().map(|(name, value)| (name, value_of(name, value))));
        format!("CREATE SOURCE {} FROM {} {options}", quoted(&self.name), self.kind)
    }
}
