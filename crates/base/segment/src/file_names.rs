//! The names of the segment files, which are disk format.
//!
//! Each partition has a directory. A segment is a data file and an index, named after its first offset, such as
//! `00000000000000001000.seg`. A rewrite, as for compaction, cannot overwrite a file that the last checkpoint lists. So
//! it adds a *generation* number: `00000000000000001000.1.seg`.

use std::path::PathBuf;

use daybook_types::{Offset, PartitionId, PartitionIndex, TopicId};

/// The directory of all partitions, below that of their shard.
pub const PARTITIONS_DIR: &str = "partitions";

/// Which of a segment's two files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum FileKind {
    Data,
    Index,
}

/// Which segment of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SegmentName {
    pub base: Offset,
    /// How many times the segment was rewritten.
    pub generation: u32,
}

/// `<base offset, 20 digits>.seg` or `.idx`; of a rewritten segment `<base offset>.<generation>.seg` or `.idx`.
pub(crate) fn file(segment: SegmentName, kind: FileKind) -> PathBuf {
    let end = match kind {
        FileKind::Data => "seg",
        FileKind::Index => "idx",
    };
    let SegmentName { base, generation } = segment;
    match generation {
        0 => format!("{:020}.{end}", base.0).into(),
        _ => format!("{:020}.{generation}.{end}", base.0).into(),
    }
}

/// Parses the name of a partition's directory.
pub(crate) fn partition(name: &str) -> Option<PartitionId> {
    let (topic, index) = name.split_once('-')?;
    let index = PartitionIndex(index.parse().ok()?);
    let topic = (topic.len() == 32).then(|| u128::from_str_radix(topic, 16).ok())??;
    let id = PartitionId { topic: TopicId::from_bytes(topic.to_be_bytes()), index };
    // Accept only the canonical spelling of the id.
    (id.to_string() == name).then_some(id)
}
