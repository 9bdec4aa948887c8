//! Frees the parts of kept files to which no segment refers, by removing files and by punching holes.
//!
//! What is in use is always read from the reference lists. No count is stored, so a crash needs no recovery. A file that
//! the WAL has released gets no new references, so it is examined again only after a list has disappeared.
//!
//! Normally only whole blocks are freed, which writes no data. An erasure *clears* a file: it also zeroes the remaining
//! unused bytes, and notes that in place of the WAL's header.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::IoSlice;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use daybook_world::{DiskError, DiskFile};
use thiserror::Error;

use super::list::ListId;
use super::{
    ACCEPTED_EXTENSION, INCOMING_EXTENSION, KeptFileId, KeptWal, LIST_EXTENSION, PINS_DIR, ReferenceList, WAL_DIR,
    if_exists,
};
use crate::{PARTITIONS_DIR, PartitionStore, Worked, file_names};

/// A socket uses the cached pages until its peer has read them, and punching a hole can zero those. Batches therefore
/// stay this long after sendfile. By default, clients have abandoned a request by then.
pub const SEND_GRACE: Duration = Duration::from_secs(60);
/// Files whose references are in memory together.
const GROUP_FILES_MAX: usize = 32;
const BLOCK_BYTES: u64 = 4096;
/// Holes are punched once they would free a file's space divided by this.
const WASTE_DIVISOR: u64 = 16;
/// The length of the WAL's header. No batch begins before it.
const HEADER_BYTES: usize = 64;
/// In place of the bytes in use: the file is to be cleared as soon as nothing holds it.
const CLEARING_DUE: u64 = u64::MAX;

/// What still uses a removed segment, and so keeps its files from being freed. The last ones end soonest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// A snapshot that is being received, or was abandoned.
    Snapshot,
    Pin,
    Reader,
    /// See [`SEND_GRACE`].
    Socket,
}

#[derive(Debug, Error)]
pub enum CollectError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(
        "{} is damaged, so the files to which it refers are not freed; wait for its repair, or run `daybook log repair`",
        list.display()
    )]
    Damaged { list: PathBuf },
    #[error("can't erase data in {}, because it has another hard link; delete that link", file.display())]
    Linked { file: PathBuf },
}

/// Frees the kept files of one shard, and remembers which of them need no more work.
#[derive(Debug)]
pub struct Collector {
    kept: Arc<KeptWal>,
    /// For an erasure, the last file that it must clear.
    erases_to: Option<KeptFileId>,
    finished: BTreeSet<KeptFileId>,
    /// The lists of the shard's segments, as of the last scan.
    lists: Vec<FoundList>,
    /// The files to which the lists of removed segments can refer, as of the last scan.
    held: Vec<(RangeInclusive<KeptFileId>, Holder)>,
}

#[derive(Debug)]
struct FoundList {
    id: ListId,
    path: PathBuf,
    files: RangeInclusive<KeptFileId>,
}

/// The ranges in use of each file of a group.
type UsedRanges = BTreeMap<KeptFileId, Vec<Range<u64>>>;

impl PartitionStore {
    /// A collector that frees disk space.
    pub fn collector(&self) -> Collector {
        Collector {
            kept: Arc::clone(&self.shared.kept),
            erases_to: None,
            finished: BTreeSet::new(),
            lists: Vec::new(),
            held: Vec::new(),
        }
    }

    /// A collector that leaves no unused byte in the files that the WAL has released so far.
    pub fn erasing_collector(&self) -> Result<Collector, DiskError> {
        let last = self.shared.kept.files()?.pop().unwrap_or_default();
        Ok(Collector { erases_to: Some(last), ..self.collector() })
    }
}

impl Collector {
    /// Whether a segment was removed since the last call.
    pub fn take_removal(&self) -> bool {
        self.kept.has_removal.swap(false, Ordering::AcqRel)
    }

    /// Frees what it can. If files are still held, returns the holder that ends soonest; call again later. Succeeds early
    /// if `worked` stops it. A file that fails does not keep the others from being freed.
    pub fn run(&mut self, now: Instant, worked: Worked<'_>) -> Result<Option<Holder>, CollectError> {
        let kept = Arc::clone(&self.kept);
        kept.sent.lock().retain(|_, sent| now.saturating_duration_since(*sent) < SEND_GRACE);
        let files = kept.files()?;
        self.finished.retain(|id| files.binary_search(id).is_ok());

        let mut released = self.released(files)?;
        if released.is_empty() {
            return Ok(None);
        }
        // An append may have found its batches just before the WAL released their file.
        drop(kept.appending.lock());
        self.scan()?;
        released.retain(|id| !self.finished.contains(id));
        if !released.is_empty() {
            // A power failure must not return a file with holes to the WAL.
            if_exists(kept.disk.sync_dir(&kept.shard_dir.join(WAL_DIR)))?;
        }

        let mut holder = None;
        let mut failure = None;
        for group in released.chunks(GROUP_FILES_MAX) {
            let used = loop {
                match self.used_ranges(group, &mut failure)? {
                    Some(used) => break used,
                    None => self.scan()?,
                }
            };
            for (id, ranges) in used {
                let mut bytes = 0;
                match if_exists(self.collect(id, ranges, &mut bytes)).map(Option::flatten) {
                    Ok(None) => _ = self.finished.insert(id),
                    Ok(held) => holder = holder.max(held),
                    Err(error) => failure = Some(error.into()),
                }
                if !worked(bytes) {
                    return Ok(holder);
                }
            }
        }
        failure.map_or(Ok(holder), Err)
    }

