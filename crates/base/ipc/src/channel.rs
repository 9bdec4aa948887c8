//! A sequence of messages in both directions. A message is its length (`u32`) and its postcard encoding.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use postcard::ser_flavors::Size;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Above the largest entry and the largest record batch.
const MESSAGE_BYTES_MAX: usize = 1536 * 1024 * 1024;
const LENGTH_BYTES: usize = size_of::<u32>();

/// One end of a channel. All methods block, and fail once the other end is closed.
#[derive(Debug)]
pub struct Channel(BufReader<UnixStream>);

impl Channel {
    pub(crate) fn new(socket: UnixStream) -> Self {
        Self(BufReader::new(socket))
    }

    pub fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        // Long byte strings, such as record batches, bypass the buffer and are not copied.
        let mut out = BufWriter::new(self.0.get_mut());
        encode(message, &mut out)?;
        out.flush()
    }

    pub fn receive<M: DeserializeOwned>(&mut self) -> io::Result<M> {
        let mut length = [0; LENGTH_BYTES];
        self.0.read_exact(&mut length)?;

        let mut body = vec![0; checked(u32::from_be_bytes(length) as usize)?];
        self.0.read_exact(&mut body)?;
        postcard::from_bytes(&body).map_err(io::Error::other)
    }

    /// Sends a request and waits for its answer.
    pub fn call<A: DeserializeOwned>(&mut self, request: &impl Serialize) -> io::Result<A> {
        self.send(request)?;
        self.receive()
    }

    /// Limits the wait of each later [`Self::receive`]. After a timeout, the channel is unusable.
    pub fn with_timeout(self, timeout: Duration) -> io::Result<Self> {
        self.0.get_ref().set_read_timeout(Some(timeout))?;
        Ok(self)
    }

    /// For [`send_async`] and [`receive_async`]. Call it inside a runtime, after receiving all messages that were sent.
    pub fn into_async(self) -> io::Result<tokio::net::UnixStream> {
        let socket = self.0.into_inner();
        socket.set_nonblocking(true)?;
        tokio::net::UnixStream::from_std(socket)
    }
}

/// Like [`Channel::send`]. Not cancel-safe.
pub async fn send_async(socket: &mut (impl AsyncWriteExt + Unpin), message: &impl Serialize) -> io::Result<()> {
    let mut out = Vec::new();
    encode(message, &mut out)?;
    socket.write_all(&out).await
}

/// Like [`Channel::receive`]. Not cancel-safe.
pub async fn receive_async<M: DeserializeOwned>(socket: &mut (impl AsyncReadExt + Unpin)) -> io::Result<M> {
    let mut body = vec![0; checked(socket.read_u32().await? as usize)?];
    socket.read_exact(&mut body).await?;
    postcard::from_bytes(&body).map_err(io::Error::other)
}

fn encode(message: &impl Serialize, out: &mut impl Write) -> io::Result<()> {
    let length = postcard::serialize_with_flavor(message, Size::default()).map_err(io::Error::other)?;
    out.write_all(&(checked(length)? as u32).to_be_bytes())?;

    // The message could be measured, so only a write can fail. Postcard discards that error.
    postcard::to_io(message, out).map(drop).map_err(|_| io::ErrorKind::BrokenPipe.into())
}

fn checked(bytes: usize) -> io::Result<usize> {
    if bytes > MESSAGE_BYTES_MAX {
        return Err(io::Error::other(format!("a message of {bytes} bytes exceeds the limit of {MESSAGE_BYTES_MAX}")));
    }
    Ok(bytes)
}
