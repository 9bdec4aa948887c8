//! Recognizes the options of a connection, a source or a sink that contain secrets, and keeps these from being
//! revealed.
//!
//! An option is secret if its name has a word such as `password`, or if it is an address with credentials. Such a value
//! is hidden in `SHOW CREATE` and in messages, and is stored encrypted.
//!
//! A secret could also be stolen by changing only the address, so that the server sends the stored password to another
//! host. [`refuse_redirected_secrets`] therefore requires that such a statement gives the secret again.
//!
//! An option `X_env` or `X_file` is a `SecretReference`: it only names the variable or file that has the value of `X`,
//! so it is not secret itself. An encrypted value is stored with a form that has no secret, its `readable_part`.

use std::collections::BTreeMap;

use daybook_text::SqlError;

use crate::options::address::Address;
use crate::options::encrypt_secrets::{is_encrypted, readable_part};
use crate::options::{PostgresConnection, SecretReference};

pub(crate) const HIDDEN: &str = "****";
/// Replaces a whole message that contains a password.
pub(crate) const WITHHELD: &str = "the text of this error is withheld, because it contains a password or another secret \
    of the connection; see the log of the other system, or choose a password that is not also a name or a word";
/// The whole value is a secret if the name of the option contains one of these.
const SECRET_WORDS: [&str; 9] =
    ["password", "secret", "token", "credential", "authorization", "api_key", "account_key", "tls_key", "headers"];
/// A longer secret does not occur in a name by accident.
const ACCIDENTAL_MATCH_BYTES_MAX: usize = 12;

/// An option's value for display. A secret is hidden, and an address has only its scheme, host and port.
pub fn shown_option(name: &str, value: &str) -> String {
    if is_secret(name) {
        return HIDDEN.to_owned();
    }
    let value = readable_part(value);
    Address::of(name, value).map_or_else(|| value.to_owned(), |address| address.shown)
}

/// A value that stays the same when only the credentials in an address change. It is not safe to show.
pub fn without_credentials(name: &str, value: &str) -> String {
    Address::of(name, value).and_then(|address| address.without_credentials).unwrap_or_else(|| value.to_owned())
}

/// Whether an option is stored encrypted, because it contains a secret instead of naming one.
pub fn has_stored_secret(options: &BTreeMap<String, String>) -> bool {
    options.iter().any(|(name, value)| is_encrypted(value) || needs_encryption(name, value))
}

/// Refuses a change of options that would send a stored secret to another location. No right protects a secret that is in
/// a definition, so only a user who knows it may decide what it is used for.
///
/// Fails if an option for which `redirects` is true differs between `old` and `new`, and `new` keeps a secret that is
/// not among the options `given`. A change of a secret redirects nothing.
pub fn refuse_redirected_secrets(
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
    given: &[&str],
    redirects: impl Fn(&str) -> bool,
) -> Result<(), SqlError> {
    let changed = old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name));
    let mut changed = changed.map(|name| SecretReference::of(name, "").map_or(name.as_str(), |named| named.option));
    let Some(changed) = changed.find(|name| !is_secret(name) && redirects(name)) else { return Ok(()) };

    let kept = new.iter().filter(|(name, value)| !given.contains(&name.as_str()) && can_be_secret(name, value));
    let kept = Vec::from_iter(kept.map(|(name, _)| name.as_str())).join(", ");
    if kept.is_empty() {
        return Ok(());
    }

    Err(SqlError::invalid_parameter(format!("a change of {changed} needs these options with secrets again: {kept}"))
        .with_hint("give them in the same SET, or first replace them with OPTION_file or OPTION_env"))
}

/// The same options, in which each value that can be a secret is replaced by the name of a file: `prefix` and the option.
pub fn secrets_in_files(options: &BTreeMap<String, String>, prefix: &str) -> BTreeMap<String, String> {
    let replaced = options.iter().map(|(name, value)| {
        if !value.is_empty() && can_be_secret(name, value) {
            (format!("{name}_file"), format!("{prefix}{name}"))
        } else {
            (name.clone(), value.clone())
        }
    });
    replaced.collect()
}

