//! TLS 1.2 and 1.3 for servers and clients. All cipher suites have forward secrecy and authenticated encryption.

mod client;
mod dev_certificates;
mod pem_file;
mod server;
mod user_rules;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::digest;
use rustls::crypto::CryptoProvider;
use thiserror::Error;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc5912 as oid;

pub use client::{BlockingTlsStream, ClientTls};
pub use dev_certificates::write_dev_certificates;
pub use server::{ServerTls, TlsOptions};
pub use user_rules::UserRules;

/// Why TLS cannot be set up. No message contains a part of a key.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum TlsError {
    #[error("can't use {} for TLS: {cause}", .path.display())]
    File { path: PathBuf, cause: String },
    #[error("the rule {rule:?} is invalid: {cause}")]
    Rule { rule: String, cause: String },
    #[error("this system has no trusted CA certificates; name the file of a CA")]
    NoSystemRoots,
}

impl TlsError {
    fn file(path: &Path, cause: impl ToString) -> Self {
        Self::File { path: path.to_owned(), cause: cause.to_string() }
    }
}

/// The `tls-server-end-point` data of a server certificate in DER (RFC 5929, section 4.1). `None` if the identifier of its
/// signature algorithm does not determine a hash function, as with Ed25519 and RSA-PSS.
pub fn channel_binding(certificate: &[u8]) -> Option<Arc<[u8]>> {
    let algorithm = match Certificate::from_der(certificate).ok()?.signature_algorithm.oid {
        oid::SHA_1_WITH_RSA_ENCRYPTION | oid::SHA_256_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_256 => &digest::SHA256,
        oid::SHA_384_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_384 => &digest::SHA384,
        oid::SHA_512_WITH_RSA_ENCRYPTION | oid::ECDSA_WITH_SHA_512 => &digest::SHA512,
        _ => return None,
    };
    Some(digest::digest(algorithm, certificate).as_ref().into())
}

/// The TLS error behind an I/O error, unless it only means that the other side does not use TLS.
pub fn tls_failure(error: &io::Error) -> Option<&rustls::Error> {
    let failure = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    (!matches!(failure, rustls::Error::InvalidMessage(_))).then_some(failure)
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

#[cfg(test)]
mod tests;
