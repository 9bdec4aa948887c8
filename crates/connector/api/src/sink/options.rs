//! The options of a sink, as the code of its target reads them.
//!
//! The runtime has already added the options of the sink's connection, and replaced `password_file` and similar options
//! by their values. This file parses the values as numbers, choices and durations, with errors that a user can act on.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::sink::TargetError;

/// Values by their names in lower case. Errors and debug output omit the values, because any of them can be a secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TargetOptions(pub BTreeMap<String, String>);

impl TargetOptions {
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn required(&self, name: &str) -> Result<&str, TargetError> {
        self.get(name).ok_or_else(|| TargetError::Invalid(format!("the option {name} is missing; add {name} = '…'")))
    }

    /// A number, or `true` or `false`.
    pub fn parsed<T: FromStr<Err: fmt::Display>>(&self, name: &str) -> Result<Option<T>, TargetError> {
        let parsed = self.get(name).map(str::parse).transpose();
        parsed.map_err(|error| TargetError::Invalid(format!("the option {name} is invalid: {error}")))
    }

    /// One of `choices`. The first is the default.
    pub fn choice(&self, name: &str, choices: &[&'static str]) -> Result<&'static str, TargetError> {
        let found = choices.iter().find(|choice| self.get(name).is_none_or(|value| value.eq_ignore_ascii_case(choice)));
        found
            .copied()
            .ok_or_else(|| TargetError::Invalid(format!("the option {name} must be one of: {}", choices.join(", "))))
    }

    /// A time such as `500ms` or `1 minute`.
    pub fn duration(&self, name: &str) -> Result<Option<Duration>, TargetError> {
        let invalid =
            || TargetError::Invalid(format!("the option {name} must be a time such as '500 ms' or '1 minute'"));
        self.get(name).map(|text| duration_of(text).ok_or_else(invalid)).transpose()
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for TargetOptions {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Self {
        Self(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

impl fmt::Debug for TargetOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

fn duration_of(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(|character: char| !character.is_ascii_digit())?);
    let unit_ms = match unit.trim() {
        "ms" | "millisecond" | "milliseconds" => 1,
        "s" | "second" | "seconds" => 1000,
        "m" | "min" | "minute" | "minutes" => 60_000,
        "h" | "hour" | "hours" => 3_600_000,
        "d" | "day" | "days" => 86_400_000,
        _ => return None,
    };
    Some(Duration::from_millis(u64::from(number.parse::<u32>().ok()?) * unit_ms))
}
