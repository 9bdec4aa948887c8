//! Stores the entries of a restore point so that it uploads only what has changed since the previous one.
//!
//! A *restore point* is a checkpoint in the bucket. Its *entries* are the key-value pairs of the views, and of the
//! index store, which has the state of the log other than records. They are divided into *parts* of about 8 MiB. A part
//! is a chain of [pages](daybook_kv::pages): a *base* with all its entries at one time, and patches. A new restore
//! point divides its entries at the same keys as the previous one, and then handles each part in one of three ways:
//!
//! 1. If the entries have the same digest, it refers to the same pages.
//! 2. Otherwise it adds a patch. A chain that is too long gets one patch for its base, in place of all earlier ones.
//! 3. If the patches would exceed half the size of the base, it uploads a new base.
//!
//! A patch only marks an entry as deleted, and the base keeps its bytes. So a part also gets a new base when its first
//! patch has reached a maximum age, even if nothing has changed since.
//!
//! For example, suppose that 1 % of the rows change in each hour. Every part then gets a small patch in each hour, and a
//! new base after about two days. Any member can continue a chain, because it depends only on entries and not on files.
//!
//! Invariants:
//! - A part has at most [`PAGES_MAX`] pages, with at most 1.5 times the size of its base.
//! - A part without patches has no bytes of earlier entries. An erasure relies on this.
//!
//! A *page* is a compressed object with entries, and a `Chunk` names such an object by its content. `Upload` (in
//! `upload.rs`) stores new objects, and its `existing` says whether an earlier one may still be used. A patch is
//! computed from the *hashes* of the earlier entries, so these need not be downloaded while a `HashCache` has them. An
//! *erasure* removes the data of a person, including its bytes in the bucket.

mod hash_cache;
#[cfg(test)]
mod tests;

use std::iter::Peekable;

use daybook_bucket::{Bucket, BucketError};
use daybook_kv::pages::{Entry, EntryName, apply_patch, digest, encode_page, encode_patch, take_entries};
use daybook_types::TimestampMs;
use daybook_types::codec::Codec;
use daybook_upkeep::rewrite::Stop;

pub(crate) use self::hash_cache::HashCache;
use crate::chunk::Chunk;
use crate::error::TierError;
use crate::transfer::in_parallel;
use crate::upload::Upload;

/// The size of a new part before compression. Smaller parts would need more requests, and larger ones more memory.
const PART_BYTES: usize = if cfg!(test) { 64 * 1024 } else { 8 * 1024 * 1024 };
/// A part that has shrunk below this is combined with the next one.
const PART_BYTES_MIN: usize = PART_BYTES / 16;
const PART_BYTES_MAX: usize = 2 * PART_BYTES;
const PAGES_MAX: usize = 16;

/// The entries after those of the previous part, up to `last`.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub(crate) struct Part {
    last: EntryName,
    digest: u128,
    /// When the base got its first patch. `None` if it has none.
    pub patched_since: Option<TimestampMs>,
    /// The base, and then the patches.
    pub pages: Vec<Chunk>,
}

/// Uploads the parts of one restore point.
pub(crate) struct PartWriter<'a> {
    pub upload: &'a Upload<'a>,
    pub bucket: &'a Bucket,
    /// False if the pages of the previous restore point can have erased data, or are too old to be kept.
    pub may_patch: bool,
    /// The time of the new restore point.
    pub now: TimestampMs,
    pub patch_age_ms_max: u64,
    /// The hashes that this process has computed for its previous restore point.
    pub earlier_hashes: &'a HashCache,
    /// Receives those of the new parts. It has the same key.
    pub hashes: &'a mut HashCache,
    pub stop: &'a Stop,
}

impl Part {
    /// Downloads the entries. Fails with [`BucketError::Damaged`] unless they are those that were uploaded.
    pub fn read(&self, bucket: &Bucket) -> Result<Vec<Entry>, TierError> {
        let entries = read_chain(&self.pages, bucket)?;
        if digest(&entries) != self.digest {
            let name = self.pages.last().map(Chunk::name).unwrap_or_default();
            return Err(bucket.damaged(&name, "it does not fit the pages before it").into());
        }
        Ok(entries)
    }

    /// The size of its objects.
    pub fn bytes(&self) -> u64 {
        self.pages.iter().map(Chunk::bytes).sum()
    }

    fn of(entries: &[Entry], digest: u128, pages: Vec<Chunk>, patched_since: Option<TimestampMs>) -> Self {
        assert_eq!(patched_since.is_some(), pages.len() > 1, "exactly the parts with patches have their time");
        assert!((1..=PAGES_MAX).contains(&pages.len()), "a part has {} pages", pages.len());
        Self { last: entries.last().expect("a part has entries").name(), digest, patched_since, pages }
    }
}