/// The texts that a message must not contain, each with its replacement.
pub(crate) fn hidden_parts(name: &str, value: &str) -> Vec<(String, String)> {
    let mut parts = vec![(value.to_owned(), shown_option(name, value))];
    parts.extend(Address::of(name, value).into_iter().flat_map(|address| address.hidden_parts));
    parts.retain(|(part, shown)| !part.is_empty() && part != shown);
    parts
}

/// Those of the [`hidden_parts`] that are passwords, tokens or keys.
pub(crate) fn passwords(name: &str, value: &str) -> Vec<String> {
    if is_secret(name) {
        return vec![value.to_owned()];
    }
    Address::of(name, value).map(|address| address.passwords).unwrap_or_default()
}

/// Whether [`replace_secret`] finds `secret` in a message. That can already contain [`WITHHELD`], whose words do not count.
pub(crate) fn contains_secret(message: &str, secret: &str) -> bool {
    message.split(WITHHELD).any(|part| replace_secret(part, secret, "") != part)
}

/// Replaces `secret` by `shown` in a message, except where it is only a part of a longer name.
///
/// Suppose that the password is `shop`. A reader who knows the topic `shop.public.orders` would learn the password from
/// `****.public.orders`. A server that quotes a password separates it from the other words, so that is still replaced.
pub(crate) fn replace_secret(message: &str, secret: &str, shown: &str) -> String {
    let mut replaced = String::new();
    let mut copied = 0;
    for (start, _) in message.match_indices(secret) {
        let end = start + secret.len();
        if !secret.is_empty() && !is_part_of_name(&message[..start], secret, &message[end..]) {
            replaced.push_str(&message[copied..start]);
            replaced.push_str(shown);
            copied = end;
        }
    }
    replaced.push_str(&message[copied..]);
    replaced
}

/// A name consists of words with dots between them. `before` and `after` are the texts around `secret`.
fn is_part_of_name(before: &str, secret: &str, after: &str) -> bool {
    let is_in_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let can_be_accidental = secret.len() <= ACCIDENTAL_MATCH_BYTES_MAX && secret.chars().all(is_in_word);
    // An escaped separator, such as `%3A` or `\n`, looks like the beginning of a word.
    let follows_escape = before.trim_end_matches(is_in_word).ends_with(['%', '\\']);
    let begins_earlier = before.strip_suffix('.').unwrap_or(before).ends_with(is_in_word);
    let ends_later = after.strip_prefix('.').unwrap_or(after).starts_with(is_in_word);
    can_be_accidental && !follows_escape && (begins_earlier || ends_later)
}

pub(crate) fn needs_encryption(name: &str, value: &str) -> bool {
    !value.is_empty() && (is_secret(name) || Address::of(name, value).is_some_and(|own| own.needs_encryption))
}

/// What is stored beside the ciphertext of a value. A connection string of PostgreSQL keeps its other parameters,
/// because its owner needs rights on the files that they name.
pub(crate) fn without_secret(name: &str, value: &str) -> String {
    match PostgresConnection::parse(value) {
        Ok(mut connection) if name == "connection" => {
            connection.set("password", HIDDEN);
            connection.text(|value| value.replace('\\', r"\\").replace('\'', r"\'"))
        }
        _ => shown_option(name, value),
    }
}

pub(crate) fn has_secret_word(text: &str) -> bool {
    SECRET_WORDS.iter().any(|word| text.contains(word))
}

fn can_be_secret(name: &str, value: &str) -> bool {
    is_encrypted(value) || is_secret(name) || Address::of(name, value).is_some_and(|own| own.can_be_secret)
}

fn is_secret(name: &str) -> bool {
    // That option names a column.
    name != "outbox_headers" && SecretReference::of(name, "").is_none() && has_secret_word(name)
}
