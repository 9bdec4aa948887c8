//! The TLS configuration with which Daybook connects to other systems and to other members.
//!
//! All clients build theirs here, so they treat certificates in the same way. TLS 1.2 and 1.3 are supported, the
//! server's certificate and name are verified by default, and sessions are never resumed.

use std::error::Error;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::{io, iter};

use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::partial_verification::PartialVerification;
use crate::{Pem, Stream, TLS_READ_BYTES, TLS_WRITE_BYTES};

/// The trusted CAs and the certificate of a client. Clones are cheap.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<ClientConfig>);

/// Why TLS cannot be set up. No message contains a part of a key.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum TlsError {
    #[error("can't use {origin} for TLS: {cause}")]
    Invalid { origin: String, cause: String },
    #[error("this system has no trusted CA certificates; name the file of a CA")]
    NoSystemRoots,
}

impl ClientTls {
    /// Creates the TLS configuration of a client, optionally with its own certificate. Without `ca`, the CAs of the
    /// operating system are trusted.
    pub fn new(ca: Option<&Pem>, certificate_and_key: Option<&(Pem, Pem)>) -> Result<Self, TlsError> {
        let roots = ca.map(Pem::roots).transpose()?.unwrap_or_else(system_roots);
        let own = certificate_and_key.map(|(certificate, key)| certificate.with_key(key)).transpose()?;
        Ok(Self::with_roots(roots, own))
    }

    /// Like [`Self::new`], for files. Fails if no CA would be trusted.
    pub fn load(ca: Option<&Path>, certificate_and_key: Option<(&Path, &Path)>) -> Result<Self, TlsError> {
        if ca.is_none() && system_certificates().is_empty() {
            return Err(TlsError::NoSystemRoots);
        }

        let ca = ca.map(Pem::read).transpose()?;
        let own = match certificate_and_key {
            Some((certificate, key)) => Some((Pem::read(certificate)?, Pem::read(key)?)),
            None => None,
        };
        Self::new(ca.as_ref(), own.as_ref())
    }

    /// Trusts the CAs of the operating system.
    pub fn of_system() -> Self {
        Self::with_roots(system_roots(), None)
    }

    /// Trusts no server. An HTTP client that sends only plain requests can use this, to avoid reading the system's CAs.
    pub fn without_roots() -> Self {
        Self::with_roots(Arc::new(RootCertStore::empty()), None)
    }

    pub fn with_roots(roots: Arc<RootCertStore>, own: Option<Arc<SingleCertAndKey>>) -> Self {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider supports TLS 1.2 and 1.3")
            .with_root_certificates(roots);
        let mut config = match own {
            Some(own) => builder.with_client_cert_resolver(own),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Self(Arc::new(config))
    }

    /// Accepts any server. The connection is encrypted, but the other side can be anyone.
    pub fn without_verification(self) -> Self {
        self.verifying(PartialVerification::Nothing)
    }

    /// Accepts any certificate from `ca`, whichever host it names.
    pub fn accepting_any_name(self, ca: &Pem) -> Result<Self, TlsError> {
        let verifier = WebPkiServerVerifier::builder_with_provider(ca.roots()?, provider()).build();
        Ok(self.verifying(PartialVerification::AllButName(verifier.map_err(|error| ca.invalid(error))?)))
    }

    fn verifying(mut self, verification: PartialVerification) -> Self {
        Arc::make_mut(&mut self.0).dangerous().set_certificate_verifier(Arc::new(verification));
        self
    }

    /// Asks the server for this application protocol (ALPN).
    pub fn with_protocol(mut self, protocol: &str) -> Self {
        Arc::make_mut(&mut self.0).alpn_protocols = vec![protocol.into()];
        self
    }

    /// A copy of the rustls configuration, for a library that opens its own connections.
    pub fn config(&self) -> ClientConfig {
        ClientConfig::clone(&self.0)
    }

    /// Performs the handshake on a socket that is connected to `address` (`HOST:PORT`). The caller limits the time.
    pub async fn connect(&self, address: &str, tcp: TcpStream) -> io::Result<Stream> {
        let socket = BufReader::with_capacity(TLS_READ_BYTES, tcp);
        let mut stream = TlsConnector::from(Arc::clone(&self.0)).connect(server_name(address)?, socket).await?;
        stream.get_mut().1.set_buffer_limit(Some(TLS_WRITE_BYTES));
        Ok(Stream::Tls(Box::new(stream.into())))
    }

    /// Like [`Self::connect`], for a blocking socket.
    pub fn connect_blocking(
        &self,
        address: &str,
        mut tcp: std::net::TcpStream,
    ) -> io::Result<StreamOwned<ClientConnection, std::net::TcpStream>> {
        let mut connection =
            ClientConnection::new(Arc::clone(&self.0), server_name(address)?).map_err(io::Error::other)?;
        while connection.is_handshaking() {
            connection.complete_io(&mut tcp)?;
        }
        Ok(StreamOwned::new(connection, tcp))
    }
}

impl TlsError {
    pub fn file(path: &Path, cause: impl ToString) -> Self {
        Self::Invalid { origin: path.display().to_string(), cause: cause.to_string() }
    }
}

/// The TLS error among the causes of an error.
pub fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    iter::successors(Some(error), |&error| wrapped(error)).find_map(|cause| cause.downcast_ref())
}

/// Like [`tls_error`], unless the error only means that the other side does not use TLS.
pub fn tls_failure<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    tls_error(error).filter(|failure| !matches!(failure, rustls::Error::InvalidMessage(_)))
}

/// The usable CAs of the operating system. They are read once.
pub fn system_certificates() -> &'static [CertificateDer<'static>] {
    static CERTIFICATES: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(|| {
        let mut certificates = rustls_native_certs::load_native_certs().certs;
        certificates.retain(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
        certificates
    });
    &CERTIFICATES
}

/// The cryptography provider for rustls. All its cipher suites have forward secrecy and authenticated encryption.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn system_roots() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system_certificates().iter().cloned());
    Arc::new(roots)
}

/// The `source` of an I/O error skips the error that it wraps.
fn wrapped<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(io) => Some(io.get_ref()?),
        None => error.source(),
    }
}

fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    ServerName::try_from(host.to_owned())
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, format!("{host} is not a host name or an IP address")))
}
