//! The TLS options that sinks and sources share (docs/reference/connections.md).

use std::time::Duration;

use daybook_net::http::client_builder;
use daybook_net::{ClientTls, Pem};

use crate::sink::{TargetError, TargetOptions};

/// Options of every target, with values in PEM. `tls_key` is secret.
pub const TLS_OPTIONS: &[&str] = &["tls_ca", "tls_certificate", "tls_key"];

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

impl TargetOptions {
    /// Trusts `tls_ca`, or else the CAs of the operating system.
    pub fn tls(&self) -> Result<ClientTls, TargetError> {
        let pem = |name| self.required(name).map(|value| Pem::of_option(name, value));
        let own = match self.get("tls_certificate").or(self.get("tls_key")) {
            Some(_) => Some((pem("tls_certificate")?, pem("tls_key")?)),
            None => None,
        };
        ClientTls::new(pem("tls_ca").ok().as_ref(), own.as_ref()).map_err(TargetError::invalid)
    }

    /// A client with [`Self::tls`] and timeouts.
    pub fn http_client(&self) -> Result<reqwest::Client, TargetError> {
        Ok(client_builder(&self.tls()?).timeout(REQUEST_TIMEOUT).build()?)
    }
}
