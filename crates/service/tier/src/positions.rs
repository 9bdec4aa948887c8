//! Keeps the restore points of shard 0 usable when the cluster has data shards. A *restore point* is a checkpoint in
//! the bucket. Each shard stores its own at its own time, but a restore needs states that fit together.
//!
//! A *data shard* is a further log that stores batches. Shard 0, the main log, *orders* them: it gives them their
//! offsets, and refers to their entries. So a state of shard 0 needs each data shard at the entry that it has last
//! ordered, which is that shard's *position*.
//!
//! Invariants:
//! - shard 0 stores a restore point only when the bucket can restore its positions;
//! - a data shard keeps what restores its position in the oldest restore point of shard 0.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use daybook_bucket::{Bucket, BucketError};
use daybook_handle::ShardHandle;
use daybook_shard::snapshot::seal;
use daybook_types::codec::{Layout, ToEnd};
use daybook_types::{Lsn, ShardId};

use crate::history::{LogPart, Restorable};
use crate::references::{Listing, PointId};
use crate::transfer::get_sealed;

pub(crate) const MAIN: ShardId = ShardId(0);
const POSITIONS_DIR: &str = "positions";

/// A shard that is absent is at LSN 0, where it is empty.
pub(crate) type Positions = BTreeMap<ShardId, Lsn>;

/// The entry of each data shard that `main` has last ordered. Omits abandoned shards, and those that are still empty.
pub fn positions_of(main: &ShardHandle) -> Positions {
    let map = main.shard_map().borrow().clone();
    let position = |shard: ShardId| main.order_progress(shard).map(|progress| (shard, progress.borrow().at));

    let used = map.shards.iter().filter(|(_, info)| !info.is_abandoned);
    used.filter_map(|(shard, _)| position(*shard)).filter(|(_, at)| *at > Lsn(0)).collect()
}

/// Stores the positions of the data shards for a restore point. Call before the point is written. Its own positions may
/// be later than `positions`.
pub(crate) fn write(main: &Bucket, point: &PointId, positions: &Positions) -> Result<(), BucketError> {
    main.put(&name(point), seal(|out| ToEnd::write(positions, out)))
}

/// The earliest position of `shard` that a restore can need. It never decreases, so a late answer is safe.
pub(crate) fn oldest_needed(main: &Bucket, shard: ShardId) -> Result<Lsn, BucketError> {
    let Some(oldest) = Listing::read(main)?.points.first().map(name) else { return Ok(Lsn(0)) };

    match get_sealed::<Positions>(main, &oldest, ToEnd::read) {
        Ok(mut positions) => Ok(positions.remove(&shard).unwrap_or_default()),
        Err(BucketError::Missing { .. }) => Ok(Lsn(0)),
        Err(error) => Err(error),
    }
}

/// Deletes the positions of the restore points that have expired.
pub(crate) fn expire(main: &Bucket) -> Result<(), BucketError> {
    let Some(oldest) = Listing::read(main)?.points.first().map(name) else { return Ok(()) };

    let names = main.list(POSITIONS_DIR)?.into_iter().map(|name| format!("{POSITIONS_DIR}/{name}"));
    main.delete(names.filter(|name| *name < oldest))
}

/// Whether the objects of a data shard can restore each of `lsns`.
pub(crate) fn is_restorable(shard: &Bucket, lsns: RangeInclusive<Lsn>) -> Result<bool, BucketError> {
    let points = Listing::read(shard)?.points;
    let parts = LogPart::list(shard)?;

    let mut ranges = points.iter().rev().map(|point| Restorable::of(point, &parts));
    Ok(ranges.any(|range| range.first <= *lsns.start() && *lsns.end() <= range.last))
}

/// Sorts like the names of the points.
fn name(point: &PointId) -> String {
    let (term, lsn) = point.entry;
    format!("{POSITIONS_DIR}/{:020}-{:020}", term.0, lsn.0)
}