impl PartWriter<'_> {
    /// Stores `entries`, whose parts in the previous restore point were `earlier_parts`.
    pub fn write(
        &mut self,
        entries: impl Iterator<Item = Result<Entry, TierError>>,
        earlier_parts: &[Part],
    ) -> Result<Vec<Part>, TierError> {
        let entries = &mut entries.peekable();
        let mut parts = Vec::new();
        let mut taken = Vec::new();

        for (number, earlier) in (1..).zip(earlier_parts) {
            self.stop.look()?;
            // The last part also gets the entries that are new at the end.
            let last = (number < earlier_parts.len()).then_some(&earlier.last);
            taken.extend(take_entries(entries, last, PART_BYTES_MAX)?);
            if taken.is_empty() || (last.is_some() && size_of_all(&taken) < PART_BYTES_MIN) {
                continue;
            }

            let taken = std::mem::take(&mut taken);
            match self.continue_part(earlier, &taken)? {
                Some(part) => parts.push(part),
                None => parts.extend(self.new_parts(&taken)?),
            }
            parts.extend(self.write_rest(entries, last)?);
        }

        assert!(taken.is_empty(), "the last part takes all entries that remain");
        parts.extend(self.write_rest(entries, None)?);
        Ok(parts)
    }

    /// Uploads the entries up to `last` as new parts.
    fn write_rest(
        &mut self,
        entries: &mut Peekable<impl Iterator<Item = Result<Entry, TierError>>>,
        last: Option<&EntryName>,
    ) -> Result<Vec<Part>, TierError> {
        let mut parts = Vec::new();
        loop {
            self.stop.look()?;
            let taken = take_entries(entries, last, PART_BYTES)?;
            if taken.is_empty() {
                return Ok(parts);
            }
            parts.push(self.new_part(&taken)?);
        }
    }

    /// A part that has grown is divided in two, so that both halves have room to grow.
    fn new_parts(&mut self, entries: &[Entry]) -> Result<Vec<Part>, TierError> {
        let count = if size_of_all(entries) > PART_BYTES + PART_BYTES / 4 { 2 } else { 1 };
        entries.chunks(entries.len().div_ceil(count)).map(|entries| self.new_part(entries)).collect()
    }

    fn new_part(&mut self, entries: &[Entry]) -> Result<Part, TierError> {
        let part = Part::of(entries, digest(entries), vec![self.upload.bytes(encode_page(entries))?], None);
        self.hashes.insert(part.digest, &self.hashes.key().hashes(entries));
        Ok(part)
    }

    /// Makes a part with `entries` from the pages of `earlier`. Returns `None` if they need a new base.
    fn continue_part(&mut self, earlier: &Part, entries: &[Entry]) -> Result<Option<Part>, TierError> {
        let pages: Option<Vec<Chunk>> = earlier.pages.iter().map(|page| self.upload.existing(page)).collect();
        let Some(mut pages) = pages.filter(|pages| !pages.is_empty()) else { return Ok(None) };

        let digest = digest(entries);
        let is_unchanged = digest == earlier.digest;
        let is_exact_base = is_unchanged && pages.len() == 1;
        let patched_since = earlier.patched_since.unwrap_or(self.now);
        let is_too_old = patched_since.0.abs_diff(self.now.0) >= self.patch_age_ms_max;
        if (is_too_old || !self.may_patch) && !is_exact_base {
            return Ok(None);
        }

        let hashes = self.hashes.key().hashes(entries);
        if !is_unchanged {
            let Some(earlier_hashes) = self.prepare_patch(earlier.digest, &mut pages)? else { return Ok(None) };
            let patch = encode_patch(entries, &hashes, &earlier_hashes);
            let patch_bytes = pages[1..].iter().map(Chunk::bytes).sum::<u64>() + patch.len() as u64;
            if patch_bytes > pages[0].bytes() / 2 {
                return Ok(None);
            }
            pages.push(self.upload.bytes(patch)?);
        }

        self.hashes.insert(digest, &hashes);
        Ok(Some(Part::of(entries, digest, pages, (!is_exact_base).then_some(patched_since))))
    }

    /// Shortens a full chain to its base, and returns the hashes of the entries that `pages` then make. They are downloaded
    /// after an election or a restart. Returns `None` if a page is damaged.
    fn prepare_patch(&self, digest: u128, pages: &mut Vec<Chunk>) -> Result<Option<Vec<u64>>, TierError> {
        if pages.len() >= PAGES_MAX {
            pages.truncate(1);
        } else if let Some(hashes) = self.earlier_hashes.get(digest) {
            return Ok(Some(hashes));
        }

        match read_chain(pages, self.bucket) {
            Ok(entries) => Ok(Some(self.hashes.key().hashes(&entries))),
            Err(TierError::Bucket(error @ BucketError::Damaged { .. })) => {
                tracing::warn!(%error, "a page of the previous restore point is damaged; uploading its entries again");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

fn read_chain(pages: &[Chunk], bucket: &Bucket) -> Result<Vec<Entry>, TierError> {
    let contents = in_parallel(pages, |page| Ok(page.download(bucket)?))?;
    let mut entries = Vec::new();
    for (page, content) in pages.iter().zip(contents) {
        entries = apply_patch(&content, entries).map_err(|error| bucket.damaged(&page.name(), &error.to_string()))?;
    }
    Ok(entries)
}

fn size_of_all(entries: &[Entry]) -> usize {
    entries.iter().map(Entry::bytes).sum()
}
