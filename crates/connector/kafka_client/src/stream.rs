//! Opens the TCP socket for a connection of the Kafka client, and adds TLS if the options ask for it. The rest of the
//! client uses both kinds of socket in the same way.

use std::sync::Arc;

use daybook_net::{ClientTls, Stream};
use tokio::net::TcpStream;

use crate::WireError;

pub(crate) async fn open(address: &Arc<str>, tls: Option<&ClientTls>) -> Result<Stream, WireError> {
    let failed = |source| WireError::Connect { address: address.clone(), source };
    let tcp = TcpStream::connect(&**address).await.map_err(failed)?;
    // Requests are written whole, so waiting to gather more only delays them.
    tcp.set_nodelay(true).map_err(failed)?;

    let Some(tls) = tls else { return Ok(Stream::Plain(tcp)) };
    tls.connect(address, tcp).await.map_err(|source| WireError::Tls { address: address.clone(), source })
}
