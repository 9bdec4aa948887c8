//! Limits which environment variables, files and credentials of the server a source or a sink may use.
//!
//! Instead of `password = '…'`, a user can write `password_env = 'NAME'` or `password_file = 'name'`, and the server
//! reads the value on its machine. Without a limit, a user could make it send any of its variables or files to another
//! system. [`ConnectorPolicy`] has what the operator has allowed in the configuration of the node, and the default
//! allows nothing.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use daybook_text::{SqlError, sqlstate};

use crate::options::encrypt_secrets::readable_part;
use crate::options::{PostgresConnection, SecretKeys};

/// Enough for a bundle of all public certificate authorities.
const SECRET_BYTES_MAX: u64 = 1 << 20;

/// The secrets, files and credentials of the server that sources and sinks may use. `Default` allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectorPolicy {
    /// `secrets.environment`: names, or prefixes that end with `*`.
    pub secret_variables: Vec<String>,
    /// `secrets.directory`
    pub secrets_directory: Option<PathBuf>,
    /// `sinks.directory`, for the files that sinks write, and that statements read and write.
    pub directory: Option<PathBuf>,
    /// `sinks.use_aws_role`
    pub may_use_aws_role: bool,
    /// For the secrets that definitions contain.
    pub keys: SecretKeys,
}

/// An option `X_env` or `X_file`, which says where the value of `X` is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecretReference<'a> {
    /// `X`
    pub option: &'a str,
    /// The name of the variable or file.
    pub name: &'a str,
    is_file: bool,
}

impl<'a> SecretReference<'a> {
    pub fn of(option: &'a str, name: &'a str) -> Option<Self> {
        let (option, suffix) = option.rsplit_once('_')?;
        matches!(suffix, "env" | "file").then_some(Self { option, name, is_file: suffix == "file" })
    }

    pub(crate) fn of_file(option: &'a str, name: &'a str) -> Self {
        Self { option, name, is_file: true }
    }

    /// The name of an option without `_env` or `_file`.
    pub fn plain_name(option: &'a str) -> &'a str {
        Self::of(option, "").map_or(option, |reference| reference.option)
    }

    /// The names under which the same option can be given.
    pub fn forms_of(option: &str) -> [String; 3] {
        let option = SecretReference::plain_name(option);
        ["", "_env", "_file"].map(|suffix| format!("{option}{suffix}"))
    }
}

/// The variables and files that unresolved options name. Their author needs the right to read each one.
pub fn secret_names(options: &BTreeMap<String, String>) -> Vec<String> {
    let references = options.iter().filter_map(|(name, value)| SecretReference::of(name, value));
    let files = options.get("connection").into_iter().flat_map(|text| PostgresConnection::files(readable_part(text)));
    references.map(|secret| secret.name.to_owned()).chain(files.map(|(_, file)| file)).collect()
}

impl ConnectorPolicy {
    pub(crate) fn read(&self, secret: SecretReference<'_>) -> Result<String, SqlError> {
        let value = if secret.is_file { self.read_file(secret.name) } else { self.read_variable(secret.name) }?;

        // An empty value would count as a missing option, and so turn off signing or sign-in.
        if value.is_empty() {
            let message = format!("the secret {} is empty, but must hold the option {}", secret.name, secret.option);
            return Err(SqlError::invalid_parameter(message));
        }
        Ok(value)
    }

    fn read_variable(&self, name: &str) -> Result<String, SqlError> {
        let matches =
            |allowed: &String| allowed.strip_suffix('*').map_or(allowed == name, |start| name.starts_with(start));

        // These variables hold the settings of the node, including its own secrets.
        if name.starts_with("DAYBOOK_") || !self.secret_variables.iter().any(matches) {
            return Err(denied(format!(
                "the configuration does not allow the environment variable {name} as a secret"
            ))
            .with_hint("add it to secrets.environment on every member; its name must not start with DAYBOOK_"));
        }

        std::env::var(name).map_err(|_| {
            SqlError::invalid_parameter(format!("the environment variable {name} is not set, or is not UTF-8"))
                .with_hint(format!("start every member with {name} set"))
        })
    }

    fn read_file(&self, name: &str) -> Result<String, SqlError> {
        let path =
            self.secrets_directory.as_deref().and_then(|directory| path_inside(directory, name)).ok_or_else(|| {
                denied(format!("the configuration does not allow the file {name} as a secret"))
                    .with_hint("set secrets.directory on every member, and name a file inside it")
            })?;

        if self.keys.are_in(&path) {
            return Err(denied(format!("the file {name} has the keys of this server, and cannot be used as a secret")));
        }

        let text = read_small_file(&path).map_err(|error| {
            SqlError::invalid_parameter(format!("cannot read the secret file {name}: {error}"))
                .with_hint("every member needs the file in its secrets.directory")
        })?;
        Ok(text.trim_end_matches(['\r', '\n']).to_owned())
    }
}

fn read_small_file(path: &Path) -> io::Result<String> {
    let metadata = path.metadata()?;
    if !metadata.is_file() || metadata.len() > SECRET_BYTES_MAX {
        return Err(io::Error::other(format!("it is not a regular file of at most {SECRET_BYTES_MAX} bytes")));
    }

    let mut content = Vec::new();
    File::open(path)?.take(SECRET_BYTES_MAX).read_to_end(&mut content)?;
    String::from_utf8(content)
        .map_err(|_| std::io::Error::other("it is not text; certificates and keys must be in PEM format"))
}

/// A file has only one valid relative name, because access rules use that name.
fn path_inside(directory: &Path, name: &str) -> Option<PathBuf> {
    let path = directory.join(name);
    let relative = Path::new(name).strip_prefix(directory).ok().and_then(Path::to_str).unwrap_or(name);
    let is_plain = relative.split('/').all(|part| !part.is_empty() && !part.starts_with('.'));

    // Symbolic links are followed if they stay inside: Kubernetes provides secrets through them.
    let resolved = path.canonicalize().ok().zip(directory.canonicalize().ok());
    (is_plain && resolved.is_none_or(|(file, directory)| file.starts_with(directory))).then_some(path)
}

fn denied(message: String) -> SqlError {
    SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
}
