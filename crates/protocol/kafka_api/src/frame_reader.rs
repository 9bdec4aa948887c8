//! Splits the bytes of a connection into requests.
//!
//! Each request gets a buffer of exactly its size, because the log keeps its newest batches in memory as slices of that
//! buffer, which keeps all of it alive. Small requests are read several at a time through a per-thread buffer; the rest
//! of a large request is read directly into its own buffer. Beyond the usual size of a request, that buffer grows as
//! bytes arrive.
//!
//! An `Upload` is this connection's reservation in a memory budget that is shared with other connections. `resize`
//! fails when that budget is used up.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use daybook_listen::{Upload, UploadsFull};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use crate::frame::{FrameError, request_bytes};
use crate::wire::LENGTH_BYTES;

/// Bytes read at once while no large request is under way.
const SCRATCH_BYTES: usize = 128 * 1024;
/// If at least this many bytes are missing, they are read directly into the request's buffer.
const DIRECT_BYTES_MIN: usize = 32 * 1024;
/// A request up to this size gets its whole buffer at once, so that it is never copied. Clients send at most 1 MiB of
/// records by default. The operating system provides the pages only when they are written.
const FIRST_BUFFER_BYTES: usize = 1024 * 1024 + SCRATCH_BYTES;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; SCRATCH_BYTES].into_boxed_slice());
}

#[derive(Debug, Error)]
pub(crate) enum ReadFrameError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("can't read from the peer: {0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Memory(#[from] UploadsFull),
}

#[derive(Debug)]
pub(crate) struct FrameReader {
    bytes_max: usize,
    /// Whether frames are SASL messages, which may be shorter than a request header.
    is_bare: bool,
    ready: VecDeque<Bytes>,
    /// Set at the first framing error. Earlier requests are still returned.
    broken: Option<FrameError>,
    partial: Partial,
    /// Counts the memory of the incomplete request. `None` before sign-in, when frames are small.
    upload: Option<Upload>,
}

/// The start of a request whose end has not come yet.
#[derive(Debug, Default)]
struct Partial {
    prefix: [u8; LENGTH_BYTES],
    prefix_bytes: usize,
    request: BytesMut,
    /// The request's whole size; none while the prefix isn't complete.
    bytes: Option<usize>,
}

impl Partial {
    fn missing(&self) -> usize {
        self.bytes.map_or(0, |bytes| bytes - self.request.len())
    }
}

impl FrameReader {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            is_bare: false,
            ready: VecDeque::new(),
            broken: None,
            partial: Partial::default(),
            upload: None,
        }
    }

    pub fn reserve_in(&mut self, upload: Upload) {
        self.upload = Some(upload);
    }

    /// Sets the limit and the kind of the frames whose length has not been read yet.
    pub fn expect(&mut self, bytes_max: usize, is_bare: bool) {
        self.bytes_max = bytes_max;
        self.is_bare = is_bare;
    }

    /// The next request; `None` when the peer has closed its side. Nothing is lost if the future is dropped.
    pub async fn next(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<Bytes>, ReadFrameError> {
        loop {
            if let Some(request) = self.ready.pop_front() {
                return Ok(Some(request));
            }
            if let Some(error) = self.broken.take() {
                return Err(error.into());
            }

            self.grow()?;
            if poll_fn(|context| self.poll_read(context, stream)).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Makes `request` the next one again.
    pub fn put_back(&mut self, request: Bytes) {
        self.ready.push_front(request);
    }

    pub fn has_request(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether a request has begun and is not complete.
    pub fn is_within_request(&self) -> bool {
        self.partial.prefix_bytes > 0
    }

    /// Counts the incomplete request, and doubles its buffer if the next read might not fit.
    fn grow(&mut self) -> Result<(), UploadsFull> {
        let Partial { request, bytes: Some(bytes), .. } = &mut self.partial else { return Ok(()) };
        if request.capacity() >= (request.len() + SCRATCH_BYTES).min(*bytes) {
            let used = if request.capacity() > FIRST_BUFFER_BYTES { request.capacity() } else { request.len() };
            return self.upload.as_mut().map_or(Ok(()), |upload| upload.resize(used));
        }

        let capacity = (2 * request.capacity()).min(*bytes);
        if let Some(upload) = &mut self.upload {
            upload.resize(capacity)?;
        }

        let mut grown = BytesMut::with_capacity(capacity);
        grown.extend_from_slice(request);
        *request = grown;
        Ok(())
    }

    /// One read from the socket. Returns how many bytes came; 0 at the end.
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Poll<io::Result<usize>> {
        let missing = self.partial.missing();
        if missing >= DIRECT_BYTES_MIN {
            return self.poll_read_direct(context, stream, missing);
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(scratch);
            ready!(Pin::new(stream).poll_read(context, &mut buffer))?;
            self.feed(buffer.filled());
            Poll::Ready(Ok(buffer.filled().len()))
        })
    }

    fn poll_read_direct(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut (impl AsyncRead + Unpin),
        missing: usize,
    ) -> Poll<io::Result<usize>> {
        let mut target = (&mut self.partial.request).limit(missing);
        // The future has no state between polls, so it can be recreated each time.
        let read = ready!(pin!(stream.read_buf(&mut target)).poll(context))?;
        self.complete_if_whole();
        Poll::Ready(Ok(read))
    }

    /// Processes bytes that were read.
    pub fn feed(&mut self, bytes: &[u8]) {
        let mut bytes = bytes;
        while !bytes.is_empty() && self.broken.is_none() {
            match self.partial.bytes {
                None => self.feed_prefix(&mut bytes),
                Some(_) => {
                    let count = self.partial.missing().min(bytes.len());
                    self.partial.request.put_slice(&bytes[..count]);
                    bytes.advance(count);
                    self.complete_if_whole();
                }
            }
        }
    }

    fn feed_prefix(&mut self, bytes: &mut &[u8]) {
        let partial = &mut self.partial;
        let count = (LENGTH_BYTES - partial.prefix_bytes).min(bytes.len());
        partial.prefix[partial.prefix_bytes..][..count].copy_from_slice(&bytes[..count]);
        partial.prefix_bytes += count;
        bytes.advance(count);
        if partial.prefix_bytes == LENGTH_BYTES {
            let size = match u32::from_be_bytes(partial.prefix) as usize {
                size if self.is_bare && (1..=self.bytes_max).contains(&size) => Ok(size),
                _ => request_bytes(partial.prefix, self.bytes_max),
            };
            match size {
                Ok(size) => {
                    partial.bytes = Some(size);
                    partial.request = BytesMut::with_capacity(size.min(FIRST_BUFFER_BYTES));
                }
                Err(error) => self.broken = Some(error),
            }
        }
    }

    fn complete_if_whole(&mut self) {
        if self.partial.bytes == Some(self.partial.request.len()) {
            self.ready.push_back(std::mem::take(&mut self.partial).request.freeze());
            if let Some(upload) = &mut self.upload {
                upload.release();
            }
        }
    }
}

#[cfg(test)]
mod tests;
