//! The TLS settings and the HTTP client that all targets share. The server's certificate and name are always verified.

use std::fmt::Display;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::{TargetError, TargetOptions};

/// Options of every target, with values in PEM. `tls_key` is secret.
pub const TLS_OPTIONS: &[&str] = &["tls_ca", "tls_certificate", "tls_key"];

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

impl TargetOptions {
    /// Trusts `tls_ca`, or else the CAs of the operating system.
    pub fn tls(&self) -> Result<ClientConfig, TargetError> {
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(TargetError::invalid)?
            .with_root_certificates(self.roots()?);
        if self.get("tls_certificate").or(self.get("tls_key")).is_none() {
            return Ok(builder.with_no_client_auth());
        }

        let key = PrivateKeyDer::from_pem_slice(self.required("tls_key")?.as_bytes());
        let key = key.map_err(|_| invalid("tls_key", "it is not a private key in PEM"))?;
        builder
            .with_client_auth_cert(self.certificates("tls_certificate")?, key)
            .map_err(|error| invalid("tls_key", error))
    }

    /// A client with [`Self::tls`] and timeouts. It follows no redirects, which could send rows to another host.
    pub fn http_client(&self) -> Result<reqwest::Client, TargetError> {
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(self.tls()?)
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(REQUEST_TIMEOUT)
            .user_agent(concat!("daybook/", env!("CARGO_PKG_VERSION")));
        Ok(builder.build()?)
    }

    fn roots(&self) -> Result<Arc<RootCertStore>, TargetError> {
        if self.get("tls_ca").is_none() {
            return Ok(Arc::clone(&SYSTEM_ROOTS));
        }

        let mut roots = RootCertStore::empty();
        for certificate in self.certificates("tls_ca")? {
            roots.add(certificate).map_err(|error| invalid("tls_ca", error))?;
        }
        Ok(Arc::new(roots))
    }

    fn certificates(&self, name: &str) -> Result<Vec<CertificateDer<'static>>, TargetError> {
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.required(name)?.as_bytes()).collect();
        found.ok().filter(|found| !found.is_empty()).ok_or_else(|| invalid(name, "it is not a certificate in PEM"))
    }
}

fn invalid(name: &str, cause: impl Display) -> TargetError {
    TargetError::Invalid(format!("the option {name} is invalid: {cause}"))
}
