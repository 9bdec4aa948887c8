//! Compresses large entries with LZ4.
//!
//! Each record reaches the disk twice: first in the WAL, and then in the file of its partition. A saturated disk therefore
//! accepts half of its rate. If 256 KiB of JSON need only 64 KiB in the WAL, it accepts four fifths.
//!
//! A payload is divided into blocks, and each block is compressed by itself:
//!
//! ```text
//! | "dbL4" | length: u32 | LZ4 block of 64 KiB | "dbL4" | length: u32 | LZ4 block of the rest |
//! ```
//!
//! The four letters let `daybook log search` find a block at any byte of a file, even if the header of its record has been
//! overwritten.

use bytes::Bytes;

use crate::format::u32_at;

/// The first bytes of each compressed block.
pub const BLOCK_MAGIC: [u8; 4] = *b"dbL4";
/// The largest size of a stored block, with its header.
pub const STORED_BLOCK_BYTES_MAX: usize = BLOCK_HEADER_BYTES + lz4_flex::block::get_maximum_output_size(BLOCK_BYTES);

const BLOCK_HEADER_BYTES: usize = 8;
/// LZ4 finds repetitions only within this distance, so a larger block would gain little.
const BLOCK_BYTES: usize = 64 * 1024;
/// The write of a smaller entry takes less time than its fsync, so compression would only delay the answer.
const PAYLOAD_BYTES_MIN: usize = 128 * 1024;
/// An entry is stored unchanged as soon as its blocks so far need more than this share of their size.
const STORED_PERCENT_MAX: usize = 60;
/// After a failed attempt, this many bytes of large entries are stored unchanged. Records that the producer has already
/// compressed then cost one attempt for each 256 blocks.
const PAUSE_BYTES: usize = 256 * BLOCK_BYTES;

/// A compressed payload.
#[derive(Debug)]
pub(crate) struct Compressed {
    pub blocks: Bytes,
    /// The length of the original payload, rounded up.
    pub expanded_kib: u16,
}

/// Decides which entries are compressed.
#[derive(Debug, Default)]
pub(crate) struct Compressor {
    /// What remains of [`PAUSE_BYTES`].
    pause_bytes: usize,
}

impl Compressor {
    /// Compresses the payload that consists of `parts`. Returns `None` if it should be stored unchanged.
    pub(crate) fn compress(&mut self, parts: &[Bytes]) -> Option<Compressed> {
        let payload_bytes: usize = parts.iter().map(Bytes::len).sum();
        if payload_bytes < PAYLOAD_BYTES_MIN {
            return None;
        }
        if self.pause_bytes > 0 {
            self.pause_bytes = self.pause_bytes.saturating_sub(payload_bytes);
            return None;
        }
        let expanded_kib = u16::try_from(payload_bytes.div_ceil(1024)).ok()?;

        let blocks = compress_blocks(parts, payload_bytes);
        if blocks.is_none() {
            self.pause_bytes = PAUSE_BYTES;
        }
        Some(Compressed { blocks: blocks?, expanded_kib })
    }
}

fn compress_blocks(parts: &[Bytes], payload_bytes: usize) -> Option<Bytes> {
    let mut blocks = Vec::with_capacity(payload_bytes / 2);
    let mut input = Vec::with_capacity(BLOCK_BYTES);
    let mut output = vec![0; STORED_BLOCK_BYTES_MAX];
    let mut read_bytes = 0;

    for part in parts {
        let mut rest = &part[..];
        while !rest.is_empty() {
            let (taken, later) = rest.split_at(rest.len().min(BLOCK_BYTES - input.len()));
            input.extend_from_slice(taken);
            read_bytes += taken.len();
            rest = later;
            if input.len() < BLOCK_BYTES && read_bytes < payload_bytes {
                continue;
            }

            let length = lz4_flex::block::compress_into(&input, &mut output).ok()?;
            blocks.extend_from_slice(&BLOCK_MAGIC);
            blocks.extend_from_slice(&u32::try_from(length).ok()?.to_le_bytes());
            blocks.extend_from_slice(&output[..length]);
            input.clear();
            if blocks.len() * 100 > read_bytes * STORED_PERCENT_MAX {
                return None;
            }
        }
    }
    Some(blocks.into())
}

/// Returns the original payload of a record. `expanded_kib` is from its header, and is 0 if `stored` is not compressed.
/// Returns `None` if the blocks are invalid, or if they do not have that size.
pub(crate) fn expand(stored: Bytes, expanded_kib: u16) -> Option<Bytes> {
    if expanded_kib == 0 {
        return Some(stored);
    }

    let mut payload = vec![0; usize::from(expanded_kib) * 1024];
    let mut filled = 0;
    let mut rest = &stored[..];
    while !rest.is_empty() {
        let (block, later) = split_block(rest)?;
        filled += lz4_flex::block::decompress_into(block, &mut payload[filled..]).ok()?;
        rest = later;
    }
    payload.truncate(filled);
    (filled.div_ceil(1024) == usize::from(expanded_kib)).then(|| payload.into())
}

/// Decompresses the block at the start of `bytes`, which can be any part of a WAL file. Returns its content and its stored
/// length, or `None` if there is no complete and valid block.
pub fn expand_block(bytes: &[u8]) -> Option<(Vec<u8>, usize)> {
    let (block, later) = split_block(bytes)?;
    let mut content = vec![0; BLOCK_BYTES];
    let length = lz4_flex::block::decompress_into(block, &mut content).ok()?;
    content.truncate(length);
    Some((content, bytes.len() - later.len()))
}

/// Returns the LZ4 block at the start of `bytes`, without its header, and the bytes after it.
fn split_block(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, rest) = bytes.split_at_checked(BLOCK_HEADER_BYTES)?;
    if header[..BLOCK_MAGIC.len()] != BLOCK_MAGIC {
        return None;
    }
    rest.split_at_checked(u32_at(header, BLOCK_MAGIC.len()) as usize)
}
