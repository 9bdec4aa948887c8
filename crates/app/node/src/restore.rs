//! Builds the data directory of a single node from a backup or a bucket.
//!
//! The directory is assembled in a subdirectory and moved up with `node.toml` last. A server refuses a directory that
//! has files but no `node.toml`, so it never starts on an incomplete one.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use daybook::{DataDir, NODE_FILE, SHARD, create_private};
use daybook_kv::Store;
use daybook_member::tier_directory;
use daybook_shard::Storage;
use daybook_snapshot::{Backup, Origin};
use daybook_tier::{BucketRestore, RestoreTarget};

use crate::sql_process::VIEWS_DIR;

const STAGING_DIR: &str = "restoring";

/// Restores `backup` to `path`, which must be missing or empty. The node gets a new cluster id and is its only member.
/// `progress` receives byte counts. After an error, the call can be repeated.
pub fn restore(backup: &Backup, path: &Path, node_id: u32, mut progress: impl FnMut(u64)) -> anyhow::Result<()> {
    restore_with(path, node_id, |_, shard| {
        let kv = backup.restore(shard, &mut progress)?;
        let pages = backup.view_pages()?.map(|page| page.map_err(|error| error.to_string()));
        daybook_view::import_dump(pages, &shard.join(VIEWS_DIR))
            .map_err(|error| anyhow::anyhow!("can't restore the materialized views: {error}"))?;
        Ok((Arc::new(kv), ()))
    })
}

/// The same from a bucket; see [`BucketRestore::restore`]. Returns the entry that was reached.
pub fn restore_from_bucket(
    bucket: &BucketRestore,
    target: RestoreTarget,
    keep_in_bucket: bool,
    path: &Path,
    node_id: u32,
    progress: &mut dyn FnMut(u64),
) -> anyhow::Result<Origin> {
    restore_with(path, node_id, |data, shard| {
        Ok(bucket.restore(&tier_directory(data), &shard.join(VIEWS_DIR), target, keep_in_bucket, progress)?)
    })
}

/// `fill` writes a durable checkpoint to the given shard directory, and returns its index store and a result.
fn restore_with<T>(
    path: &Path,
    node_id: u32,
    fill: impl FnOnce(&DataDir, &Path) -> anyhow::Result<(Arc<Store>, T)>,
) -> anyhow::Result<T> {
    let cannot_write = || format!("can't write to {}", path.display());
    create_private(path).with_context(cannot_write)?;
    let directory = File::open(path).with_context(cannot_write)?;
    ensure!(directory.try_lock().is_ok(), "{} is in use by another restore; wait until it ends", path.display());
    let staging = path.join(STAGING_DIR);
    let (staged_shard, shard) = (staging.join(Storage::shard_dir(SHARD)), path.join(Storage::shard_dir(SHARD)));
    let (staged_node, node) = (staging.join(NODE_FILE), path.join(NODE_FILE));
    if shard.exists() && !staged_shard.exists() && staged_node.exists() && !node.exists() {
        // An earlier restore was interrupted between its two renames.
        fs::rename(&shard, &staged_shard).with_context(cannot_write)?;
    }
    let is_empty =
        names(path).with_context(cannot_write)?.iter().all(|name| name == STAGING_DIR || name == "lost+found");
    ensure!(is_empty, "{} is not empty; move it away, or restore to another directory with --data", path.display());
    if staging.exists() {
        fs::remove_dir_all(&staging).with_context(cannot_write)?;
    }
    let data = DataDir::open(&staging, node_id)?;
    let (kv, result) = fill(&data, &staged_shard)?;
    crate::new_history::begin(&data, &kv)?;
    drop((kv, data));

    for (from, to) in [(staged_shard, shard), (staged_node, node)] {
        fs::rename(from, to).and_then(|()| directory.sync_all()).with_context(cannot_write)?;
    }
    fs::remove_dir_all(&staging).with_context(cannot_write)?;
    Ok(result)
}

fn names(dir: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect()
}
