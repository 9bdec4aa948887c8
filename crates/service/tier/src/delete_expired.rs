//! Deletes the objects in the bucket that are no longer needed. The leader runs this at intervals.
//!
//! Those are the *restore points*, or stored checkpoints, that are too old for the restore window, and the log before
//! them. They also include the *chunks*, or pieces of files, that no remaining restore point and no member's reference
//! list names.
//!
//! Whatever is found to be unneeded stays unneeded. It is therefore safe if a deposed leader runs this, if several members
//! do, and if a deletion arrives arbitrarily late.
//!
//! The *restore window* is how far back a restore must be able to reach. A member publishes a *reference list* with the
//! chunks that it uses (`held`) or is about to use (`wanted`), and numbers these lists with a `sequence`. Each chunk
//! has the member that uploaded it, and that member's sequence number at the time.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use daybook_bucket::{Bucket, BucketError};
use daybook_types::{Lsn, TimestampMs};

use crate::chunk::{CHUNKS_DIR, Chunk};
use crate::error::TierError;
use crate::history::LogPart;
use crate::references::{ListId, Listing, PointId};

/// Attempts to read all reference lists while members replace them.
const ATTEMPTS_MAX: usize = 10;

/// Deletes what is not needed to restore a time in `window`, and the lists of removed members.
pub(crate) fn expire(
    bucket: &Bucket,
    window: RangeInclusive<TimestampMs>,
    is_removed: &dyn Fn(u32) -> bool,
) -> Result<(), BucketError> {
    expire_first(bucket, is_removed, |points| {
        // A later point can have an earlier time, if the clock of its leader was behind.
        let before = points.iter().position(|point| window.contains(&point.time)).unwrap_or(points.len());
        points[..before].iter().rposition(|point| point.time < *window.start()).unwrap_or(0)
    })
}

/// Deletes what a data shard does not need to be restorable from the LSN `needed` on. It has no window of its own,
/// because it is restored to the entry that a restore point of the main shard expects.
pub(crate) fn expire_before(bucket: &Bucket, needed: Lsn, is_removed: &dyn Fn(u32) -> bool) -> Result<(), BucketError> {
    expire_first(bucket, is_removed, |points| {
        points.iter().take_while(|point| point.entry.1 <= needed).count().saturating_sub(1)
    })
}

/// `count` returns how many restore points have expired.
pub(crate) fn expire_first(
    bucket: &Bucket,
    is_removed: &dyn Fn(u32) -> bool,
    count: impl FnOnce(&[PointId]) -> usize,
) -> Result<(), BucketError> {
    let Listing { lists, points, .. } = Listing::read(bucket)?;
    bucket.delete(lists.iter().filter(|list| is_removed(list.node)).map(ListId::name))?;

    let (expired, kept) = points.split_at(count(&points));
    let Some(first) = kept.first() else { return Ok(()) };
    match first.read(bucket) {
        Ok(_) => {}
        Err(error @ BucketError::Unavailable { .. }) => return Err(error),
        // The earlier points are needed until a readable one replaces them. The search for chunks reports the damage.
        Err(_) => return Ok(()),
    }
    bucket.delete(expired.iter().map(PointId::name))?;
    bucket.delete(LogPart::list(bucket)?.iter().filter(|part| part.last <= first.entry).map(LogPart::name))
}

/// All chunks in the bucket.
pub(crate) fn stored_chunks(bucket: &Bucket) -> Result<HashSet<Chunk>, BucketError> {
    Ok(bucket.list(CHUNKS_DIR)?.iter().filter_map(|name| Chunk::parse(name)).collect())
}

/// Those of the stored `chunks` that can be deleted. They are listed first, so that each is older than the references with
/// which it is compared. Fails unless the references of all `members` can be read.
pub(crate) fn garbage(
    bucket: &Bucket,
    mut chunks: HashSet<Chunk>,
    members: &[u32],
) -> Result<HashSet<Chunk>, TierError> {
    for _ in 0..ATTEMPTS_MAX {
        // A listing is not atomic, and a reference can move between lists. Two equal listings show one moment.
        let listing = Listing::read(bucket)?;
        if listing != Listing::read(bucket)? {
            continue;
        }

        if !listing.unknown.is_empty() {
            return Err(TierError::UnknownReferences { url: bucket.url(), names: listing.unknown });
        }

        if let Some(node) = members.iter().find(|node| !listing.current().contains_key(node)) {
            return Err(TierError::NoReferences { node: *node, url: bucket.url() });
        }
        match remove_referenced(bucket, &listing, &mut chunks) {
            Ok(()) => return Ok(chunks),
            Err(BucketError::Missing { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(TierError::ChangingReferences { attempts: ATTEMPTS_MAX })
}

fn remove_referenced(bucket: &Bucket, listing: &Listing, chunks: &mut HashSet<Chunk>) -> Result<(), BucketError> {
    for id in listing.current().values() {
        let list = id.read(bucket)?;
        // `chunks` are the candidates for deletion. One that this member has uploaded since its current list cannot be
        // in that list yet, and must stay.
        chunks.retain(|chunk| chunk.node != id.node || chunk.sequence < id.sequence);
        for chunk in list.held.iter().chain(&list.wanted) {
            chunks.remove(chunk);
        }
    }
    for id in &listing.points {
        let point = id.read(bucket)?;
        for chunk in point.files.iter().flatten().chain(point.pages()) {
            chunks.remove(chunk);
        }
    }
    Ok(())
}
