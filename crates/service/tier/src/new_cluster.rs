//! Moves the segments of a stopped member to another cluster id in the bucket, for `daybook cluster recover`.
//!
//! Each cluster has its own directory in the bucket, and a recovery begins a new cluster. Members of the old one may
//! return and delete their objects. So the segments that are only in the bucket are copied to the new directory. The
//! objects of the old cluster are only read.
//!
//! Such a segment is represented on the disk by a *chunk list*, which names its objects. If the segment is local too,
//! its list is simply removed. The take-over file at the end permits this directory to write to the new cluster's
//! objects.

use std::fs;

use daybook_bucket::Bucket;
use daybook_segment::PARTITIONS_DIR;
use daybook_shard::Storage;

use crate::chunk::{Chunk, read_list};
use crate::error::TierError;
use crate::local_files::{POINT_FILE, TAKE_OVER_FILE, TIER_DIR, chunk_lists, if_exists, replace, sync_parent};
use crate::options::{TierDirectory, TierOptions};
use crate::tier::of_cluster;
use crate::transfer::in_parallel;

/// Whether a server has used the directory together with a bucket.
pub fn has_used_bucket(data: &TierDirectory) -> bool {
    data.path.join(Storage::shard_dir(data.shard)).join(TIER_DIR).exists()
}

/// Copies the segments that are only in the bucket to the part of `cluster_id`. The server uploads the others again.
/// Afterwards the directory is valid with either id. `progress` receives byte counts.
pub fn copy_to_cluster(
    options: &TierOptions,
    data: &TierDirectory,
    cluster_id: &str,
    progress: &mut dyn FnMut(u64),
) -> Result<(), TierError> {
    let shard_dir = data.path.join(Storage::shard_dir(data.shard));
    let root = options.url.as_ref().map(|url| Bucket::connect(url, &options.bucket)).transpose()?;
    for list in chunk_lists(&shard_dir.join(PARTITIONS_DIR))? {
        let path = list.with_extension("");
        if path.try_exists()? {
            fs::remove_file(&list).and_then(|()| sync_parent(&list))?;
            continue;
        }

        let root = root.as_ref().ok_or(TierError::NeedsBucket { path })?;
        let old = of_cluster(root, &data.cluster_id, data.shard);
        let new = of_cluster(root, cluster_id, data.shard);
        let chunks = read_list(&list)?;
        in_parallel(&chunks, |chunk| Ok(new.put(&chunk.name(), chunk.download(&old)?)?))?;
        progress(chunks.iter().map(Chunk::bytes).sum());
    }

    if shard_dir.join(TIER_DIR).try_exists()? {
        if_exists(fs::remove_file(shard_dir.join(POINT_FILE)))?;
        replace(&shard_dir, TAKE_OVER_FILE, &[])?;
    }
    Ok(())
}
