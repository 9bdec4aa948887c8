//! The client side of TLS, for the command line and for connections to other members.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::pem_file::PemFile;
use super::{TlsError, provider};
use crate::stream::{Stream, TLS_READ_BYTES, TLS_WRITE_BYTES};

/// A TLS connection for a client without an asynchronous runtime.
pub type BlockingTlsStream = StreamOwned<ClientConnection, std::net::TcpStream>;

/// The trusted CAs and the certificate of a client. The server's certificate and name are always verified.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Reads PEM files. Without `ca`, the CAs of the operating system are trusted.
    pub fn load(ca: Option<&Path>, certificate_and_key: Option<(&Path, &Path)>) -> Result<Self, TlsError> {
        let roots = ca.map_or_else(system_roots, |ca| PemFile::read(ca)?.roots())?;
        let own =
            certificate_and_key.map(|(certificate, key)| PemFile::read(certificate)?.with_key(&PemFile::read(key)?));
        Ok(Self::new(roots, own.transpose()?))
    }

    /// For a client that opens its own connections.
    pub fn into_config(self) -> Arc<ClientConfig> {
        self.0
    }

    /// Performs the handshake on a socket that is connected to `address` (`HOST:PORT`). The caller limits the time.
    pub async fn connect(&self, address: &str, tcp: TcpStream) -> io::Result<Stream> {
        let socket = BufReader::with_capacity(TLS_READ_BYTES, tcp);
        let mut stream = TlsConnector::from(Arc::clone(&self.0)).connect(server_name(address)?, socket).await?;
        stream.get_mut().1.set_buffer_limit(Some(TLS_WRITE_BYTES));
        Ok(Stream::Tls(Box::new(stream.into())))
    }

    /// Like [`Self::connect`], for a blocking socket.
    pub fn connect_blocking(&self, address: &str, mut tcp: std::net::TcpStream) -> io::Result<BlockingTlsStream> {
        let mut connection =
            ClientConnection::new(Arc::clone(&self.0), server_name(address)?).map_err(io::Error::other)?;
        while connection.is_handshaking() {
            connection.complete_io(&mut tcp)?;
        }
        Ok(StreamOwned::new(connection, tcp))
    }

    pub(super) fn new(roots: Arc<RootCertStore>, own: Option<Arc<SingleCertAndKey>>) -> Self {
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
}

fn system_roots() -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() { Err(TlsError::NoSystemRoots) } else { Ok(Arc::new(roots)) }
}

fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    ServerName::try_from(host.to_owned())
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, format!("{host} is not a host name or an IP address")))
}
