//! The Bloom filters of the column cache. For `WHERE id = 'x'`, the filter of that column tells a scan that a cached
//! file certainly lacks the value, so the scan can skip the file.
//!
//! A filter consists of blocks of 64 bytes, and all bits of one value are in one block. Each block has its own
//! checksum. A search therefore reads and verifies only 64 bytes of the file, and the filters need not stay in memory.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub(crate) const BLOCK_BYTES: usize = 64;
/// The checksum follows the bits.
const BITS_BYTES: usize = BLOCK_BYTES - size_of::<u64>();
/// With 14 bits for each value, about one search in 400 reads a chunk that lacks the value.
const VALUES_PER_BLOCK: usize = 32;
const BITS_PER_VALUE: u32 = 7;

/// The blocks for these distinct hashes. `seed` must differ between filters.
pub(crate) fn build(hashes: &[u64], seed: u64) -> Vec<u8> {
    let count = hashes.len().div_ceil(VALUES_PER_BLOCK) as u64;
    let mut blocks = vec![[0; BLOCK_BYTES]; count as usize];
    for hash in hashes {
        let block = &mut blocks[block_of(*hash, count) as usize];
        bits_of(*hash).for_each(|bit| block[bit / 8] |= 1 << (bit % 8));
    }

    for (number, block) in blocks.iter_mut().enumerate() {
        let checksum = checksum(block, seed, number as u64);
        block[BITS_BYTES..].copy_from_slice(&checksum);
    }
    blocks.into_flattened()
}

/// The number of the block that has `hash`, among `count` blocks.
pub(crate) fn block_of(hash: u64, count: u64) -> u64 {
    ((u128::from(hash) * u128::from(count)) >> 64) as u64
}

/// `None` if the block is damaged.
pub(crate) fn may_contain(block: &[u8; BLOCK_BYTES], seed: u64, number: u64, hash: u64) -> Option<bool> {
    let is_intact = block[BITS_BYTES..] == checksum(block, seed, number);
    is_intact.then(|| bits_of(hash).all(|bit| block[bit / 8] & (1 << (bit % 8)) != 0))
}

fn bits_of(hash: u64) -> impl Iterator<Item = usize> {
    const BITS: u64 = BITS_BYTES as u64 * 8;
    let digits = xxh3_64(&hash.to_le_bytes());
    (0..BITS_PER_VALUE).map(move |power| (digits / BITS.pow(power) % BITS) as usize)
}

fn checksum(block: &[u8; BLOCK_BYTES], seed: u64, number: u64) -> [u8; 8] {
    xxh3_64_with_seed(&block[..BITS_BYTES], seed.wrapping_add(number)).to_be_bytes()
}
