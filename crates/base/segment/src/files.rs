//! `PartitionFiles`, the segment files of one partition.
//!
//! A *segment* is a file of consecutive record batches with a sparse index, as in Kafka. This type has the list of the
//! segments, with the lengths up to which readers may see them. Appended or rewritten data becomes visible only when it
//! is *published*. Other files add the methods for appending, reading and rewriting.
//!
//! The *ends* of a segment are its name, its offsets and the valid lengths of its files. A *rewrite*, as for
//! compaction, writes new files for a segment. The next checkpoint *adopts* it by listing those files, and it is
//! published when that checkpoint is committed.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use daybook_types::{Offset, PartitionId};
use daybook_world::{Disk, DiskError, DiskFile};
use parking_lot::{Mutex, RwLock};

use crate::append::{UnpublishedAppends, Unsynced};
use crate::file_names::{self, FileKind, SegmentName};
use crate::index::{Blocks, Heads};
use crate::open_file_cache::{Handles, Key};
use crate::rewrite::Rewrites;
use crate::verified_ranges::ExpiringRanges;
use crate::{FileEnds, SegmentEnds, TieredOffsets};

/// State shared by the partitions of a shard.
#[derive(Debug)]
pub(crate) struct StoreContext {
    pub disk: Arc<dyn Disk>,
    /// `<shard>/partitions`.
    pub root: PathBuf,
    pub handles: Handles,
    pub index_blocks: Blocks,
    /// Partitions with rewritten segments that no checkpoint has adopted yet.
    pub rewritten: Mutex<HashSet<PartitionId>>,
    /// The segments that wait for a repair, with the first error of each. No other lock is taken while it is held.
    pub damaged: Mutex<HashMap<(PartitionId, SegmentName), String>>,
}

impl StoreContext {
    pub fn path(&self, partition: PartitionId, segment: SegmentName, kind: FileKind) -> PathBuf {
        self.root.join(partition.to_string()).join(file_names::file(segment, kind))
    }
}

/// The files of one partition. An idle one keeps a few hundred bytes and no descriptor.
#[derive(Debug)]
pub struct PartitionFiles {
    pub(crate) id: PartitionId,
    pub(crate) shared: Arc<StoreContext>,
    /// Ascending.
    pub(crate) visible: RwLock<Vec<Segment>>,
    /// Appended but not yet visible. The appending thread holds the lock during the append.
    pub(crate) pending: Mutex<Option<Box<UnpublishedAppends>>>,
    pub(crate) unsynced: Mutex<Unsynced>,
    /// Locked during a sync.
    pub(crate) has_failed_sync: Mutex<bool>,
    /// Lock order: `pending`, then this, then `visible`.
    pub(crate) rewrites: Mutex<Rewrites>,
    /// Where the last segment of the last checkpoint begins.
    closed_below: Mutex<Offset>,
    /// Changes only while `visible` is locked for writing.
    rewrite_count: AtomicU64,
    pub(crate) removed: AtomicBool,
    /// How far the segments are in the bucket.
    pub(crate) tiered: Mutex<TieredOffsets>,
}

/// A segment that readers see.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub ends: SegmentEnds,
    pub seen: Arc<ReadCache>,
}

/// Information cached from earlier reads of a segment.
#[derive(Debug, Default)]
pub(crate) struct ReadCache {
    pub verified: Mutex<ExpiringRanges>,
    /// Held to verify a range for sendfile.
    pub verifying: Mutex<()>,
    pub verifying_ahead: Mutex<()>,
    pub index_heads: Heads,
}

impl Segment {
    pub(crate) fn new(ends: SegmentEnds) -> Self {
        Self { ends, seen: Arc::default() }
    }
}

impl PartitionFiles {
    pub(crate) fn new(id: PartitionId, shared: Arc<StoreContext>, ends: &FileEnds) -> Self {
        Self {
            id,
            shared,
            visible: RwLock::new(ends.segments.iter().copied().map(Segment::new).collect()),
            pending: Mutex::default(),
            unsynced: Mutex::default(),
            has_failed_sync: Mutex::default(),
            rewrites: Mutex::new(Rewrites::new(ends.compacted_to)),
            closed_below: Mutex::new(ends.last_base_offset()),
            rewrite_count: AtomicU64::new(0),
            removed: AtomicBool::new(false),
            tiered: Mutex::default(),
        }
    }

    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// The offset after the last record that readers see here; `None` if there is no segment, as at first and after everything was
    /// trimmed.
    pub fn next_offset(&self) -> Option<Offset> {
        self.visible.read().last().map(|segment| segment.ends.next_offset)
    }

    /// How often rewritten segments were published since the store was opened. No record that is read after this call
    /// has been rewritten for as long as the count stays the same.
    pub fn rewrite_count(&self) -> u64 {
        self.rewrite_count.load(Ordering::Acquire)
    }

    /// The first offset of the first segment.
    pub fn start_offset(&self) -> Option<Offset> {
        self.visible.read().first().map(|segment| segment.ends.base_offset)
    }

    /// Bytes of records that readers see here.
    pub fn bytes(&self) -> u64 {
        self.visible.read().iter().map(|segment| segment.ends.data_bytes).sum()
    }

