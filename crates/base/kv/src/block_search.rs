//! Decodes the blocks of Daybook's key-value stores (those of checkpoints and of views), for the search that verifies
//! an *erasure*, which is a request to remove personal data. That search reads the raw files, to show that no copy of a
//! person's data is left. The blocks have the format of the library `lsm-tree`.
//!
//! A block can be compressed, and omits the beginning that a key shares with an earlier one. A search of its bytes can
//! therefore miss a text. This module needs no list of valid files, also returns removed keys, and accepts any input.

use memchr::memmem;

const SIGNATURE: &[u8] = b"LSM\x03";
/// The byte after the signature, for a block of sorted entries.
const DATA_BLOCK: u8 = 0;
/// LZ4 cannot compress by a larger factor.
const COMPRESSION_RATIO_MAX: usize = 255;
const CONTENT_LENGTH_AT: usize = 25;
const LENGTH_AT: usize = 21;
const HEADER_BYTES: usize = 33;
/// The first byte of the trailer is the distance between the keys that are stored whole.
const TRAILER_BYTES: usize = 31;
/// A block has a few KiB, plus at most one large value.
const BLOCK_BYTES_MAX: usize = 512 * 1024 * 1024;

const TOMBSTONES: [u8; 2] = [1, 2];
const END_OF_ENTRIES: u8 = 0xff;

/// The contents and the whole keys of all blocks in `file`. It is empty for a file that does not belong to a store.
pub fn decompressed(file: &[u8]) -> Vec<u8> {
    let mut contents = Vec::new();
    for (at, length) in find_blocks(file) {
        visit_block(&file[at..file.len().min(at + length)], &mut |part| contents.extend_from_slice(part));
    }
    contents
}

/// The position and the length of each block whose header is in `window`.
pub fn find_blocks(window: &[u8]) -> impl Iterator<Item = (usize, usize)> {
    memmem::find_iter(window, SIGNATURE).filter_map(|at| Some((at, HEADER_BYTES + length_at(window, at + LENGTH_AT)?)))
}

/// Calls `visit` with the decompressed content of `block`, and with each key that is not stored whole.
pub fn visit_block(block: &[u8], visit: &mut dyn FnMut(&[u8])) {
    let Some(stored) = block.get(HEADER_BYTES..) else { return };
    let Some(content_bytes) = length_at(block, CONTENT_LENGTH_AT) else { return };

    // The header does not say whether the block is compressed. An incomplete block still yields its beginning.
    let mut content = vec![0; content_bytes.min(stored.len() * COMPRESSION_RATIO_MAX)];
    let is_compressed =
        lz4_flex::block::decompress_into(stored, &mut content).is_ok_and(|bytes| bytes == content_bytes);
    visit(&content);
    if block[SIGNATURE.len()] == DATA_BLOCK {
        visit_keys(if is_compressed { &content } else { stored }, visit);
    }
}

/// Whether `bytes` has the lengths of exactly one compressed block. The library allocates what a header states.
pub(crate) fn is_one_block(bytes: &[u8]) -> bool {
    let Some(stored) = bytes.get(HEADER_BYTES..) else { return false };
    let is_possible = |content_bytes: usize| content_bytes <= stored.len() * COMPRESSION_RATIO_MAX;
    length_at(bytes, LENGTH_AT) == Some(stored.len()) && length_at(bytes, CONTENT_LENGTH_AT).is_some_and(is_possible)
}

fn length_at(bytes: &[u8], at: usize) -> Option<usize> {
    let length = u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize;
    (length <= BLOCK_BYTES_MAX).then_some(length)
}

/// Returns `None` at the first malformed entry.
fn visit_keys(content: &[u8], visit: &mut dyn FnMut(&[u8])) -> Option<()> {
    let distance = content[content.len().checked_sub(TRAILER_BYTES)?];
    let mut rest = content;
    let mut whole_key: &[u8] = &[];

    for number in (0..distance).cycle() {
        let kind = *rest.split_off_first()?;
        if kind == END_OF_ENTRIES {
            break;
        }

        let _sequence = varint(&mut rest)?;
        if number == 0 {
            whole_key = field(&mut rest)?;
        } else {
            let shared = whole_key.get(..varint(&mut rest)?)?;
            visit(&[shared, field(&mut rest)?].concat());
        }
        if !TOMBSTONES.contains(&kind) {
            field(&mut rest)?;
        }
    }
    Some(())
}

fn field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = varint(rest)?;
    rest.split_off(..length)
}

fn varint(rest: &mut &[u8]) -> Option<usize> {
    let mut value = 0;
    for shift in (0..usize::BITS).step_by(7) {
        let byte = *rest.split_off_first()?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
