//! Reads a connection in small steps until its client has signed in.
//!
//! HTTP/2 starts all requests that it can read before its task yields, and a request needs only 12 bytes. The pauses let
//! the limit on requests without a sign-in take effect first.
//!
//! That limit is in `listener.rs`. `Admission` is the state of the connection that knows whether a sign-in has
//! happened.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use daybook_listen::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::sign_in_and_authorize::Admission;

/// Enough for the head of a usual first request.
const STEP_BYTES: u64 = 4096;
const PAUSE: Duration = Duration::from_millis(1);

pub(crate) struct PacedStream {
    stream: Stream,
    admission: Arc<Admission>,
    bytes_until_pause: u64,
    pause: Option<Pin<Box<Sleep>>>,
}

impl PacedStream {
    pub fn new(stream: Stream, admission: Arc<Admission>) -> Self {
        Self { stream, admission, bytes_until_pause: STEP_BYTES, pause: None }
    }
}

impl AsyncRead for PacedStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, admission, bytes_until_pause, pause } = self.get_mut();
        if admission.has_signed_in() {
            return Pin::new(stream).poll_read(context, buffer);
        }
        if *bytes_until_pause == 0 {
            // Returning `Pending` once would not be enough: the socket is polled again after each request that starts.
            ready!(pause.get_or_insert_with(|| Box::pin(sleep(PAUSE))).as_mut().poll(context));
            *bytes_until_pause = STEP_BYTES;
            *pause = None;
        }
        let mut step = stream.take(*bytes_until_pause);
        ready!(Pin::new(&mut step).poll_read(context, buffer))?;
        *bytes_until_pause = step.limit();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PacedStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
