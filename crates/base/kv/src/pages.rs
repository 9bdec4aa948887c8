//! Pages: the form in which a key-value store, that of the checkpoints or of a view, is copied to another member, to a
//! backup or to a bucket (`docs/formats/pages.md`).
//!
//! The files of a store are of no use for an incremental copy. Each member writes different files, and a merge replaces
//! them although no entry has changed. A page therefore has entries, which are the same on every member.
//!
//! Comparing whole pages is not enough either: if keys are random, changing 1 % of the rows changes every page. So a page
//! can be a *patch*, which takes most of its entries from an earlier list. For example, the list `a=1 b=2 c=3 d=4` becomes
//! `a=1 b=5 c=3 d=4` with these steps:
//!
//! | Skip | Keep | Add   |
//! |------|------|-------|
//! | 0    | 1    | `b=5` |
//! | 1    | 2    |       |
//!
//! To make a patch, the writer needs only a hash of each earlier entry. A page that keeps nothing is complete by itself.
//! The result is right for any earlier list, and is small if both lists cover the same keys in the same order.

use std::collections::HashMap;
use std::hash::Hasher as _;
use std::iter::Peekable;

use bytes::Bytes;
use daybook_types::codec::{self, Codec, DecodeError, Reader, Writer};
use lsm_tree::CompressionType;
use lsm_tree::table::block::{Block, BlockType};
use siphasher::sip::SipHasher13;
use xxhash_rust::xxh3::Xxh3Default;

use crate::block_search::is_one_block;

const FORMAT_VERSION: u8 = 1;
/// The size of a page that is sent to another process. A page exceeds this by at most one entry.
pub const PAGE_BYTES: usize = 1024 * 1024;
/// Added to the size of each entry, so that a limit of bytes also limits the number of entries.
const ENTRY_OVERHEAD_BYTES: usize = 16;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Names the table or the space that has the key.
    pub section: Bytes,
    pub key: Bytes,
    pub value: Bytes,
}

/// The section and the key of an entry. A copy has its entries in this order, except for oversized ones.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct EntryName {
    section: Bytes,
    key: Bytes,
}

/// The key of the hashes from which a patch is made. It must be random. Otherwise a client could write a row that has
/// the hash of another one.
#[derive(Clone, Copy, Debug, Codec)]
pub struct HashKey(pub u128);

/// Skips and then keeps some of the earlier entries, and then adds some of the page's own.
#[derive(Clone, Copy, Default, Codec)]
struct PatchStep {
    skipped: usize,
    kept: usize,
    added: usize,
}

impl Entry {
    /// A copy, so that it does not keep the page of the entry in memory.
    pub fn name(&self) -> EntryName {
        EntryName { section: Bytes::copy_from_slice(&self.section), key: Bytes::copy_from_slice(&self.key) }
    }

    /// The size that counts towards the limit of a page.
    pub fn bytes(&self) -> usize {
        ENTRY_OVERHEAD_BYTES + self.key.len() + self.value.len()
    }

    pub fn is_after(&self, name: &EntryName) -> bool {
        (&self.section, &self.key) > (&name.section, &name.key)
    }

    /// Passes bytes to `write` that differ for different entries.
    fn write_unambiguously(&self, mut write: impl FnMut(&[u8])) {
        for field in [&self.section, &self.key, &self.value] {
            write(&(field.len() as u32).to_be_bytes());
            write(field);
        }
    }
}

impl HashKey {
    /// One hash for each entry.
    pub fn hashes(self, entries: &[Entry]) -> Vec<u64> {
        let hash = |entry: &Entry| {
            let mut hasher = SipHasher13::new_with_key(&self.0.to_be_bytes());
            entry.write_unambiguously(|bytes| hasher.write(bytes));
            hasher.finish()
        };
        entries.iter().map(hash).collect()
    }
}

/// A checksum of the list, which is the same on all members.
pub fn digest(entries: &[Entry]) -> u128 {
    let mut hash = Xxh3Default::new();
    for entry in entries {
        entry.write_unambiguously(|bytes| hash.update(bytes));
    }
    hash.digest128()
}

/// Takes entries until they have `bytes_max`, or until the next one is after `last`.
pub fn take_entries<E>(
    entries: &mut Peekable<impl Iterator<Item = Result<Entry, E>>>,
    last: Option<&EntryName>,
    bytes_max: usize,
) -> Result<Vec<Entry>, E> {
    let is_wanted = |entry: &Result<Entry, E>| match (entry, last) {
        (Ok(entry), Some(last)) => !entry.is_after(last),
        _ => true,
    };

    let mut taken = Vec::new();
    let mut bytes = 0;
    while bytes < bytes_max
        && let Some(entry) = entries.next_if(is_wanted).transpose()?
    {
        bytes += entry.bytes();
        taken.push(entry);
    }
    Ok(taken)
}

