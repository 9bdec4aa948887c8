//! One connection between two members. It is a single gRPC call that streams in both directions, and carries messages
//! of any size, such as entries and parts of snapshots.
//!
//! Messages are split into small frames, so that a caller cannot make the listener allocate much before the handshake.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use daybook_listen::ServerTls;
use daybook_net::tls_failure;
use futures::Stream;
use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use crate::peer::error::PeerError;
use crate::peer::wire::Frame;
use crate::peer::wire::peer_client::PeerClient;

const FRAME_BYTES: usize = 256 * 1024;
/// An upper bound on the tag and length of a part.
const PART_HEAD_BYTES: usize = 4;
pub(crate) const ENCODED_FRAME_BYTES_MAX: usize = FRAME_BYTES + 64;
const FRAMES_QUEUED_MAX: usize = 16;
const HANDSHAKE_MESSAGE_BYTES_MAX: usize = 4096;
/// The HTTP/2 flow-control window: enough for 1 GB/s at a round trip of 4 ms.
pub(crate) const WINDOW_BYTES: u32 = 4 * 1024 * 1024;
pub(crate) const HTTP2_FRAME_BYTES: u32 = FRAME_BYTES as u32;
/// Pings detect a connection whose other side has disappeared without closing it.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(2);
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(8);

/// One connection. Dropping it closes the connection. After an error or a cancelled call it must not be used again.
pub struct PeerStream {
    outgoing: mpsc::Sender<Frame>,
    incoming: Streaming<Frame>,
    pub(crate) message_bytes_max: usize,
    _channel: Option<Channel>,
}

impl PeerStream {
    pub(crate) async fn send(&mut self, message: &impl Message) -> Result<(), PeerError> {
        self.send_parts(vec![message.encode_to_vec().into()]).await
    }

    pub(crate) async fn receive<M: Message + Default>(&mut self) -> Result<M, PeerError> {
        M::decode(self.receive_bytes().await?).map_err(|_| PeerError::Protocol)
    }

