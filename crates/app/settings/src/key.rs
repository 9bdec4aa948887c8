//! The types that describe a *key*, which is one setting of the server, such as `kafka.listen`.
//!
//! [`KeyInfo`] is what the table in `keys.rs` declares about a key. [`Entry`] is the value that is in effect, with the
//! place where it was set, which `daybook config` and error messages show. The *SQL process* is the child process of
//! the server that runs queries, views and sinks.

use std::fmt;
use std::path::PathBuf;

use crate::value::SettingValue;

/// Prefix of all Daybook environment variables.
pub const ENVIRONMENT_PREFIX: &str = "DAYBOOK_";

/// A row of the table of keys.
#[derive(Clone, Copy, Debug)]
pub struct KeyInfo {
    /// Dotted name, as in the file: `kafka.listen`.
    pub name: &'static str,
    /// Text of the default, read as any other value is.
    pub default: &'static str,
    /// What values are accepted.
    pub accepted: fn() -> String,
    /// The description, which may span several lines.
    pub meaning: &'static str,
    /// Whether the node passes the value to its SQL process.
    pub(crate) is_for_sql_process: bool,
    /// Whether the value may be unquoted in the file.
    pub(crate) is_bare: bool,
    /// Returns the text in normal form, or `None` if it is invalid.
    pub(crate) normalise: fn(&str) -> Option<String>,
}

impl KeyInfo {
    /// `kafka.listen` is `DAYBOOK_KAFKA_LISTEN` in the environment.
    pub fn environment_name(&self) -> String {
        format!("{ENVIRONMENT_PREFIX}{}", self.name.replace('.', "_").to_ascii_uppercase())
    }

    /// Whether only tests need this key. It can be set like any other, but the lists for users omit it.
    pub fn is_for_tests(&self) -> bool {
        self.meaning.trim_start().starts_with("For tests.")
    }
}

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Default,
    File { path: PathBuf, line: usize },
    Environment { variable: String },
    Flag { flag: String },
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Environment { variable } => f.write_str(variable),
            Self::Flag { flag } => f.write_str(flag),
        }
    }
}

/// The effective value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: &'static str,
    /// In its normal form, e.g. `64MiB`, with any secret hidden.
    pub value: String,
    pub source: Source,
}

/// Both ends included.
type Range = Option<(u64, u64)>;

pub(crate) fn read<T: SettingValue>(text: &str, range: Range) -> Option<T> {
    let value = T::read(text)?;
    match (range, value.magnitude()) {
        (Some((min, max)), Some(number)) if number < min || number > max => None,
        _ => Some(value),
    }
}

pub(crate) fn accepted<T: SettingValue>(range: Range) -> String {
    match range {
        Some((min, max)) => {
            format!("{}, from {} to {}", T::accepted(), T::print_magnitude(min), T::print_magnitude(max))
        }
        None => T::accepted(),
    }
}