    /// The visible segments in ascending order. Retention is based on this list.
    pub fn segments(&self) -> Vec<SegmentEnds> {
        self.visible.read().iter().map(|segment| segment.ends).collect()
    }

    /// The visible segments that are durable and never grow again, even after a crash.
    pub fn closed_segments(&self) -> Vec<SegmentEnds> {
        let below = *self.closed_below.lock();
        self.segments().into_iter().take_while(|segment| segment.next_offset <= below).collect()
    }

    /// The ends for a checkpoint to record: all appended data, visible or not, and the adopted rewrites.
    pub fn ends(&self) -> FileEnds {
        let pending = self.pending.lock();
        let rewrites = self.rewrites.lock();
        let mut segments: Vec<_> = self.segments().into_iter().filter_map(|ends| rewrites.adopted(ends)).collect();
        let compacted_to = rewrites.compacted_to_be_noted();
        drop(rewrites);
        for ends in pending.iter().flat_map(|pending| &pending.segments) {
            match segments.last_mut() {
                Some(last) if last.name() == ends.name() => *last = *ends,
                _ => segments.push(*ends),
            }
        }
        FileEnds { segments, compacted_to }
    }

    /// Makes appended data and adopted rewrites visible, after the checkpoint that records them is committed.
    pub fn publish(&self) {
        self.publish_appends();
        self.publish_checkpoint(&self.ends());
    }

    /// Makes appended data visible. It need not be durable, as long as the WAL has it.
    pub fn publish_appends(&self) {
        let mut pending = self.pending.lock();
        let mut visible = self.visible.write();
        for ends in pending.take().into_iter().flat_map(|pending| pending.segments) {
            match visible.last_mut() {
                Some(last) if last.ends.name() == ends.name() => last.ends = ends,
                _ => visible.push(Segment::new(ends)),
            }
        }
    }

    /// Makes adopted rewrites visible. Call after the checkpoint with `ends` is committed. Existing slices of
    /// replaced segments remain readable.
    pub fn publish_checkpoint(&self, ends: &FileEnds) {
        // An append must find a segment either closed or replaced.
        let pending = self.pending.lock();
        let mut rewrites = self.rewrites.lock();
        let mut visible = self.visible.write();
        let replaced = rewrites.publish(&mut visible);
        if !replaced.is_empty() {
            self.rewrite_count.fetch_add(1, Ordering::Release);
        }
        drop((visible, rewrites));
        *self.closed_below.lock() = ends.last_base_offset();
        drop(pending);
        for ends in &replaced {
            if let Err(error) = self.remove_segment(ends) {
                // No checkpoint refers to the file, so the next start removes it.
                tracing::warn!(partition = %self.id, %error, "can't yet remove the old files of a rewritten segment");
            }
        }
    }

    /// Removes the segments entirely below `start`. Call after committing the checkpoint that omits them
    /// ([`FileEnds::trimmed`]). Existing slices remain readable.
    pub fn trim(&self, start: Offset) -> Result<(), DiskError> {
        let pending = self.pending.lock();
        let mut rewrites = self.rewrites.lock();
        let mut visible = self.visible.write();
        let mut count = visible.partition_point(|segment| segment.ends.next_offset <= start);
        if pending.is_some() && count == visible.len() {
            // The last one is being appended to.
            count = count.saturating_sub(1);
        }
        let mut gone: Vec<_> = visible.drain(..count).map(|segment| segment.ends).collect();
        drop(visible);
        gone.extend(rewrites.forget(&gone));
        drop(rewrites);
        for ends in &gone {
            self.remove_segment(ends)?;
        }
        if gone.is_empty() { Ok(()) } else { self.shared.disk.sync_dir(&self.dir()) }
    }

    pub(crate) fn remove_segment(&self, ends: &SegmentEnds) -> Result<(), DiskError> {
        let name = ends.name();
        self.unsynced.lock().files.retain(|(segment, _)| *segment != name);
        self.close_files(ends);
        for kind in [FileKind::Data, FileKind::Index] {
            match self.shared.disk.remove(&self.path(name, kind)) {
                // A small segment has no index, and a removal may be repeated after one that failed half way.
                Err(error) if !error.is_missing() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.removed.load(Ordering::Acquire)
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.shared.root.join(self.id.to_string())
    }

    pub(crate) fn path(&self, segment: SegmentName, kind: FileKind) -> PathBuf {
        self.shared.path(self.id, segment, kind)
    }

    /// An existing file.
    pub(crate) fn file(&self, segment: SegmentName, kind: FileKind) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.shared.handles.get(self.key(segment, kind), || self.shared.disk.open(&self.path(segment, kind)))
    }

    pub(crate) fn create_file(&self, segment: SegmentName, kind: FileKind) -> Result<Arc<dyn DiskFile>, DiskError> {
        let file = self.shared.disk.create(&self.path(segment, kind))?;
        self.shared.handles.put(self.key(segment, kind), file.clone());
        Ok(file)
    }

    pub(crate) fn key(&self, segment: SegmentName, kind: FileKind) -> Key {
        Key { partition: self.id, segment, kind }
    }
}
