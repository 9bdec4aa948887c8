//! A TCP connection with or without TLS.
//!
//! Our listeners and clients read and write through this one type, so they need no second code path for encryption. The
//! TLS variant has larger buffers than the library's defaults, which saves system calls.

use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// rustls reads 4 KiB at a time, which would be one system call each without this buffer.
pub const TLS_READ_BYTES: usize = 64 * 1024;
/// The most that is encrypted ahead of the socket, and thus the size of one write.
pub const TLS_WRITE_BYTES: usize = 256 * 1024;

/// An open connection. Writes must be followed by a flush, because TLS buffers what the socket does not take at once.
#[derive(Debug)]
pub enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<BufReader<TcpStream>>>),
}

impl Stream {
    /// The socket, for its addresses and options.
    pub fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(tcp) => tcp,
            Self::Tls(tls) => tls.get_ref().0.get_ref(),
        }
    }

    /// Lets the caller's runtime wait for the socket from now on. After an error the connection is unchanged.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let tcp = match self {
            Self::Plain(tcp) => tcp,
            Self::Tls(tls) => tls.get_mut().0.get_mut(),
        };
        *tcp = TcpStream::from_std(tcp.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }

    /// Resolves when the other side has closed the connection. A close after unread data is not detected. Cancel safe.
    pub async fn closed(&mut self) {
        let unread = match self {
            Self::Plain(tcp) => tcp.peek(&mut [0]).await,
            Self::Tls(tls) => tls.fill_buf().await.map(<[u8]>::len),
        };
        if unread.is_ok_and(|bytes| bytes > 0) {
            std::future::pending().await
        }
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        let writer: &mut (dyn AsyncWrite + Unpin) = match self {
            Self::Plain(tcp) => tcp,
            Self::Tls(tls) => tls,
        };
        Pin::new(writer)
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(tcp) => Pin::new(tcp).poll_read(context, buffer),
            // Many clients close without a TLS alert. Every protocol here detects a truncated message by its length.
            Self::Tls(tls) => Poll::Ready(match ready!(Pin::new(tls).poll_read(context, buffer)) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
                result => result,
            }),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().writer().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match parts {
            // send is cheaper than writev, which passes through the file layer.
            [bytes] => self.poll_write(context, bytes),
            _ => self.get_mut().writer().poll_write_vectored(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer().poll_shutdown(context)
    }
}

impl Drop for Stream {
    /// Sends the closing alert if the socket has room for it. Without it, OpenSSL reports a protocol error.
    fn drop(&mut self) {
        if let Self::Tls(tls) = self {
            let _ = Pin::new(tls).poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }
}
