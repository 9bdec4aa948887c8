//! The migration from format 3, which Daybook 0.2 writes.
//!
//! The segment files have not changed since, so their size does not matter. The migration writes the index store of each
//! shard again, and the stores of the tables and views. The rules by which 0.2 has applied its log no longer exist, so
//! the log must end with the checkpoint, and its earlier entries are purged.
//!
//! Files:
//! - `log.rs`: checking and purging the write-ahead log.
//! - `index_store.rs`, `stream_index.rs`: the replicated state.
//! - `sealed_files.rs`: the small files of the object-store tier and of promotions.

mod index_store;
mod log;
mod sealed_files;
mod stream_index;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use daybook_kv::{Space, Store};
use daybook_shard::Storage;
use daybook_types::{Lsn, ShardId, Term};

use crate::staging::Staging;
use crate::{Context, LOCK_FILE, MigrationError, Progress, SqlFiles, SqlMigration, paths_below};

pub(crate) const VERSION: u32 = 3;

const MAIN: ShardId = ShardId(0);
const INDEX_DIR: &str = "index";
const VIEWS_DIR: &str = "views";
const COLUMN_CACHE_DIR: &str = "column-cache";
/// The unit of [`MetadataExt::blocks`].
const BLOCK_BYTES: u64 = 512;

/// A directory of format 3 that can be migrated.
pub(crate) struct Migration<'a> {
    data: &'a Path,
    shards: Vec<OldShard>,
}

struct OldShard {
    id: ShardId,
    /// Relative to the data directory.
    dir: PathBuf,
    /// The last entry in its checkpoint.
    checkpoint: Option<(Term, Lsn)>,
}

impl<'a> Migration<'a> {
    /// Fails unless Daybook 0.2 has completed all work that only it can do.
    pub fn check(data: &'a Path, progress: &mut Progress) -> Result<Self, MigrationError> {
        progress.begin_step("checking that the old server has stopped cleanly");
        let not_stopped = |cause: String| Err(MigrationError::NotStopped { cause });
        let lock = data.join(LOCK_FILE);
        if fs::metadata(&lock).context(|| format!("inspect {}", lock.display()))?.len() > 0 {
            return not_stopped("it has crashed or was killed".to_owned());
        }

        let mut shards = Vec::new();
        for id in shard_ids(data)? {
            let dir = Storage::shard_dir(id);
            let unfinished = [
                dir.join("pending-erasures"),
                dir.with_extension("accepted"),
                dir.with_extension("incoming").join("in-place"),
            ];
            if let Some(path) = unfinished.iter().find(|path| data.join(path).exists()) {
                return not_stopped(format!("it has not processed {}", path.display()));
            }

            let index = open_index(&data.join(&dir).join(INDEX_DIR))?;
            let checkpoint = Storage::checkpoint_id(&index).context(|| format!("read the checkpoint of shard {id}"))?;
            let shard = OldShard { id, dir, checkpoint };
            log::check(data, &shard)?;
            shards.push(shard);
        }
        Ok(Self { data, shards })
    }

    /// The disk space of the stores that [`Self::convert`] writes again.
    pub fn bytes_to_convert(&self) -> Result<u64, MigrationError> {
        let mut bytes = 0;
        for dir in self.shards.iter().flat_map(|shard| [shard.dir.join(INDEX_DIR), shard.dir.join(VIEWS_DIR)]) {
            for path in paths_below(&self.data.join(dir))? {
                // Journals are sparse files, so their lengths say nothing.
                bytes += fs::metadata(&path).context(|| format!("inspect {}", path.display()))?.blocks() * BLOCK_BYTES;
            }
        }
        Ok(bytes)
    }

    /// Writes the converted files to `staging`.
    pub fn convert(
        &self,
        staging: &mut Staging,
        sql: Option<&dyn SqlMigration>,
        progress: &mut Progress,
    ) -> Result<(), MigrationError> {
        for shard in &self.shards {
            progress.begin_step(&format!("converting the index store of shard {}", shard.id));
            let old = open_index(&self.data.join(&shard.dir).join(INDEX_DIR))?;
            let has_sql =
                [Space::Definitions, Space::Sources].iter().any(|space| old.scan(*space, &[]).next().is_some());
            let sql = if has_sql { Some(sql.ok_or(MigrationError::NeedsServer)?) } else { None };

            let index = Arc::new(open_index(&staging.replace_dir(&shard.dir.join(INDEX_DIR))?)?);
            index_store::convert(&old, &index, progress)
                .context(|| format!("convert the index store of shard {}", shard.id))?;

            if shard.id == MAIN {
                // The cache is filled again from the converted rows.
                staging.replace_dir(&shard.dir.join(COLUMN_CACHE_DIR))?;
                let views = shard.dir.join(VIEWS_DIR);
                let files = SqlFiles {
                    index: &index,
                    old_views: &self.data.join(&views),
                    new_views: &staging.replace_dir(&views)?,
                    scratch: &staging.scratch_dir()?,
                };
                sql.map_or(Ok(()), |sql| sql.convert_format_3(files, progress))?;
            }

            // A part of a snapshot from another member must not be continued by pages of the new format.
            let incoming = shard.dir.with_extension("incoming");
            if self.data.join(&incoming).exists() {
                staging.replace_dir(&incoming)?;
            }
        }

        progress.begin_step("converting the lists of uploaded files and of lost writes");
        sealed_files::convert(self.data, self.shards.iter().map(|shard| shard.dir.as_path()), staging, progress)
    }

    /// Removes the entries that the checkpoints cover, so that no member receives one. Daybook 0.2 can still open the
    /// directory afterwards.
    pub fn purge_logs(&self, progress: &mut Progress) -> Result<(), MigrationError> {
        for shard in &self.shards {
            progress.begin_step(&format!("purging the log of shard {}", shard.id));
            log::purge(self.data, shard).context(|| format!("purge the log of shard {}", shard.id))?;
        }
        Ok(())
    }
}

/// The shards that have an index store in the data directory, in ascending order.
fn shard_ids(data: &Path) -> Result<Vec<ShardId>, MigrationError> {
    let cannot_list = || format!("list {}", data.display());
    let mut ids = Vec::new();
    for entry in fs::read_dir(data).context(cannot_list)? {
        let entry = entry.context(cannot_list)?;
        let id = entry.file_name().to_str().and_then(|name| name.strip_prefix("shard-")?.parse().ok());
        ids.extend(id.map(ShardId).filter(|_| entry.path().join(INDEX_DIR).exists()));
    }
    ids.sort_unstable();
    Ok(ids)
}

fn open_index(dir: &Path) -> Result<Store, MigrationError> {
    Store::open(dir, daybook_kv::Options::default()).context(|| format!("open {}", dir.display()))
}
