//! The reference list of a segment: one entry for each batch that is in a kept file.
//!
//! Entries ascend both by their position in the segment and by their file, so both can be searched without loading the
//! list. A reader skips a damaged entry. It then finds the hole in the data file, and reports that batch as damaged.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::{Range, RangeInclusive};
use std::sync::{Arc, OnceLock};

use daybook_record::STAMP_BYTES;
use daybook_world::{DiskError, DiskFile};
use parking_lot::Mutex;

use super::{KeptFileId, KeptPosition};
use crate::StampedBatch;

/// The start of a batch that the list stores. It has the assigned offset, which the WAL lacks. It also has the batch's
/// checksum, so that no other batch can pass for this one.
pub(super) const HEAD_BYTES: usize = 24;
const ENTRY_BYTES: usize = 48;
/// Entries that are read together.
const WINDOW_ENTRIES: u64 = 64;
/// So many readers at different positions of one segment do not have to search.
const WINDOWS_MAX: usize = 8;

/// Identifies a list under any of its names: the bytes of its first entry.
pub(super) type ListId = [u8; ENTRY_BYTES];

/// One batch in a kept file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    /// Where the batch begins in its segment.
    position: u32,
    bytes: u32,
    pub target: KeptPosition,
    pub head: [u8; HEAD_BYTES],
}

#[derive(Debug)]
pub(crate) struct ReferenceList {
    file: Arc<dyn DiskFile>,
    id: OnceLock<ListId>,
    /// Recently read entries, with the positions of the segment for which they are complete.
    windows: Mutex<VecDeque<(Range<u64>, Vec<Reference>)>>,
}

impl Reference {
    pub fn new(position: u64, batch: &StampedBatch, target: KeptPosition) -> Self {
        let mut head = *batch.bytes.first_chunk::<HEAD_BYTES>().expect("a batch has a header");
        head[..STAMP_BYTES].copy_from_slice(&batch.head);
        let narrow = |value: u64| u32::try_from(value).expect("segments are shorter than 4 GiB");
        Self { position: narrow(position), bytes: narrow(batch.bytes.len() as u64), target, head }
    }

    pub fn in_segment(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.bytes)
    }

    pub fn in_kept_file(&self) -> Range<u64> {
        u64::from(self.target.at)..u64::from(self.target.at) + u64::from(self.bytes)
    }

    fn encode(&self) -> [u8; ENTRY_BYTES] {
        let mut entry = [0; ENTRY_BYTES];
        entry[..4].copy_from_slice(&self.position.to_be_bytes());
        entry[4..8].copy_from_slice(&self.bytes.to_be_bytes());
        entry[8..16].copy_from_slice(&self.target.file.0.to_be_bytes());
        entry[16..20].copy_from_slice(&self.target.at.to_be_bytes());
        entry[20..44].copy_from_slice(&self.head);
        let checksum = crc_fast::crc32_iscsi(&entry[..44]);
        entry[44..].copy_from_slice(&checksum.to_be_bytes());
        entry
    }

    /// `None` if the entry is damaged.
    fn decode(entry: &[u8; ENTRY_BYTES]) -> Option<Self> {
        let number = |at: usize| entry[at..].first_chunk().copied().map(u32::from_be_bytes);
        if number(44)? != crc_fast::crc32_iscsi(&entry[..44]) {
            return None;
        }
        Some(Self {
            position: number(0)?,
            bytes: number(4).filter(|bytes| *bytes as usize > HEAD_BYTES)?,
            target: KeptPosition { file: KeptFileId(u64::from_be_bytes(*entry[8..].first_chunk()?)), at: number(16)? },
            head: *entry[20..].first_chunk()?,
        })
    }
}

impl ReferenceList {
    pub fn new(file: Arc<dyn DiskFile>) -> Self {
        Self { file, id: OnceLock::new(), windows: Mutex::default() }
    }

    pub fn append(&self, references: &[Reference]) -> Result<(), DiskError> {
        let entries: Vec<_> = references.iter().map(Reference::encode).collect();
        self.file.write_all_at(&[IoSlice::new(entries.as_flattened())], self.count()? * ENTRY_BYTES as u64)
    }

    /// Removes the entries from position `end` on, and a torn tail. This is durable on return, because the next append
    /// may store other batches there.
    pub fn cut(&self, end: u64) -> Result<(), DiskError> {
        let bytes = self.search(|reference| reference.in_segment().start < end)? * ENTRY_BYTES as u64;
        if bytes < self.file.len()? {
            self.file.set_len(bytes)?;
            self.file.sync_data()?;
        }
        Ok(())
    }

