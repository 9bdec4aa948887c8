//! Reads certificates and keys from PEM files.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::{TlsError, provider};

/// A bundle of all public CAs has about 250 KiB.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The content of a file at one moment.
#[derive(PartialEq, Eq)]
pub(super) struct PemFile {
    pub path: PathBuf,
    content: Vec<u8>,
}

impl PemFile {
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let mut content = Vec::new();
        match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)) {
            Ok(bytes) if bytes as u64 <= FILE_BYTES_MAX => Ok(Self { path: path.to_owned(), content }),
            Ok(_) => Err(TlsError::file(path, format!("it is larger than {FILE_BYTES_MAX} bytes"))),
            Err(error) => Err(TlsError::file(path, error)),
        }
    }

    /// At least one certificate, in the order of the file.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certificates = CertificateDer::pem_slice_iter(&self.content).collect::<Result<Vec<_>, _>>();
        certificates.ok().filter(|all| !all.is_empty()).ok_or_else(|| {
            TlsError::file(&self.path, "expected complete certificates in PEM format (BEGIN CERTIFICATE)")
        })
    }

    pub fn roots(&self) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots.add(certificate).map_err(|error| TlsError::file(&self.path, error))?;
        }
        Ok(Arc::new(roots))
    }

    /// The certificates of this file, with the private key of the first one.
    pub fn with_key(&self, key: &Self) -> Result<Arc<SingleCertAndKey>, TlsError> {
        let chain = self.certificates()?;
        let private = PrivateKeyDer::from_pem_slice(&key.content).map_err(|_| {
            TlsError::file(&key.path, "expected a private key in PEM format without a passphrase (BEGIN PRIVATE KEY)")
        })?;
        match CertifiedKey::from_der(chain, private, &provider()) {
            Ok(certified) => Ok(Arc::new(certified.into())),
            Err(rustls::Error::InconsistentKeys(_)) => {
                let cause = format!("it is not the key of the first certificate in {}", self.path.display());
                Err(TlsError::file(&key.path, cause))
            }
            Err(rustls::Error::InvalidCertificate(error)) => {
                Err(TlsError::file(&self.path, format!("expected a certificate of X.509 version 3: {error}")))
            }
            Err(_) => Err(TlsError::file(
                &key.path,
                "expected an ECDSA key, an Ed25519 key, or an RSA key of at least 2048 bits",
            )),
        }
    }
}