    pub(crate) async fn connect(address: &str, tls: Option<&ServerTls>) -> Result<Self, PeerError> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| PeerError::connection(&error))?
            .initial_connection_window_size(WINDOW_BYTES)
            .initial_stream_window_size(WINDOW_BYTES)
            .max_frame_size(HTTP2_FRAME_BYTES)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        let mut socket = Some(TokioIo::new(dial(address, tls).await.map_err(|error| PeerError::connection(&error))?));
        let connector = tower::service_fn(move |_| std::future::ready(socket.take().ok_or_else(PeerError::closed)));
        let channel =
            endpoint.connect_with_connector(connector).await.map_err(|error| PeerError::connection(&error))?;
        let (outgoing, frames) = frame_queue();
        let mut client = PeerClient::new(channel.clone()).max_decoding_message_size(ENCODED_FRAME_BYTES_MAX);
        let incoming = client.open(frames).await?.into_inner();
        Ok(Self { _channel: Some(channel), ..Self::new(outgoing, incoming) })
    }

    pub(crate) fn new(outgoing: mpsc::Sender<Frame>, incoming: Streaming<Frame>) -> Self {
        Self { outgoing, incoming, message_bytes_max: HANDSHAKE_MESSAGE_BYTES_MAX, _channel: None }
    }

    /// Sends the concatenation of `parts` as one message.
    pub(crate) async fn send_parts(&mut self, parts: Vec<Bytes>) -> Result<(), PeerError> {
        let mut frame = Frame { remaining: parts.iter().map(|part| part.len() as u64).sum(), ..Frame::default() };
        let mut room = FRAME_BYTES;
        for mut part in parts {
            while !part.is_empty() {
                if room == 0 {
                    let full = Frame { parts: std::mem::take(&mut frame.parts), ..frame };
                    self.outgoing.send(full).await.map_err(|_| PeerError::closed())?;
                    room = FRAME_BYTES;
                }
                let piece = part.split_to(part.len().min(room));
                room = room.saturating_sub(piece.len() + PART_HEAD_BYTES);
                frame.remaining -= piece.len() as u64;
                frame.parts.push(piece);
            }
        }
        self.outgoing.send(frame).await.map_err(|_| PeerError::closed())
    }

    /// Copies the message into a buffer of its own size. Records stay in memory until the next checkpoint, and would
    /// otherwise keep the larger buffers of the connection allocated.
    pub(crate) async fn receive_bytes(&mut self) -> Result<Bytes, PeerError> {
        let mut message = BytesMut::new();
        loop {
            let frame = self.incoming.message().await?.ok_or_else(PeerError::closed)?;
            if frame.is_unknown_request {
                return Err(PeerError::UnknownRequest);
            }

            let more = frame.remaining.saturating_add(frame.parts.iter().map(|part| part.len() as u64).sum());
            if more > (self.message_bytes_max - message.len()) as u64 {
                return Err(PeerError::Protocol);
            }
            message.reserve(more as usize);
            frame.parts.iter().for_each(|part| message.extend_from_slice(part));
            if frame.remaining == 0 {
                return Ok(message.freeze());
            }
        }
    }

    /// See [`crate::peer::MemberStream::relay`].
    pub(crate) async fn relay(mut self, mut socket: UnixStream) -> Result<(), PeerError> {
        let (mut reader, mut writer) = socket.split();
        let failed = |error: io::Error| PeerError::connection(&error);

        let outgoing = self.outgoing.clone();
        let send = async {
            let mut buffer = vec![0; FRAME_BYTES];
            while let length @ 1.. = reader.read(&mut buffer).await.map_err(failed)? {
                let frame = Frame { parts: vec![Bytes::copy_from_slice(&buffer[..length])], ..Frame::default() };
                outgoing.send(frame).await.map_err(|_| PeerError::closed())?;
            }
            Ok::<(), PeerError>(())
        };
        let receive = async {
            loop {
                writer.write_all(&self.receive_bytes().await?).await.map_err(failed)?;
            }
        };
        tokio::select! {
            ended = send => ended,
            ended = receive => ended,
        }
    }

    /// Tells a caller of a later release why it gets no answer.
    pub(crate) async fn refuse_unknown_request(&mut self) -> Result<(), PeerError> {
        let refusal = Frame { is_unknown_request: true, ..Frame::default() };
        self.outgoing.send(refusal).await.map_err(|_| PeerError::closed())
    }

    /// Resolves when a connection ends on which the other side sends nothing. Safe to cancel.
    pub(crate) async fn ended(&mut self) -> PeerError {
        self.incoming.message().await.map_or_else(PeerError::from, |_| PeerError::closed())
    }
}

/// While TLS is not required, a member that does not use it yet is called in plain text.
async fn dial(address: &str, tls: Option<&ServerTls>) -> io::Result<daybook_listen::Stream> {
    let connect = || async { TcpStream::connect(address).await.and_then(|tcp| tcp.set_nodelay(true).map(|()| tcp)) };
    if let Some(client) = tls.and_then(ServerTls::as_client) {
        match client.connect(address, connect().await?).await {
            Err(error) if tls_failure(&error).is_none() => {
                if tls.is_some_and(ServerTls::is_required) {
                    return Err(io::Error::other(format!(
                        "no TLS handshake ({error}); check tls.cluster_ca on that member"
                    )));
                }
            }
            result => return result,
        }
    }
    connect().await.map(daybook_listen::Stream::Plain)
}

pub(crate) fn frame_queue() -> (mpsc::Sender<Frame>, impl Stream<Item = Frame> + Send + 'static) {
    let (sender, mut receiver) = mpsc::channel(FRAMES_QUEUED_MAX);
    (sender, futures::stream::poll_fn(move |context| receiver.poll_recv(context)))
}
