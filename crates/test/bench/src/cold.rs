//! Flushes a server's data and drops it from the page cache.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, bail};
use daybook_world::platform;

/// Maximum depth of subdirectories to visit.
const DEPTH_MAX: usize = 8;

/// Drops every file under `dir` from the page cache, except pages that a process has mapped.
pub fn drop_cached(dir: &Path) -> anyhow::Result<()> {
    drop_below(dir, DEPTH_MAX)
}

fn drop_below(dir: &Path, depth: usize) -> anyhow::Result<()> {
    if depth == 0 {
        bail!("{} is nested too deeply for a data directory; check --cold", dir.display());
    }
    for entry in std::fs::read_dir(dir).with_context(|| format!("listing {}", dir.display()))? {
        let path = entry.with_context(|| format!("listing {}", dir.display()))?.path();
        let kind = match std::fs::symlink_metadata(&path) {
            Ok(metadata) => metadata.file_type(),
            // The running server may have deleted the file.
            Err(_) => continue,
        };
        if kind.is_dir() {
            drop_below(&path, depth - 1)?;
        } else if kind.is_file()
            && let Ok(file) = File::open(&path)
        {
            // Only pages that are written out can be dropped.
            file.sync_data().with_context(|| format!("writing out {}", path.display()))?;
            platform().evict(&file, 0..file.metadata()?.len());
        }
    }
    Ok(())
}