    /// The files to which the list can refer; `None` if it is empty. A damaged entry at an end widens the range.
    pub fn files(&self) -> Result<Option<RangeInclusive<KeptFileId>>, DiskError> {
        let Some(last) = self.count()?.checked_sub(1) else { return Ok(None) };
        let first = self.entry(0)?.map_or(KeptFileId(0), |reference| reference.target.file);
        let last = self.entry(last)?.map_or(KeptFileId(u64::MAX), |reference| reference.target.file);
        Ok(Some(first..=last))
    }

    /// The list must not be empty.
    pub(super) fn id(&self) -> Result<ListId, DiskError> {
        if let Some(id) = self.id.get() {
            return Ok(*id);
        }
        let mut id = [0; ENTRY_BYTES];
        self.file.read_at(&mut id, 0)?;
        Ok(*self.id.get_or_init(|| id))
    }

    /// The reference that contains `position`, or else the next one.
    pub(super) fn at_or_after(&self, position: u64) -> Result<Option<Reference>, DiskError> {
        let is_before = |reference: &Reference| reference.in_segment().end <= position;
        if let Some((_, window)) = self.windows.lock().iter().find(|(covered, _)| covered.contains(&position)) {
            return Ok(window.get(window.partition_point(is_before)).copied());
        }

        let mut number = self.search(is_before)?;
        loop {
            let entries = self.entries(number, WINDOW_ENTRIES)?;
            if entries.is_empty() {
                return Ok(None);
            }
            number += entries.len() as u64;

            let mut window: Vec<Reference> = entries.into_iter().flatten().filter(|each| !is_before(each)).collect();
            window.sort_unstable_by_key(|each| each.in_segment().end);
            if let (Some(&first), Some(&last)) = (window.first(), window.last()) {
                let mut windows = self.windows.lock();
                windows.truncate(WINDOWS_MAX - 1);
                windows.push_front((position.min(first.in_segment().start)..last.in_segment().end, window));
                return Ok(Some(first));
            }
        }
    }

    /// The references to `files`; `None` if one of them may be damaged.
    pub(super) fn references_to(
        &self,
        files: &RangeInclusive<KeptFileId>,
    ) -> Result<Option<Vec<Reference>>, DiskError> {
        let first = self.search(|reference| reference.target.file < *files.start())?;
        let mut found = Vec::new();
        loop {
            let entries = self.entries(first + found.len() as u64, WINDOW_ENTRIES)?;
            if entries.is_empty() {
                return Ok(Some(found));
            }
            for entry in entries {
                match entry {
                    None => return Ok(None),
                    Some(reference) if reference.target.file > *files.end() => return Ok(Some(found)),
                    Some(reference) => found.push(reference),
                }
            }
        }
    }

    /// The number after that of the last intact entry for which `is_before` holds.
    fn search(&self, is_before: impl Fn(&Reference) -> bool) -> Result<u64, DiskError> {
        let mut left = 0..self.count()?;
        // The last entry comes first, which ends the search for everything after the list.
        let mut middle = left.end.saturating_sub(1);
        while !left.is_empty() {
            match self.first_intact(middle..left.end)? {
                Some((number, reference)) if is_before(&reference) => left.start = number + 1,
                _ => left.end = middle,
            }
            middle = left.start.midpoint(left.end);
        }
        Ok(left.start)
    }

    fn first_intact(&self, numbers: Range<u64>) -> Result<Option<(u64, Reference)>, DiskError> {
        for number in numbers {
            if let Some(reference) = self.entry(number)? {
                return Ok(Some((number, reference)));
            }
        }
        Ok(None)
    }

    fn entry(&self, number: u64) -> Result<Option<Reference>, DiskError> {
        Ok(self.entries(number, 1)?.pop().flatten())
    }

    fn entries(&self, first: u64, count_max: u64) -> Result<Vec<Option<Reference>>, DiskError> {
        let mut bytes = vec![0; count_max as usize * ENTRY_BYTES];
        let read = self.file.read_at(&mut bytes, first * ENTRY_BYTES as u64)?;
        Ok(bytes[..read].as_chunks().0.iter().map(Reference::decode).collect())
    }

    fn count(&self) -> Result<u64, DiskError> {
        Ok(self.file.len()? / ENTRY_BYTES as u64)
    }
}
