//! Computes the hash slot of a key, as in the section "Key distribution model" of the Redis cluster specification.
//!
//! The Redis sink needs it to send each key to the right node. It also keeps a state key in every slot, so this file
//! finds a hash tag that puts a key into a given slot.

use std::sync::LazyLock;

pub(super) type Slot = u16;

pub(super) const SLOTS: Slot = 16_384;

/// For each slot, the lowest number whose decimal text belongs to it. State keys contain these, so they must not change.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    // The last slot is reached at 109,757.
    let mut tags = vec![0; SLOTS.into()];
    for number in (0..110_000_u32).rev() {
        tags[usize::from(of_key(number.to_string().as_bytes()))] = number;
    }
    tags
});

pub(super) fn of_key(key: &[u8]) -> Slot {
    let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    let hashed = hash_tag(key).unwrap_or(key);
    hashed.iter().fold(0, |crc, byte| (0..8).fold(crc ^ (u16::from(*byte) << 8), shift)) % SLOTS
}

/// The part between braces, which alone decides the slot.
pub(super) fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let rest = &key[key.iter().position(|byte| *byte == b'{')? + 1..];
    let length = rest.iter().position(|byte| *byte == b'}')?;
    (length > 0).then_some(&rest[..length])
}

/// A hash tag that puts a key into `slot`.
pub(super) fn tag_of(slot: Slot) -> u32 {
    TAGS[usize::from(slot)]
}
