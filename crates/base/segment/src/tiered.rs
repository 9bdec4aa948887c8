//! What this crate must know about segments that have moved to a bucket.
//!
//! Such a file is replaced by a small *chunk list*, and `daybook-tier` provides a `Disk` that downloads it on demand,
//! so reads need no change. But if the server starts without its bucket, the missing file must not be taken for damage.
//! This file also keeps the offsets up to which a partition is uploaded.

use std::io;
use std::path::{Path, PathBuf};

use daybook_types::Offset;
use daybook_world::{Disk, DiskError, Verb};

use crate::{PartitionFiles, SegmentEnds};

/// Added to the name of a file for its *chunk list*, which says where the bucket has it. The file itself may be absent then.
pub const CHUNK_LIST_SUFFIX: &str = ".chunks";

/// Where this member has the records of a partition. Both offsets are 0 without a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TieredOffsets {
    /// The end of the last segment that is only in the bucket.
    pub local_from: Offset,
    /// The end of the last segment that is in the bucket.
    pub uploaded_to: Offset,
}

pub fn chunk_list_path(file: &Path) -> PathBuf {
    let mut path = file.as_os_str().to_owned();
    path.push(CHUNK_LIST_SUFFIX);
    path.into()
}

/// Fails if `disk` cannot open `file` only because it has no bucket. Such a file must not be treated as lost.
pub(crate) fn check_reachable(disk: &dyn Disk, file: &Path) -> Result<(), DiskError> {
    if !disk.exists(file)? && disk.exists(&chunk_list_path(file))? {
        let source =
            io::Error::other("it is only in a bucket; set tier.url and the other settings in [tier] as before");
        return Err(DiskError { verb: Verb::Open, path: file.to_owned(), source });
    }
    Ok(())
}

impl PartitionFiles {
    /// The offsets that `daybook-tier` has set last.
    pub fn tiered_offsets(&self) -> TieredOffsets {
        *self.tiered.lock()
    }

    pub fn set_tiered_offsets(&self, offsets: TieredOffsets) {
        *self.tiered.lock() = offsets;
    }

    /// Closes the cached descriptors of a segment, so that its removed files release their space.
    pub fn close_files(&self, segment: &SegmentEnds) {
        self.shared.handles.forget(|key| key.partition == self.id && key.segment == segment.name());
    }
}
