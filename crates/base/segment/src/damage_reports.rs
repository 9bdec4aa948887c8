//! The list of the segments in which damage was found, by any reader or by the periodic check of all files.
//!
//! The reader only gets its error. A background task of the member takes the reports from here, and repairs each
//! segment from another member or from the bucket. Until then, the segment takes no appends, but its intact parts are
//! still served.
//!
//! The list is the map `damaged` in `StoreContext`, which all partitions of a log share (`shared`). `PartitionStore`
//! has these partitions, and `PartitionFiles` is one of them, whose `visible` segments are those that readers see.
//! `SegmentEnds` describes a segment. Its `name` changes with each rewrite, so the report about a rewritten or deleted
//! segment no longer matches one, and is dropped.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use daybook_types::PartitionId;

use crate::file_names::{self, FileKind, SegmentName};
use crate::files::StoreContext;
use crate::{PartitionFiles, PartitionStore, ReadError, SegmentEnds};

/// A segment that waits for [`PartitionFiles::reconstruct`].
#[derive(Clone, Debug)]
pub struct DamageReport {
    pub files: Arc<PartitionFiles>,
    pub segment: SegmentEnds,
    pub cause: String,
}

impl PartitionStore {
    /// The reports about segments that still exist.
    pub fn damage(&self) -> Vec<DamageReport> {
        let reported = self.shared.damaged.lock().clone();
        let mut reports = Vec::new();
        for ((id, name), cause) in reported {
            match self.get(id).and_then(|files| Some((files.segment(name)?, files))) {
                Some((segment, files)) => reports.push(DamageReport { files, segment, cause }),
                None => drop(self.shared.damaged.lock().remove(&(id, name))),
            }
        }
        reports
    }

    /// Reports damage that was found outside this crate. `path` is as for [`Self::scrub_file`].
    pub fn report_file(&self, path: &Path, cause: &dyn Display) {
        if let Some((files, ends, _)) = self.find_file(path) {
            self.shared.report(files.id, ends.name(), cause);
        }
    }

    pub(crate) fn find_file(&self, path: &Path) -> Option<(Arc<PartitionFiles>, SegmentEnds, FileKind)> {
        let files = self.get(file_names::partition(path.parent()?.file_name()?.to_str()?)?)?;
        let mut all = files.segments().into_iter().flat_map(|ends| [(ends, FileKind::Data), (ends, FileKind::Index)]);
        let (ends, kind) = all.find(|(ends, kind)| path.ends_with(file_names::file(ends.name(), *kind)))?;
        Some((files, ends, kind))
    }
}

impl PartitionFiles {
    pub(crate) fn segment(&self, name: SegmentName) -> Option<SegmentEnds> {
        self.visible.read().iter().map(|segment| segment.ends).find(|ends| ends.name() == name)
    }

    pub(crate) fn is_damaged(&self, segment: SegmentName) -> bool {
        self.shared.damaged.lock().contains_key(&(self.id, segment))
    }

    /// Like [`StoreContext::reported`], and forgets which ranges of the segment were verified recently. `sendfile`
    /// would otherwise send them without a check.
    pub(crate) fn report(&self, ends: SegmentEnds, error: ReadError) -> ReadError {
        if let Some(segment) = self.visible.read().iter().find(|segment| segment.ends.name() == ends.name()) {
            segment.seen.verified.lock().clear();
        }
        self.shared.reported(self.id, ends.name(), error)
    }
}

impl StoreContext {
    pub fn report(&self, partition: PartitionId, segment: SegmentName, cause: &dyn Display) {
        self.damaged.lock().entry((partition, segment)).or_insert_with(|| cause.to_string());
    }

    /// Reports `error` if it means damage, and returns it.
    pub fn reported(&self, partition: PartitionId, segment: SegmentName, error: ReadError) -> ReadError {
        if error.is_damage() {
            self.report(partition, segment, &error);
        }
        error
    }
}
