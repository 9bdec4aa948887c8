//! Finds the secrets in the values of options, so that they are not shown.

use std::ops::Range;

use crate::SecretReference;

pub(crate) const HIDDEN: &str = "****";
/// The whole value is a secret if the name of the option contains one of these.
const SECRET_WORDS: [&str; 8] =
    ["password", "secret", "token", "credential", "authorization", "api_key", "tls_key", "headers"];

/// An option's value for display, with secrets hidden.
pub fn shown_option(name: &str, value: &str) -> String {
    let (mut shown, mut end) = (String::new(), 0);
    for secret in secrets_in(name, value) {
        if secret.start >= end {
            shown.extend([&value[end..secret.start], HIDDEN]);
        }
        end = end.max(secret.end);
    }
    shown + &value[end..]
}

/// The ranges are ordered by their start, and can overlap.
pub(crate) fn secrets_in(name: &str, value: &str) -> Vec<Range<usize>> {
    if SecretReference::of(name, value).is_some() {
        return Vec::new();
    }

    let is_secret = SECRET_WORDS.iter().any(|word| name.contains(word));
    let mut secrets = Vec::from_iter(is_secret.then_some(0..value.len()));
    let scheme = value.split_once("://").map(|(scheme, _)| scheme).filter(|scheme| !scheme.contains('='));

    let mut rest = value;
    while let Some((_, after)) = rest.split_once("password") {
        rest = after;
        if let Some(password) = after.trim_start().strip_prefix('=').map(str::trim_start) {
            let end = if scheme.is_some() { password.find('&') } else { end_of_value(password) };
            rest = &password[end.unwrap_or(password.len())..];
            secrets.push(value.len() - password.len()..value.len() - rest.len());
        }
    }

    if let Some(scheme) = scheme {
        let user = scheme.len() + "://".len();
        let colon = value[user..].find(':').map(|at| user + at);
        let host =
            value.rmatch_indices('@').map(|(at, _)| at).find(|at| !secrets.iter().any(|found| found.contains(at)));
        secrets.extend(colon.zip(host).filter(|(colon, host)| colon < host).map(|(colon, host)| colon + 1..host));

        // Many HTTP services take a key in the query.
        secrets.extend(value.find('?').filter(|_| scheme.starts_with("http")).map(|at| at + 1..value.len()));
    }

    secrets.sort_by_key(|secret| secret.start);
    secrets
}

/// In libpq's `key=value` form: the first space that is neither quoted nor escaped.
fn end_of_value(value: &str) -> Option<usize> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    value.find(|c: char| {
        let ends = c.is_ascii_whitespace() && !is_quoted && !is_escaped;
        is_quoted ^= c == '\'' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        ends
    })
}
