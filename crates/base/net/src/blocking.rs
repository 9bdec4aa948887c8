//! Lets code on ordinary threads, such as the command line or the download of an issuer's keys, use the asynchronous
//! HTTP client.
//!
//! The client needs a Tokio runtime for its connections. All such callers share one with a single thread, which starts
//! with the first request, and each caller blocks until its request is complete.

use std::io::{self, Read};
use std::sync::LazyLock;
use std::{panic, thread};

use bytes::Bytes;
use reqwest::Response;
use tokio::runtime::{Builder, Handle, Runtime};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("http-client").enable_all().build();
    runtime.expect("the process can start a thread")
});

/// Reads the body of an answer as it arrives.
#[derive(Debug)]
pub struct BodyReader {
    response: Response,
    unread: Bytes,
}

/// Blocks the calling thread until `request` is complete.
pub fn wait<T: Send>(request: impl Future<Output = T> + Send) -> T {
    if Handle::try_current().is_err() {
        return RUNTIME.block_on(request);
    }

    // Tokio does not let a thread of one runtime enter another one.
    let answer = thread::scope(|scope| scope.spawn(|| RUNTIME.block_on(request)).join());
    answer.unwrap_or_else(|cause| panic::resume_unwind(cause))
}

impl BodyReader {
    pub fn new(response: Response) -> Self {
        Self { response, unread: Bytes::new() }
    }
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(chunk) = wait(self.response.chunk()).map_err(io::Error::other)? else { return Ok(0) };
            self.unread = chunk;
        }

        let part = self.unread.split_to(buffer.len().min(self.unread.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}
