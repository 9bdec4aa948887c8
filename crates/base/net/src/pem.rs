//! Reads certificates and private keys in the PEM format, from a file in the settings or from the text of a SQL option.
//!
//! Listeners and clients both build their TLS configuration from these. An error names the file or the option, but
//! never quotes its content.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::{TlsError, provider};

/// A bundle of all public CAs has about 250 KiB.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The content at one moment. It can be a private key, so it does not implement `Debug`.
#[derive(PartialEq, Eq)]
pub struct Pem {
    /// The file or the option, for messages.
    origin: String,
    content: Vec<u8>,
}

impl Pem {
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let mut content = Vec::new();
        match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)) {
            Ok(bytes) if bytes as u64 <= FILE_BYTES_MAX => Ok(Self { origin: path.display().to_string(), content }),
            Ok(_) => Err(TlsError::file(path, format!("it is larger than {FILE_BYTES_MAX} bytes"))),
            Err(error) => Err(TlsError::file(path, error)),
        }
    }

    pub fn of_option(name: &str, value: &str) -> Self {
        Self { origin: format!("the option {name}"), content: value.into() }
    }

    /// At least one certificate, in the order of the text.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certificates = CertificateDer::pem_slice_iter(&self.content).collect::<Result<Vec<_>, _>>();
        certificates
            .ok()
            .filter(|all| !all.is_empty())
            .ok_or_else(|| self.invalid("expected complete certificates in PEM format (BEGIN CERTIFICATE)"))
    }

    pub fn roots(&self) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots.add(certificate).map_err(|error| self.invalid(error))?;
        }
        Ok(Arc::new(roots))
    }

    /// These certificates, with the private key of the first one.
    pub fn with_key(&self, key: &Self) -> Result<Arc<SingleCertAndKey>, TlsError> {
        let chain = self.certificates()?;
        let private = PrivateKeyDer::from_pem_slice(&key.content).map_err(|_| {
            key.invalid("expected a private key in PEM format without a passphrase (BEGIN PRIVATE KEY)")
        })?;
        match CertifiedKey::from_der(chain, private, &provider()) {
            Ok(certified) => Ok(Arc::new(certified.into())),
            Err(rustls::Error::InconsistentKeys(_)) => {
                let cause = format!("it is not the key of the first certificate in {}", self.origin);
                Err(key.invalid(cause))
            }
            Err(rustls::Error::InvalidCertificate(error)) => {
                Err(self.invalid(format!("expected a certificate of X.509 version 3: {error}")))
            }
            Err(_) => Err(key.invalid("expected an ECDSA key, an Ed25519 key, or an RSA key of at least 2048 bits")),
        }
    }

    pub fn invalid(&self, cause: impl ToString) -> TlsError {
        TlsError::Invalid { origin: self.origin.clone(), cause: cause.to_string() }
    }
}
