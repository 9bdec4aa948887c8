//! Encrypts the secrets in the options of connections, sources and sinks.
//!
//! A definition is stored in the log, and so reaches every backup and the bucket. Before it is proposed, each value with
//! a secret is therefore replaced:
//!
//! ```text
//! url = 'redis://:sesame@cache'      becomes      url = 'daybook-encrypted:KEY_ID:CIPHERTEXT:redis://cache/****'
//! ```
//!
//! The last part has no secret. With it, a server without the key can still show the definition and check rights. A
//! value is decrypted to connect, for a dump with secrets, and to compare a stored definition with a new one.
//!
//! Invariant: no statement of a user contains an encrypted value. Otherwise a reader of a backup could have the server
//! decrypt a password and send it to another address.
//!
//! `SecretKeys` (in `secret_keys.rs`) reads the keys of this server from their files. The first of `all` encrypts new
//! values, and the others only decrypt older ones.

use std::collections::BTreeMap;

use daybook_text::{SqlError, sqlstate};

use crate::options::hide_secrets::{needs_encryption, without_secret};
use crate::options::statement::stored_options;
use crate::options::{SecretKey, SecretKeys};

const PREFIX: &str = "daybook-encrypted:";

type Options = BTreeMap<String, String>;

/// The parts of a stored value.
struct Encrypted<'a> {
    key_id: &'a str,
    ciphertext: &'a str,
    public: &'a str,
}

impl SecretKeys {
    /// The options as they are stored. Values that are encrypted already stay as they are, also if their key is missing.
    pub fn encrypt(&self, options: &Options) -> Result<Options, SqlError> {
        let key = self.all().into_iter().next();
        let mut stored = options.clone();
        for (name, value) in &mut stored {
            if !is_encrypted(value) && needs_encryption(name, value) {
                *value = encrypt_value(key.as_ref().ok_or_else(|| no_key(name))?, name, value)?;
            }
        }
        Ok(stored)
    }

    /// The options as the user has written them. Fails if a key is missing.
    pub fn decrypt(&self, stored: &Options) -> Result<Options, SqlError> {
        let mut options = stored.clone();
        let mut unreadable = Vec::new();
        for (name, value) in stored {
            let Some(encrypted) = Encrypted::parse(value) else { continue };
            let key = self.all().into_iter().find(|key| key.id() == encrypted.key_id);
            match key.and_then(|key| key.decrypt(encrypted.ciphertext, &context(name, encrypted.public))) {
                Some(text) => _ = options.insert(name.clone(), text),
                None => unreadable.push(format!("{name} (key {})", encrypted.key_id)),
            }
        }
        if unreadable.is_empty() {
            return Ok(options);
        }

        let message = format!("this server lacks the key that decrypts these options: {}", unreadable.join(", "));
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(MISSING_KEY_REMEDY))
    }
}

/// Both ways to continue without the key of a stored secret.
pub const MISSING_KEY_REMEDY: &str = "copy the file secrets.key of the original server into the data directory, or give \
    the secrets again with ALTER CONNECTION, ALTER SOURCE or ALTER SINK … SET";

/// The encrypted options in the stored text of a connection, a source or a sink, each with the id of its key.
pub fn needed_keys(definition: &str) -> Vec<(String, String)> {
    let options = definition.contains(PREFIX).then(|| stored_options(definition)).flatten().unwrap_or_default();

    // A source that mirrors another cluster is *promoted* when it has ended for good. It never connects again, and so
    // needs no key.
    if options.iter().any(|(name, value, _)| name == "promotion" && value == "done") {
        return Vec::new();
    }
    let needed = options.iter().filter_map(|(name, value, _)| Some((name, Encrypted::parse(value)?.key_id)));
    needed.map(|(name, key_id)| (name.clone(), key_id.to_owned())).collect()
}

/// Fails if one of the values in a user's statement is encrypted.
pub(crate) fn refuse_encrypted<'a>(values: impl IntoIterator<Item = &'a String>) -> Result<(), SqlError> {
    if values.into_iter().any(|value| is_encrypted(value)) {
        return Err(SqlError::invalid_parameter("a statement cannot contain an encrypted value")
            .with_hint("give the secret itself; the server encrypts it"));
    }
    Ok(())
}

pub(crate) fn is_encrypted(value: &str) -> bool {
    Encrypted::parse(value).is_some()
}

/// What can be read of a value without a key.
pub(crate) fn readable_part(value: &str) -> &str {
    Encrypted::parse(value).map_or(value, |encrypted| encrypted.public)
}

impl<'a> Encrypted<'a> {
    fn parse(value: &'a str) -> Option<Self> {
        let (key_id, rest) = value.strip_prefix(PREFIX)?.split_once(':')?;
        let (ciphertext, public) = rest.split_once(':')?;
        Some(Self { key_id, ciphertext, public })
    }
}

fn encrypt_value(key: &SecretKey, name: &str, value: &str) -> Result<String, SqlError> {
    let public = without_secret(name, value);
    let ciphertext = key.encrypt(value, &context(name, &public));
    let ciphertext = ciphertext.ok_or_else(|| SqlError::internal(format!("cannot encrypt the option {name}")))?;
    Ok(format!("{PREFIX}{}:{ciphertext}:{public}", key.id()))
}

/// Binds a ciphertext to its option, and to the address that is shown for it.
fn context(name: &str, public: &str) -> String {
    format!("{name}={public}")
}

fn no_key(name: &str) -> SqlError {
    let message = format!("cannot store the option {name}, because this server has no key to encrypt secrets");
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint(format!("check secrets.key_file and the server's log, or use {name}_file or {name}_env"))
}

#[cfg(test)]
mod tests;