    /// Those of `files` that have no other name.
    fn released(&self, files: Vec<KeptFileId>) -> Result<Vec<KeptFileId>, CollectError> {
        let mut released = Vec::new();
        for id in files.into_iter().filter(|id| self.erases_to.is_none_or(|last| *id <= last)) {
            if self.finished.contains(&id) {
                released.push(id);
            } else if let Some(file) = if_exists(self.kept.disk.open(&self.kept.path(id)))? {
                // In this order, because the WAL can remove its name meanwhile.
                let must_clear = self.erases_to.is_some() && file.usage()?.links > 1 && !self.is_in_wal(&*file)?;
                if file.usage()?.links <= 1 {
                    released.push(id);
                } else if must_clear && !self.is_in_wal(&*file)? {
                    return Err(CollectError::Linked { file: self.kept.path(id) });
                }
            }
        }
        Ok(released)
    }

    /// Each file of the WAL has a different header. One that is renamed during the call can be missed.
    fn is_in_wal(&self, file: &dyn DiskFile) -> Result<bool, DiskError> {
        let dir = self.kept.shard_dir.join(WAL_DIR);
        let header = read_header(file)?;
        for name in self.kept.disk.list(&dir)? {
            if let Some(other) = if_exists(self.kept.disk.open(&dir.join(name)))?
                && read_header(&*other)? == header
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Finds all lists. A list gets its next holder before it loses the previous one, and they are visited in that order.
    fn scan(&mut self) -> Result<(), DiskError> {
        let kept = Arc::clone(&self.kept);
        let lists = self.lists_below(&kept.shard_dir)?;
        let current: HashSet<ListId> = lists.iter().map(|list| list.id).collect();

        let pins = kept.shard_dir.join(PINS_DIR);
        let pinned = kept.disk.list(&pins)?.into_iter().map(|name| (pins.join(name), Holder::Pin));
        let snapshots = [INCOMING_EXTENSION, ACCEPTED_EXTENSION].map(|name| kept.shard_dir.with_extension(name));
        let mut held = Vec::new();
        for (root, holder) in pinned.chain(snapshots.map(|root| (root, Holder::Snapshot))) {
            held.extend(self.lists_below(&root)?.into_iter().map(|list| (list.id, list.files, holder)));
        }

        let open: Vec<_> = kept.open_lists.lock().iter().filter_map(Weak::upgrade).collect();
        for list in open {
            if let Some(files) = list.files()? {
                held.push((list.id()?, files, Holder::Reader));
            }
        }
        held.extend(kept.sent.lock().keys().map(|(id, file)| (*id, *file..=*file, Holder::Socket)));
        held.retain(|(id, ..)| !current.contains(id));
        self.held = held.into_iter().map(|(_, files, holder)| (files, holder)).collect();

        // An erasure does not concern the segments that are removed after it.
        if self.erases_to.is_none() {
            for removed in self.lists.iter().filter(|list| !current.contains(&list.id)) {
                self.finished.retain(|file| !removed.files.contains(file));
            }
        }
        self.lists = lists;
        Ok(())
    }

    fn lists_below(&self, root: &Path) -> Result<Vec<FoundList>, DiskError> {
        let disk = &self.kept.disk;
        let root = root.join(PARTITIONS_DIR);
        let mut found = Vec::new();
        for partition in disk.list(&root)?.iter().filter(|name| file_names::partition(name).is_some()) {
            let dir = root.join(partition);
            for name in disk.list(&dir)?.iter().filter(|name| name.ends_with(LIST_EXTENSION)) {
                let path = dir.join(name);
                let Some(list) = if_exists(disk.open(&path))?.map(ReferenceList::new) else { continue };
                if let Some(files) = list.files()? {
                    found.push(FoundList { id: list.id()?, path, files });
                }
            }
        }
        Ok(found)
    }

    /// Reads the references to a group of files. Omits the files of a damaged list, and reports it in `failure`. Returns
    /// `None` if a list was removed after the scan, because it may have a new holder.
    fn used_ranges(
        &self,
        group: &[KeptFileId],
        failure: &mut Option<CollectError>,
    ) -> Result<Option<UsedRanges>, DiskError> {
        let mut used: UsedRanges = group.iter().map(|id| (*id, Vec::new())).collect();
        for found in self.lists.iter().filter(|list| group.iter().any(|file| list.files.contains(file))) {
            let Some(list) = if_exists(self.kept.disk.open(&found.path))?.map(ReferenceList::new) else {
                return Ok(None);
            };
            if list.id()? != found.id {
                return Ok(None);
            }

            let Some(references) = list.references_to(&(group[0]..=group[group.len() - 1]))? else {
                used.retain(|file, _| !found.files.contains(file));
                *failure = Some(CollectError::Damaged { list: found.path.clone() });
                continue;
            };
            for reference in references {
                used.entry(reference.target.file).and_modify(|ranges| ranges.push(reference.in_kept_file()));
            }
        }
        Ok(Some(used))
    }

    /// Frees one file outside its `used` ranges, or returns what holds it. Adds the bytes of disk traffic to `worked`.
    fn collect(&self, id: KeptFileId, used: Vec<Range<u64>>, worked: &mut u64) -> Result<Option<Holder>, DiskError> {
        let _only_collector = self.kept.collecting.lock();
        let disk = &self.kept.disk;
        let holder = self.held.iter().filter(|(files, _)| files.contains(&id)).map(|(_, holder)| *holder).min();
        if used.is_empty() && matches!(holder, None | Some(Holder::Socket)) {
            // Unlike a hole, a removal does not change the pages that a socket has.
            disk.remove(&self.kept.path(id))?;
            return disk.sync_dir(&self.kept.dir()).map(|()| None);
        }

        let file = disk.open(&self.kept.path(id))?;
        file.disable_read_ahead();
        let header = read_header(&*file)?;
        let is_due = header == cleared_header(CLEARING_DUE);
        if holder.is_some() {
            if self.erases_to.is_some() && !is_due {
                write_header(&*file, cleared_header(CLEARING_DUE))?;
            }
            return Ok(holder);
        }

        // References only disappear, so an equal sum means that there is nothing new to clear.
        let cleared = cleared_header(used.iter().map(|range| range.end - range.start).sum());
        let gaps = gaps(used, file.len()?);
        if is_due || (self.erases_to.is_some() && header != cleared) {
            *worked += 4 * BLOCK_BYTES * gaps.len() as u64;
            gaps.into_iter().try_for_each(|gap| file.punch_hole(gap))?;
            file.sync_data()?;
            write_header(&*file, cleared)?;
        } else {
            free_blocks(&*file, &gaps)?;
        }
        Ok(None)
    }
}

/// The ranges of a file of `length` bytes that are neither its header nor `used`.
fn gaps(mut used: Vec<Range<u64>>, length: u64) -> Vec<Range<u64>> {
    used.push(length..length);
    used.sort_unstable_by_key(|range| range.start);

    let mut gaps = Vec::new();
    let mut next = HEADER_BYTES as u64;
    for range in used {
        gaps.extend((next < range.start).then_some(next..range.start));
        next = next.max(range.end);
    }
    gaps
}

/// Frees the whole blocks within `gaps`, unless that would gain little.
fn free_blocks(file: &dyn DiskFile, gaps: &[Range<u64>]) -> Result<(), DiskError> {
    let blocks = |gap: &Range<u64>| gap.start.next_multiple_of(BLOCK_BYTES)..gap.end - gap.end % BLOCK_BYTES;
    let holes: Vec<_> = gaps.iter().map(blocks).filter(|hole| !hole.is_empty()).collect();
    let needed_bytes = file.len()?.saturating_sub(holes.iter().map(|hole| hole.end - hole.start).sum());

    let stored_bytes = file.usage()?.stored_bytes;
    if stored_bytes.saturating_sub(needed_bytes) >= stored_bytes / WASTE_DIVISOR {
        holes.into_iter().try_for_each(|hole| file.punch_hole(hole))?;
    }
    Ok(())
}

/// The header of a file that was cleared while `used_bytes` of it were in use.
fn cleared_header(used_bytes: u64) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(b"daybkCLR");
    header[8..16].copy_from_slice(&used_bytes.to_be_bytes());
    header
}

fn read_header(file: &dyn DiskFile) -> Result<[u8; HEADER_BYTES], DiskError> {
    let mut header = [0; HEADER_BYTES];
    file.read_at(&mut header, 0)?;
    Ok(header)
}

fn write_header(file: &dyn DiskFile, header: [u8; HEADER_BYTES]) -> Result<(), DiskError> {
    file.write_all_at(&[IoSlice::new(&header)], 0)?;
    file.sync_data()
}
