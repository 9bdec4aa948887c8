//! The staging directory, in which a migration prepares its files, and their move into the data directory.
//!
//! ```text
//! <data>/migration/
//!   new/<path>   what replaces <data>/<path>
//!   paths-<n>    the replaced paths, one in each line; n is the format version of the new files
//!   old/<path>   what <data>/<path> was, from its replacement until the end of the migration
//! ```
//!
//! Invariant: before the commit, nothing is moved. After it, a path is replaced exactly if it is missing in `new/`, so
//! the moves can be repeated after a crash at any point.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use daybook_world::{Disk, RealDisk};

use crate::{Context, FORMAT_VERSION, MigrationError, Progress, paths_below};

const STAGING_DIR: &str = "migration";
const NEW_DIR: &str = "new";
const OLD_DIR: &str = "old";
const SCRATCH_DIR: &str = "scratch";

/// While a store merges its files, it can have each entry twice.
const SPACE_FACTOR: u64 = 2;
/// For the journals of the new stores, and the next file of each log.
const SPARE_BYTES: u64 = 64 * 1024 * 1024;

/// The files that a migration has prepared so far.
pub(crate) struct Staging {
    dir: PathBuf,
    /// Relative to the data directory.
    replaced: Vec<PathBuf>,
}

impl Staging {
    /// Removes the files of an earlier attempt, and checks that the disk has room to convert `bytes`.
    pub fn begin(data: &Path, bytes: u64) -> Result<Self, MigrationError> {
        let dir = data.join(STAGING_DIR);
        if dir.exists() {
            fs::remove_dir_all(&dir).context(|| format!("remove {}", dir.display()))?;
        }

        let free_bytes = RealDisk::open(data).and_then(|disk| disk.bytes_free()).context(|| "measure the disk")?;
        let needed_bytes = bytes.saturating_mul(SPACE_FACTOR).saturating_add(SPARE_BYTES);
        if free_bytes < needed_bytes {
            return Err(MigrationError::DiskSpace { needed_bytes, free_bytes });
        }

        create_dir(&dir.join(NEW_DIR))?;
        Ok(Self { dir, replaced: Vec::new() })
    }

    /// Creates the empty directory that will replace `path`, which is relative to the data directory.
    pub fn replace_dir(&mut self, path: &Path) -> Result<PathBuf, MigrationError> {
        self.replaced.push(path.to_owned());
        create_dir(&self.dir.join(NEW_DIR).join(path))
    }

    /// Writes the file that will replace `path`.
    pub fn replace_file(&mut self, path: &Path, content: &[u8]) -> Result<(), MigrationError> {
        self.replaced.push(path.to_owned());
        let staged = self.dir.join(NEW_DIR).join(path);
        create_parent(&staged)
            .and_then(|()| fs::write(&staged, content))
            .context(|| format!("write {}", staged.display()))
    }

    /// Creates a directory for temporary files.
    pub fn scratch_dir(&self) -> Result<PathBuf, MigrationError> {
        create_dir(&self.dir.join(SCRATCH_DIR))
    }

    /// Makes all prepared files and their list durable. Their stores must be closed.
    pub fn sync(&self, progress: &mut Progress) -> Result<(), MigrationError> {
        progress.begin_step("syncing the new files");
        let list = list_of_paths(&self.dir);
        let lines = String::from_iter(self.replaced.iter().map(|path| format!("{}\n", path.display())));
        fs::write(&list, lines).context(|| format!("write {}", list.display()))?;

        let mut paths = paths_below(&self.dir)?;
        paths.extend(self.dir.ancestors().take(2).map(Path::to_owned));
        paths.iter().try_for_each(|path| sync(path).context(|| format!("sync {}", path.display())))
    }

    /// Frees the space of a migration that has failed before its commit. If this fails too, the next attempt does it.
    pub fn discard(&self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Completes a migration that was killed after its commit. The caller must have locked the directory, and must have
/// checked that it has the current format version.
pub fn finish_interrupted(data: &Path) -> Result<(), MigrationError> {
    if data.join(STAGING_DIR).exists() { install(data, &mut Progress::default()) } else { Ok(()) }
}

/// Moves the prepared files into their places, and then removes the old ones. Call it only after the commit.
pub(crate) fn install(data: &Path, progress: &mut Progress) -> Result<(), MigrationError> {
    let dir = data.join(STAGING_DIR);
    let list = list_of_paths(&dir);
    // Without the list, an earlier call has already begun to remove the old files. Or a newer program has prepared
    // another format, and has not committed it.
    let lines = if list.exists() { fs::read_to_string(&list) } else { Ok(String::new()) };
    let lines = lines.context(|| format!("read {}", list.display()))?;

    for path in lines.lines() {
        let staged = dir.join(NEW_DIR).join(path);
        let target = data.join(path);
        let cannot_replace = || format!("replace {}", target.display());

        // A file is replaced by one rename. A directory needs two, and a crash can come between them.
        if staged.is_dir() {
            let old = dir.join(OLD_DIR).join(path);
            if target.exists() {
                progress.begin_step(&format!("moving the old {path} aside"));
                create_parent(&old).and_then(|()| fs::rename(&target, &old)).context(cannot_replace)?;
            }
            progress.begin_step(&format!("moving the new {path} into its place"));
        }
        if staged.exists() {
            fs::rename(&staged, &target).context(cannot_replace)?;
        }
        target.parent().map_or(Ok(()), sync).context(cannot_replace)?;
    }

    progress.begin_step("removing the old files");
    fs::remove_dir_all(&dir).and_then(|()| sync(data)).context(|| format!("remove {}", dir.display()))
}

fn list_of_paths(staging: &Path) -> PathBuf {
    staging.join(format!("paths-{FORMAT_VERSION}"))
}

fn create_dir(path: &Path) -> Result<PathBuf, MigrationError> {
    fs::create_dir_all(path).context(|| format!("create {}", path.display()))?;
    Ok(path.to_owned())
}

fn create_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
