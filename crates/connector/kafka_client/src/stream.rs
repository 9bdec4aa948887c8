//! Opens a socket, with or without TLS.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::WireError;

/// With these buffers, one system call carries several TLS records.
const TLS_READ_BYTES: usize = 64 * 1024;
const TLS_WRITE_BYTES: usize = 256 * 1024;

pub(crate) type Stream = Box<dyn Socket>;

pub(crate) trait Socket: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> Socket for T {}

pub(crate) async fn open(address: &Arc<str>, tls: Option<&Arc<ClientConfig>>) -> Result<Stream, WireError> {
    let failed = |source| WireError::Connect { address: address.clone(), source };
    let tcp = TcpStream::connect(&**address).await.map_err(failed)?;
    // Requests are written whole, so waiting to gather more only delays them.
    tcp.set_nodelay(true).map_err(failed)?;

    let Some(tls) = tls else { return Ok(Box::new(tcp)) };
    encrypt(address, tcp, tls).await.map_err(|source| WireError::Tls { address: address.clone(), source })
}

async fn encrypt(address: &str, tcp: TcpStream, tls: &Arc<ClientConfig>) -> io::Result<Stream> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;

    let mut stream =
        TlsConnector::from(Arc::clone(tls)).connect(name, BufReader::with_capacity(TLS_READ_BYTES, tcp)).await?;
    stream.get_mut().1.set_buffer_limit(Some(TLS_WRITE_BYTES));
    Ok(Box::new(stream))
}
