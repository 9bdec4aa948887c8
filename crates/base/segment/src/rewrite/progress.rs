//! Tracks the rewritten segments of one partition until they replace the old ones.
//!
//! Compaction and erasure write a new file, but readers must not use it before a checkpoint lists it. Otherwise a crash
//! could bring removed records back after they had disappeared. So a rewrite is first *running*, then *done*, then
//! *adopted* by a checkpoint that begins, and finally *published* when that checkpoint is committed.
//!
//! The *ends* of a segment (`SegmentEnds`) are its name, its offsets and the valid lengths of its files. A checkpoint
//! records them, and a start removes all files that it does not list.

use daybook_types::Offset;

use crate::SegmentEnds;
use crate::file_names::SegmentName;
use crate::files::Segment;

/// The running and completed rewrites of a partition.
#[derive(Debug, Default)]
pub(crate) struct Rewrites {
    pub running: Vec<SegmentName>,
    /// The segment to rewrite once the current checkpoint finishes appending to it. Later checkpoints do not append to
    /// it.
    pub closing: Option<SegmentName>,
    /// Durable, and not yet seen by readers.
    pub done: Vec<Replacement>,
    /// How far the files that readers see are compacted.
    pub compacted_to: Offset,
    /// The compaction offset including completed rewrites, and whether a checkpoint has adopted it.
    pub next_compacted_to: Option<(Offset, bool)>,
}

#[derive(Debug)]
pub(crate) struct Replacement {
    /// Adjacent segments, in ascending order.
    pub old: Vec<SegmentEnds>,
    /// `None`: nothing is left.
    pub new: Option<SegmentEnds>,
    /// Whether a checkpoint has adopted the replacement.
    pub is_adopted: bool,
}

impl Rewrites {
    pub(crate) fn new(compacted_to: Offset) -> Self {
        Self { compacted_to, ..Self::default() }
    }

    pub(crate) fn is_done(&self, segment: SegmentName) -> bool {
        self.done.iter().any(|replacement| replacement.replaces(segment))
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.done.is_empty() || self.next_compacted_to.is_some()
    }

    pub(crate) fn mark(&mut self, is_adopted: bool) {
        self.done.iter_mut().for_each(|replacement| replacement.is_adopted = is_adopted);
        self.next_compacted_to.iter_mut().for_each(|next| next.1 = is_adopted);
    }

    /// The ends that a checkpoint records for a visible segment: its own, or those of its replacement.
    pub(crate) fn adopted(&self, ends: SegmentEnds) -> Option<SegmentEnds> {
        let of = |replacement: &&Replacement| replacement.is_adopted && replacement.replaces(ends.name());
        let Some(replacement) = self.done.iter().find(of) else { return Some(ends) };
        replacement.new.filter(|_| replacement.begins_with(ends.name()))
    }

    /// The compaction offset for the checkpoint to record.
    pub(crate) fn compacted_to_be_noted(&self) -> Offset {
        self.next_compacted_to.filter(|(_, is_adopted)| *is_adopted).map_or(self.compacted_to, |(to, _)| to)
    }

    /// Replaces segments with their adopted rewrites, and returns the replaced segments.
    pub(crate) fn publish(&mut self, visible: &mut Vec<Segment>) -> Vec<SegmentEnds> {
        self.compacted_to = self.compacted_to_be_noted();
        self.next_compacted_to = self.next_compacted_to.filter(|(_, is_adopted)| !is_adopted);
        let mut replaced = Vec::new();
        for replacement in self.done.extract_if(.., |replacement| replacement.is_adopted) {
            let Some(at) = visible.iter().position(|segment| replacement.begins_with(segment.ends.name())) else {
                continue;
            };
            // Either all old segments are present or none: `forget` drops a replacement if any of its segments was
            // removed.
            let end = at + replacement.old.len();
            visible.splice(at..end, replacement.new.map(Segment::new));
            replaced.extend(replacement.old);
        }
        replaced
    }

    /// Removes and returns the replacements of the segments in `gone`.
    pub(crate) fn forget(&mut self, gone: &[SegmentEnds]) -> Vec<SegmentEnds> {
        let is_gone = |replacement: &mut Replacement| gone.iter().any(|ends| replacement.replaces(ends.name()));
        self.done.extract_if(.., is_gone).filter_map(|replacement| replacement.new).collect()
    }
}

impl Replacement {
    fn replaces(&self, segment: SegmentName) -> bool {
        self.old.iter().any(|ends| ends.name() == segment)
    }

    fn begins_with(&self, segment: SegmentName) -> bool {
        self.old.first().is_some_and(|ends| ends.name() == segment)
    }
}
