//! The objects in the bucket that keep *chunks*, which are the pieces of uploaded files, from being deleted.
//!
//! A *reference list* names the chunks that one member uses. A *restore point* names those of one stored checkpoint.
//! The leader deletes every chunk that none of them has. This file has their names and encodings.
//!
//! Both are immutable. They share one directory, so that one listing shows all of them.
//!
//! A restore point has segment `files`, and key-value entries. Those entries are divided into `Part`s, whose chunks are
//! called *pages*. A changed part can be stored as its earlier pages and a *patch*. An *erasure* removes the data of a
//! person, which such earlier pages can still contain.

use std::collections::BTreeMap;

use daybook_bucket::{Bucket, BucketError};
use daybook_shard::snapshot::seal;
use daybook_types::codec::{Codec, Reader, ToEnd};
use daybook_types::{Lsn, Term, TimestampMs};

use crate::chunk::{Chunk, numbers};
use crate::history::entry_id;
use crate::parts::Part;
use crate::transfer::get_sealed;

const REFERENCES_DIR: &str = "references";

/// The content of the directory, in ascending order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    pub lists: Vec<ListId>,
    pub points: Vec<PointId>,
    /// Objects that a newer program may have written.
    pub unknown: Vec<String>,
}

/// Identifies a reference list. Only the last list of a node is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListId {
    pub node: u32,
    pub sequence: u64,
    /// A random number that identifies the process that wrote it.
    pub process: u64,
}

/// The chunks that a member holds, and those of others that it wants to share. Both lists are sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub(crate) struct ReferenceList {
    pub held: Vec<Chunk>,
    /// Chunks of other members that this one is about to use. They are kept, but may have been deleted before.
    pub wanted: Vec<Chunk>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PointId {
    /// The last entry that it contains.
    pub entry: (Term, Lsn),
    pub time: TimestampMs,
}

/// A complete checkpoint.
#[derive(Debug, Default, Codec)]
pub(crate) struct RestorePoint {
    /// The id of the last erasure of which no page has data, including the entries that a patch replaces. `None` also if
    /// an erasure was in progress.
    pub clean_after: Option<u128>,
    /// The entries of the index store.
    pub index: Vec<Part>,
    /// The entries of the stored tables and views.
    pub views: Vec<Part>,
    /// In the order of the checkpoint's file list.
    #[codec(with = ToEnd)]
    pub files: Vec<Vec<Chunk>>,
}

impl RestorePoint {
    /// The objects with the entries of the index store and of the views.
    pub fn pages(&self) -> impl Iterator<Item = &Chunk> {
        self.index.iter().chain(&self.views).flat_map(|part| &part.pages)
    }

    /// The time of the oldest patch, if there is one.
    pub fn patched_since(&self) -> Option<TimestampMs> {
        self.index.iter().chain(&self.views).filter_map(|part| part.patched_since).min()
    }
}

impl Listing {
    pub fn read(bucket: &Bucket) -> Result<Self, BucketError> {
        let mut listing = Self::default();
        for name in bucket.list(REFERENCES_DIR)? {
            let fields = name.split_once('-').and_then(|(_, rest)| numbers(rest));
            let list = fields.map(|[node, sequence, process]| ListId { node: node as u32, sequence, process });
            let point = fields.and_then(|[term, lsn, time]| {
                Some(PointId { entry: entry_id(term, lsn)?, time: TimestampMs(time as i64) })
            });
            // Only an exact name counts, because the object is later read and deleted by its id.
            let path = format!("{REFERENCES_DIR}/{name}");
            match (list, point) {
                (Some(list), _) if list.name() == path => listing.lists.push(list),
                (_, Some(point)) if point.name() == path => listing.points.push(point),
                _ => listing.unknown.push(name),
            }
        }
        Ok(listing)
    }

    /// The valid list of each node.
    pub fn current(&self) -> BTreeMap<u32, ListId> {
        self.lists.iter().map(|list| (list.node, *list)).collect()
    }
}

impl ListId {
    /// The name of the list's object in the bucket. It sorts after that of the list it replaces, so a listing that runs
    /// during the replacement finds at least one.
    pub fn name(&self) -> String {
        format!("{REFERENCES_DIR}/member-{}-{:020}-{:020}", self.node, self.sequence, self.process)
    }

    pub fn write(&self, bucket: &Bucket, list: &ReferenceList) -> Result<(), BucketError> {
        bucket.put(&self.name(), seal(|out| out.put(list)))
    }

    pub fn read(&self, bucket: &Bucket) -> Result<ReferenceList, BucketError> {
        get_sealed(bucket, &self.name(), Reader::get)
    }
}

impl PointId {
    pub fn name(&self) -> String {
        let (term, lsn) = self.entry;
        format!("{REFERENCES_DIR}/point-{:020}-{:020}-{:020}", term.0, lsn.0, self.time.0)
    }

    pub fn write(&self, bucket: &Bucket, point: &RestorePoint) -> Result<(), BucketError> {
        bucket.put(&self.name(), seal(|out| out.put(point)))
    }

    pub fn read(&self, bucket: &Bucket) -> Result<RestorePoint, BucketError> {
        get_sealed(bucket, &self.name(), Reader::get)
    }
}
