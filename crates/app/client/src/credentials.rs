//! The flags with which every command of `daybook` encrypts its connections and signs in: the certificates for TLS, and
//! a user with a password or a token. They are converted here into what Kafka's protocol and HTTP each need.

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use clap::builder::BoolishValueParser;
use daybook_kafka_client::{SaslCredentials, SaslMechanism};
use daybook_net::ClientTls;

const HEADING: &str = "Connecting to a secured server";

/// The environment variables of [`Credentials`].
pub const CREDENTIAL_VARIABLES: [&str; 8] =
    [TLS, CA, CLIENT_CERT, CLIENT_KEY, USER, PASSWORD, API_TOKEN, SASL_MECHANISM];
const TLS: &str = "DAYBOOK_TLS";
const CA: &str = "DAYBOOK_CA";
const CLIENT_CERT: &str = "DAYBOOK_CLIENT_CERT";
const CLIENT_KEY: &str = "DAYBOOK_CLIENT_KEY";
const USER: &str = "DAYBOOK_USER";
const PASSWORD: &str = "DAYBOOK_PASSWORD";
const API_TOKEN: &str = "DAYBOOK_API_TOKEN";
const SASL_MECHANISM: &str = "DAYBOOK_SASL_MECHANISM";

#[derive(Clone, Default, Args)]
pub struct Credentials {
    /// Use TLS, and trust the CAs of the operating system.
    #[arg(long, global = true, help_heading = HEADING, env = TLS, value_parser = BoolishValueParser::new())]
    pub tls: bool,

    /// Use TLS, and trust the CAs in this PEM file.
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE", env = CA)]
    ca: Option<PathBuf>,

    /// Use TLS, and present the certificate in this PEM file.
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE", env = CLIENT_CERT)]
    client_cert: Option<PathBuf>,

    /// The key of --client-cert, if it is in a separate file.
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE", env = CLIENT_KEY)]
    client_key: Option<PathBuf>,

    /// Sign in as this user.
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME", env = USER)]
    pub user: Option<String>,

    /// The password of --user. Prefer the variable: other users of this machine can see arguments.
    #[arg(long, global = true, help_heading = HEADING, env = PASSWORD, hide_env_values = true)]
    pub password: Option<String>,

    /// Sign in with this API token or JWT instead of a password.
    #[arg(long, global = true, help_heading = HEADING, value_name = "TOKEN", env = API_TOKEN, hide_env_values = true)]
    pub api_token: Option<String>,

    /// How Kafka commands send the password: SCRAM-SHA-256 (the default), SCRAM-SHA-512 or PLAIN.
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME", env = SASL_MECHANISM, value_parser = mechanism)]
    sasl_mechanism: Option<SaslMechanism>,
}

impl Credentials {
    pub fn of_user(user: &str, password: &str) -> Self {
        Self { user: Some(user.to_owned()), password: Some(password.to_owned()), ..Self::default() }
    }

    /// Reads the files. `None` if no flag asks for TLS.
    pub fn tls(&self) -> anyhow::Result<Option<ClientTls>> {
        if self.client_key.is_some() && self.client_cert.is_none() {
            bail!("--client-key needs --client-cert");
        }
        let uses_tls = self.tls || self.ca.is_some() || self.client_cert.is_some();
        Ok(uses_tls.then(|| ClientTls::load(self.ca.as_deref(), self.certificate_and_key())).transpose()?)
    }

    /// The value of the HTTP header `Authorization`.
    pub fn authorization(&self) -> anyhow::Result<Option<String>> {
        Ok(match (&self.api_token, &self.password) {
            (Some(token), _) => Some(format!("Bearer {}", token.trim())),
            (None, Some(password)) => {
                let user = self.user.as_ref().context("a password was given without a user; add --user")?;
                Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
            }
            (None, None) => None,
        })
    }

    /// How Kafka connections sign in. `None` without a password or token.
    pub fn sasl(&self) -> anyhow::Result<Option<SaslCredentials>> {
        let mechanism = self.sasl_mechanism.unwrap_or(SaslMechanism::ScramSha256);
        Ok(match (&self.api_token, &self.user, &self.password) {
            (Some(token), _, _) => Some(SaslCredentials::new(SaslMechanism::OAuthBearer, "", token.trim())),
            (None, Some(user), Some(password)) => Some(SaslCredentials::new(mechanism, user, password)),
            (None, None, Some(_)) => bail!("a password was given without a user; add --user"),
            (None, _, None) => None,
        })
    }

    fn certificate_and_key(&self) -> Option<(&Path, &Path)> {
        let certificate = self.client_cert.as_deref()?;
        Some((certificate, self.client_key.as_deref().unwrap_or(certificate)))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

pub fn mechanism(name: &str) -> Result<SaslMechanism, &'static str> {
    let known = [SaslMechanism::ScramSha256, SaslMechanism::ScramSha512, SaslMechanism::Plain];
    known
        .into_iter()
        .find(|known| known.name().eq_ignore_ascii_case(name))
        .ok_or("use SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN")
}
