//! Splits a file into *chunks*, the objects in which it is uploaded. Equal chunks are stored only once, so it matters
//! where they end.
//!
//! A chunk of a segment ends after a batch that is selected by its own header. Members whose segments begin at different
//! offsets therefore produce mostly the same chunks, and so does a segment that has grown or was partly rewritten.

use std::io::Read;

use daybook_record::{BatchHeader, HEADER_BYTES};
use daybook_upkeep::rewrite::Stop;

use crate::chunk::Content;
use crate::error::SplitError;

/// A chunk can be smaller only at the end of a file, or as the remainder after a chunk of the maximum size. It is also
/// the chunk size of index files.
pub(crate) const CHUNK_BYTES_MIN: usize = 1024 * 1024;
/// The average and the maximum size, as multiples of the minimum. Larger chunks would delay the first read of a record.
const AVERAGE_FACTOR: usize = 4;
const MAX_FACTOR: usize = 16;
/// Only a chunk of this size can end within a batch.
pub(crate) const CHUNK_BYTES_MAX: u64 = (MAX_FACTOR * CHUNK_BYTES_MIN) as u64;
/// The end of a growing file is uploaded again for each restore point (a checkpoint in the bucket) until it has this
/// size.
const PIECE_BYTES_MIN: usize = 256 * 1024;

/// Splits the first `bytes` of a segment, and returns the hash and the size of each chunk. Fails if a batch is damaged,
/// or if `stop` is requested.
pub(crate) fn split_batches(
    file: &mut dyn Read,
    bytes: u64,
    chunk_bytes_min: usize,
    stop: &Stop,
) -> Result<Vec<Content>, SplitError> {
    let mut contents = Vec::new();
    let mut chunk = Vec::new();
    let mut at = 0;
    let spread = (AVERAGE_FACTOR - 1) * chunk_bytes_min;
    let chunk_bytes_max = MAX_FACTOR * chunk_bytes_min;
    while at < bytes {
        let start = chunk.len();
        read_batch(file, bytes - at, &mut chunk).map_err(|cause| SplitError::AtBatch { at, cause: cause.into() })?;
        let batch = &chunk[start..];
        at += batch.len() as u64;
        // The chance is proportional to the size of the batch, so on average one is selected in `spread` bytes.
        let is_selected = Content::of(&batch[..HEADER_BYTES]).hash % (spread as u128) < batch.len() as u128;
        if at == bytes || chunk.len() >= chunk_bytes_max || (is_selected && chunk.len() >= chunk_bytes_min) {
            stop.look()?;
            contents.extend(chunk.chunks(chunk_bytes_max).map(Content::of));
            chunk.clear();
        }
    }
    Ok(contents)
}

/// Splits the first `bytes` of any other file.
pub(crate) fn split_evenly(file: &mut dyn Read, bytes: u64) -> Result<Vec<Content>, SplitError> {
    let read = |at: u64| {
        let mut chunk = vec![0; CHUNK_BYTES_MIN.min((bytes - at) as usize)];
        file.read_exact(&mut chunk)?;
        Ok(Content::of(&chunk))
    };
    (0..bytes).step_by(CHUNK_BYTES_MIN).map(read).collect()
}

/// Splits the last chunk of a file that will grow. With `has_batches`, each piece ends after a batch.
///
/// The cuts follow the binary digits of the length: 7 MiB become 4, 2 and 1 MiB. So while the chunk grows, most of its
/// pieces stay the same, and there are only a few.
pub(crate) fn split_growing_end(chunk: &[u8], has_batches: bool) -> Result<Vec<Content>, SplitError> {
    let mut pieces = Vec::new();
    let mut start = 0;
    let mut cut = 0;
    while chunk.len() - cut >= PIECE_BYTES_MIN {
        cut += 1 << (chunk.len() - cut).ilog2();
        let mut end = if has_batches { start } else { cut };
        while end < cut {
            end = chunk.len().min(end + BatchHeader::read(&chunk[end..])?.batch_bytes.max(HEADER_BYTES));
        }
        pieces.push(&chunk[start..end]);
        start = end;
    }

    pieces.push(&chunk[start..]);
    Ok(pieces.into_iter().filter(|piece| !piece.is_empty()).map(Content::of).collect())
}

fn read_batch(file: &mut dyn Read, bytes_left: u64, to: &mut Vec<u8>) -> Result<(), SplitError> {
    let start = to.len();
    file.take(HEADER_BYTES as u64).read_to_end(to)?;
    let bytes = BatchHeader::read(&to[start..])?.batch_bytes as u64;
    if bytes > bytes_left {
        return Err(SplitError::Truncated { bytes });
    }

    file.take(bytes.saturating_sub(HEADER_BYTES as u64)).read_to_end(to)?;
    daybook_record::verify(&to[start..])?;
    Ok(())
}
