//! [`ConnectorOptions`], the options of one source or sink by name, with methods that read a value as a text or a
//! number.
//!
//! As they are stored, options can refer to a secret (`password_env`, `password_file`) or have it in encrypted form.
//! Before a connector connects, [`ConnectorOptions::resolve`] returns a copy with the real values. That copy remembers
//! its secrets, so that [`ConnectorOptions::redact`] can remove them from the error messages of libraries and servers.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use daybook_text::SqlError;

use crate::options::hide_secrets::{HIDDEN, WITHHELD, contains_secret, hidden_parts, passwords, replace_secret};
use crate::options::{ConnectorPolicy, PostgresConnection, SecretReference, tls_remedy};

/// The options of a source or a sink. `Debug` shows only their names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ConnectorOptions {
    values: BTreeMap<String, String>,
    /// The secret texts, each with its replacement in messages. The longest is first, because one can contain another.
    secrets: Vec<(String, String)>,
    /// The secrets for which the whole message is withheld.
    passwords: Vec<String>,
}

impl ConnectorOptions {
    /// Replaces each `X_env` and `X_file` by `X`, with the current content of the variable or file. Also reads the files
    /// that a connection string of PostgreSQL names, and decrypts stored secrets.
    pub fn resolve(&self, policy: &ConnectorPolicy) -> Result<Self, SqlError> {
        let mut resolved = Self::default();
        let decrypted = Self::from_iter(policy.keys.decrypt(&self.values)?);
        for (name, value) in decrypted.all() {
            let (name, value) = match SecretReference::of(name, value) {
                Some(secret) => {
                    let content = policy.read(secret)?;
                    resolved.secrets.push((content.clone(), HIDDEN.to_owned()));
                    (secret.option, content)
                }
                None => (name, value.to_owned()),
            };

            resolved.secrets.extend(hidden_parts(name, &value));
            resolved.passwords.extend(passwords(name, &value));
            if resolved.values.insert(name.to_owned(), value).is_some() {
                return Err(SqlError::invalid_parameter(format!(
                    "give only one of {name}, {name}_env and {name}_file"
                )));
            }
        }

        for (option, file) in PostgresConnection::files(resolved.text("connection").unwrap_or_default()) {
            let content = policy.read(SecretReference::of_file(option, &file))?;
            resolved.secrets.push((content.clone(), HIDDEN.to_owned()));
            resolved.passwords.extend(passwords(option, &content));
            if resolved.values.insert(option.to_owned(), content).is_some() {
                return Err(SqlError::invalid_parameter(format!(
                    "give either the option {option}, or its file in the option connection"
                )));
            }
        }

        resolved.secrets.sort_by_key(|(secret, _)| std::cmp::Reverse(secret.len()));
        Ok(resolved)
    }

    /// Replaces each secret that [`Self::resolve`] has found by the text that may be shown. For an address, that is the
    /// shortened form from `hidden_parts`. A name that only happens to contain a short secret is unchanged.
    ///
    /// If the message has a password outside of an address, all of it is withheld. A reader who knows what the text
    /// must be would otherwise learn the password, as from `database "****" does not exist`.
    pub fn redact(&self, message: &str) -> String {
        let mut message = message.to_owned();
        for (secret, shown) in &self.secrets {
            if !self.passwords.contains(secret) {
                message = replace_secret(&message, secret, shown);
            } else if contains_secret(&message, secret) {
                return WITHHELD.to_owned();
            }
        }
        message
    }

    /// Like [`Self::redact`], and says how to continue if TLS has failed.
    pub fn explain(&self, message: &str) -> String {
        let redacted = self.redact(message);
        match tls_remedy(message) {
            Some(remedy) => format!("{redacted}. {remedy}"),
            None => redacted,
        }
    }

    pub fn values(&self) -> &BTreeMap<String, String> {
        &self.values
    }

    pub fn insert(&mut self, name: &str, value: String) {
        self.values.insert(name.to_owned(), value);
    }

    /// Removes the option in all its forms. Returns whether it was set.
    pub fn remove(&mut self, name: &str) -> bool {
        SecretReference::forms_of(name).iter().filter_map(|form| self.values.remove(form)).count() > 0
    }

    pub fn contains(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    pub fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The value of the option `name`, or `None` if it is missing or empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub fn text_or(&self, name: &str, default: &str) -> String {
        self.text(name).unwrap_or(default).to_owned()
    }

    pub fn flag(&self, name: &str, default: bool) -> Result<bool, SqlError> {
        let parse = |text: &str| match text.to_ascii_lowercase().as_str() {
            "true" | "on" | "yes" | "1" => Some(true),
            "false" | "off" | "no" | "0" => Some(false),
            _ => None,
        };
        Ok(self.read(name, "true or false", parse)?.unwrap_or(default))
    }

    /// The option `name` as an integer, or `default` if it is missing. Fails unless it is in `min..=max`.
    pub fn number<T>(&self, name: &str, default: T, min: T, max: T) -> Result<T, SqlError>
    where
        T: FromStr + PartialOrd + fmt::Display,
    {
        let parse = |text: &str| text.parse().ok().filter(|number: &T| *number >= min && *number <= max);
        Ok(self.read(name, &format!("an integer from {min} to {max}"), parse)?.unwrap_or(default))
    }

    fn read<T>(&self, name: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, SqlError> {
        let invalid =
            |text| SqlError::invalid_parameter(format!("{name} must be {expected}, not '{}'", self.redact(text)));
        self.text(name).map(|text| parse(text).ok_or_else(|| invalid(text))).transpose()
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for ConnectorOptions {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(options: I) -> Self {
        let values = options.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        Self { values, ..Self::default() }
    }
}

impl fmt::Debug for ConnectorOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}
