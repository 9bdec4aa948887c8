//! Writes Kafka responses to a socket.
//!
//! A response consists of buffers in memory and of ranges of segment files. Buffers are sent with vectored writes. File
//! ranges are sent with `sendfile`, so that fetched records are not copied through this process. With TLS they must be
//! read and encrypted instead.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::task::Poll;
use std::time::Duration;

use daybook_handle::FileSlice;
use daybook_listen::Stream;
use daybook_world::platform;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::answer::AnswerPiece;

/// Parts of one vectored write; Linux takes 1024.
const PARTS_PER_WRITE_MAX: usize = 256;
/// Maximum bytes per sendfile call. A socket buffer holds less, so a larger value would only delay other connections.
const SENDFILE_BYTES_MAX: usize = 1024 * 1024;
/// Bytes read at a time without sendfile. They stay in the processor's cache until they are encrypted.
const READ_BYTES_MAX: usize = 256 * 1024;

/// TLS copies each record to just after the start of a page. On some AMD processors, that copy is many times slower if its
/// source is at the start of a page, as a large allocation is.
const READ_OFFSET_BYTES: usize = 320;

/// Writes all pieces in order. Fails if the peer reads nothing for `stall_max`.
pub(crate) async fn transmit(stream: &mut Stream, pieces: &[AnswerPiece], stall_max: Duration) -> io::Result<()> {
    let mut left = pieces;
    while let Some(first) = left.first() {
        match first {
            AnswerPiece::Memory(_) => {
                let count = left.iter().take_while(|piece| matches!(piece, AnswerPiece::Memory(_))).count();
                let (memory, rest) = left.split_at(count.min(PARTS_PER_WRITE_MAX));
                write_memory(stream, memory, stall_max).await?;
                left = rest;
            }
            AnswerPiece::File(range) => {
                match (&*stream, range.descriptor()) {
                    (Stream::Plain(tcp), Some(file)) => write_file(tcp, file, range, stall_max).await?,
                    _ => write_copy(stream, range, stall_max).await?,
                }
                left = &left[1..];
            }
        }
    }

    unless_stalled(stall_max, stream.flush()).await
}

async fn write_memory(stream: &mut Stream, pieces: &[AnswerPiece], stall_max: Duration) -> io::Result<()> {
    let mut parts: Vec<IoSlice<'_>> = pieces
        .iter()
        .filter_map(|piece| match piece {
            AnswerPiece::Memory(bytes) if !bytes.is_empty() => Some(IoSlice::new(bytes)),
            _ => None,
        })
        .collect();
    write_parts(stream, &mut parts, stall_max).await
}

async fn write_parts(stream: &mut Stream, mut left: &mut [IoSlice<'_>], stall_max: Duration) -> io::Result<()> {
    while !left.is_empty() {
        match unless_stalled(stall_max, stream.write_vectored(left)).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut left, written),
        }

        if !left.is_empty() {
            // Encrypting a large response must not delay the other connections of this thread.
            yield_now().await;
        }
    }
    Ok(())
}

async fn write_file(
    stream: &TcpStream,
    file: BorrowedFd<'_>,
    range: &FileSlice,
    stall_max: Duration,
) -> io::Result<()> {
    let end = range.at + range.bytes as u64;
    let mut at = range.at;

    while at < end {
        let bytes = usize::try_from(end - at).unwrap_or(usize::MAX).min(SENDFILE_BYTES_MAX);
        match stream.try_io(Interest::WRITABLE, || platform().send_file(stream.as_fd(), file, at, bytes)) {
            Ok(0) => return Err(file_ended()),
            Ok(sent) => {
                at += sent as u64;
                // Otherwise a fast peer would occupy this thread until the whole response is sent.
                yield_now().await;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                unless_stalled(stall_max, stream.writable()).await?
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// For TLS. Damage closes the connection before the response is complete, so the client uses none of it.
async fn write_copy(stream: &mut Stream, range: &FileSlice, stall_max: Duration) -> io::Result<()> {
    let mut memory = vec![0; READ_OFFSET_BYTES + range.bytes.min(READ_BYTES_MAX)];
    let buffer = &mut memory[READ_OFFSET_BYTES..];
    let mut reader = Box::new(range.reader());

    while let read @ 1.. = reader.read(buffer).map_err(io::Error::other)? {
        write_parts(stream, &mut [IoSlice::new(&buffer[..read])], stall_max).await?;
        yield_now().await;
    }
    Ok(())
}

/// The response has already announced these bytes, so the connection must be closed.
fn file_ended() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "a segment file is shorter than its index says")
}

/// Most writes complete at once, and then no timer is created.
async fn unless_stalled<T>(stall_max: Duration, write: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let mut write = std::pin::pin!(write);
    if let Poll::Ready(result) = futures::poll!(&mut write) {
        return result;
    }
    timeout(stall_max, write).await.map_err(|_| {
        io::Error::new(io::ErrorKind::TimedOut, format!("the peer read no data for {} seconds", stall_max.as_secs()))
    })?
}

#[cfg(test)]
mod tests;