/// A page that is complete by itself.
pub fn encode_page(entries: &[Entry]) -> Bytes {
    encode(&[PatchStep { added: entries.len(), ..PatchStep::default() }], &Vec::from_iter(entries))
}

/// A page that makes `entries` from an earlier list. `hashes` and `earlier_hashes` must be from the same [`HashKey`].
pub fn encode_patch(entries: &[Entry], hashes: &[u64], earlier_hashes: &[u64]) -> Bytes {
    assert_eq!(entries.len(), hashes.len(), "each entry has a hash");
    let positions: HashMap<u64, usize> = earlier_hashes.iter().copied().zip(0..).collect();

    let mut steps = Vec::new();
    let mut added = Vec::new();
    let mut step = PatchStep::default();
    // The first earlier entry that is neither skipped nor kept yet.
    let mut next = 0;
    for (entry, hash) in entries.iter().zip(hashes) {
        let is_next = earlier_hashes.get(next) == Some(hash);
        let position = if is_next { Some(next) } else { positions.get(hash).copied() };
        let Some(position) = position.filter(|position| *position >= next) else {
            step.added += 1;
            added.push(entry);
            continue;
        };

        if position > next || step.added > 0 {
            steps.push(step);
            step = PatchStep { skipped: position - next, ..PatchStep::default() };
        }
        step.kept += 1;
        next = position + 1;
    }
    steps.push(step);
    encode(&steps, &added)
}

/// The entries of a page that is complete by itself. Safe on arbitrary input.
pub fn decode_page(page: &[u8]) -> Result<Vec<Entry>, DecodeError> {
    apply_patch(page, Vec::new())
}

/// The entries that `page` makes from the `earlier` ones. Safe on arbitrary input.
pub fn apply_patch(mut page: &[u8], earlier: Vec<Entry>) -> Result<Vec<Entry>, DecodeError> {
    if !is_one_block(page) {
        return Err(DecodeError::Malformed);
    }
    let block = Block::from_reader(&mut page, CompressionType::Lz4).map_err(|_| DecodeError::Malformed)?;
    let read = |from: &mut Reader| Ok((from.get::<Vec<PatchStep>>()?, read_sections(from)?));
    let (steps, added) = codec::decode(block.data.into(), FORMAT_VERSION, read)?;

    let mut entries = Vec::with_capacity(earlier.len() + added.len());
    let mut earlier = earlier.into_iter();
    let mut added = added.into_iter();
    for step in steps {
        if step.skipped.saturating_add(step.kept) > earlier.len() || step.added > added.len() {
            return Err(DecodeError::Malformed);
        }
        earlier.by_ref().take(step.skipped).for_each(drop);
        entries.extend(earlier.by_ref().take(step.kept));
        entries.extend(added.by_ref().take(step.added));
    }
    if added.len() == 0 { Ok(entries) } else { Err(DecodeError::Malformed) }
}

/// The entries of pages that are complete by themselves. A page that is missing or invalid gives its cause.
pub fn entries_of(pages: impl Iterator<Item = Result<Bytes, String>>) -> impl Iterator<Item = Result<Entry, String>> {
    flatten(pages.map(|page| decode_page(&page?).map_err(|error| error.to_string())))
}

/// The entries of all `lists`. An error takes the place of its list.
pub fn flatten<E>(lists: impl Iterator<Item = Result<Vec<Entry>, E>>) -> impl Iterator<Item = Result<Entry, E>> {
    lists.flat_map(|list| {
        let (entries, error) = match list {
            Ok(entries) => (entries, None),
            Err(error) => (Vec::new(), Some(Err(error))),
        };
        entries.into_iter().map(Ok).chain(error)
    })
}

fn encode(steps: &[PatchStep], added: &[&Entry]) -> Bytes {
    compress(&codec::encode(FORMAT_VERSION, |out| {
        out.list(steps.iter());
        write_sections(out, added);
    }))
}

/// A page is a block of the library, because the search that verifies an erasure can decompress those.
fn compress(content: &[u8]) -> Bytes {
    let mut page = Vec::new();
    Block::write_into(&mut page, content, BlockType::Meta, CompressionType::Lz4).expect("it is written to memory");
    page.into()
}

fn write_sections(out: &mut Writer, entries: &[&Entry]) {
    for section in entries.chunk_by(|one, next| one.section == next.section) {
        out.bytes(&section[0].section);
        out.count(section.len());
        for entry in section {
            out.bytes(&entry.key);
            out.bytes(&entry.value);
        }
    }
}

fn read_sections(from: &mut Reader) -> Result<Vec<Entry>, DecodeError> {
    let mut entries = Vec::new();
    while !from.is_at_end() {
        let section = from.slice()?;
        for _ in 0..from.u32()? {
            entries.push(Entry { section: section.clone(), key: from.slice()?, value: from.slice()? });
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests;
