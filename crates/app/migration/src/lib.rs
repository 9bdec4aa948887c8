//! Converts a data directory from an older format to the current one, once, before a server opens it. The design is
//! described in `docs/design/upgrades.md`, and `docs/formats/versions.md` lists the formats.
//!
//! A *migration* takes these steps:
//!
//! 1. It locks the directory, and checks that the old program has stopped cleanly and that the disk has room.
//! 2. It writes the converted files to the *staging directory*, and makes them durable. The old program can still open
//!    the data directory, and a migration that is killed here begins again.
//! 3. It writes the current format version to the node file. This is the *commit*.
//! 4. It moves the converted files into their places, and removes the old ones. If it is killed here, the next program
//!    that opens the directory completes this step.
//!
//! Invariants: a migration changes only the data directory. What it writes to the replicated state depends only on the
//! old state, so all members of a cluster get the same result.
//!
//! The embedded library has no SQL engine. So the conversion of definitions, tables and views is in the crate
//! `daybook-migration-sql`, which the server passes in as a [`SqlMigration`].
//!
//! Files:
//! - `staging.rs`: the staging directory, and step 4.
//! - `progress.rs`, `error.rs`: what the operator sees.
//! - `format_3.rs`: the migration from the format of Daybook 0.2.

mod error;
mod format_3;
mod progress;
mod staging;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::path::Path;

use daybook_kv::Store;
use daybook_world::{read_durable, write_durably};

pub use crate::error::{Context, MigrationError};
pub use crate::progress::Progress;
use crate::staging::Staging;
pub use crate::staging::finish_interrupted;

/// The version of everything below a data directory, as this program writes it.
pub const FORMAT_VERSION: u32 = 7;
/// The file with the identity and the format version of a data directory. A directory without it is new.
pub const NODE_FILE: &str = "node.toml";
/// Locked by the process that has the directory open. It has the id of that process until a clean stop.
pub const LOCK_FILE: &str = "lock";

/// The part of a migration that needs the SQL engine.
pub trait SqlMigration: Sync {
    /// Converts the definitions and the positions of sources and sinks in `index`, which has the current format in all
    /// other spaces. Then converts the tables and views in `old_views`, and writes them to `new_views`.
    fn convert_format_3(&self, files: SqlFiles<'_>, progress: &mut Progress) -> Result<(), MigrationError>;
}

/// What a [`SqlMigration`] reads and writes.
pub struct SqlFiles<'a> {
    pub index: &'a std::sync::Arc<Store>,
    pub old_views: &'a Path,
    pub new_views: &'a Path,
    /// An empty directory that is removed after the migration.
    pub scratch: &'a Path,
}

/// Whether [`migrate`] converts a directory with this format version.
pub fn has_migration(format_version: u32) -> bool {
    format_version == format_3::VERSION
}

/// Converts the data directory `dir` if it has an older format for which there is a migration. Blocks.
///
/// It does nothing to any other directory. Opening that directory then reports an unsupported format or a damaged node
/// file.
pub fn migrate(dir: &Path, sql: Option<&dyn SqlMigration>, progress: &mut Progress) -> Result<(), MigrationError> {
    if old_node_file(dir).is_none() {
        return Ok(());
    }
    let _lock = lock(dir)?;
    // Another process can have migrated the directory in the meantime.
    let Some(mut node) = old_node_file(dir) else { return Ok(()) };

    tracing::info!(dir = %dir.display(), from = format_3::VERSION, to = FORMAT_VERSION, "migrating the data directory");
    let migration = format_3::Migration::check(dir, progress)?;
    let mut staging = Staging::begin(dir, migration.bytes_to_convert()?)?;
    let converted = migration.convert(&mut staging, sql, progress).and_then(|()| staging.sync(progress));
    converted.inspect_err(|_| staging.discard())?;
    migration.purge_logs(progress)?;

    progress.begin_step("storing the new format version");
    node.insert("format_version".to_owned(), FORMAT_VERSION.into());
    let node_file = dir.join(NODE_FILE);
    write_durably(dir, &node_file, &node.to_string(), 0o666).context(|| format!("write {}", node_file.display()))?;

    staging::install(dir, progress)?;
    tracing::info!(dir = %dir.display(), "migrated the data directory");
    Ok(())
}

/// The keys of the node file, if the directory needs a migration.
fn old_node_file(dir: &Path) -> Option<toml::Table> {
    let node: toml::Table = read_durable(&dir.join(NODE_FILE)).ok()?.parse().ok()?;
    let format_version = u32::try_from(node.get("format_version")?.as_integer()?).ok()?;
    has_migration(format_version).then_some(node)
}

/// Locks the directory until the result is dropped. The content of the lock file stays, because it shows how the old
/// program has stopped.
fn lock(dir: &Path) -> Result<File, MigrationError> {
    let path = dir.join(LOCK_FILE);
    let cannot_lock = || format!("lock {}", path.display());
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path).context(cannot_lock)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(MigrationError::InUse),
        Err(TryLockError::Error(error)) => Err(error).context(cannot_lock),
    }
}

/// The paths of all files and directories below `dir`, each directory after its content. Links are not followed, and a
/// missing directory is empty.
fn paths_below(dir: &Path) -> Result<Vec<std::path::PathBuf>, MigrationError> {
    let cannot_list = || format!("list {}", dir.display());
    let mut paths = Vec::new();
    if !dir.is_dir() {
        return Ok(paths);
    }
    for entry in fs::read_dir(dir).context(cannot_list)? {
        let entry = entry.context(cannot_list)?;
        if entry.file_type().context(cannot_list)?.is_dir() {
            paths.append(&mut paths_below(&entry.path())?);
        }
        paths.push(entry.path());
    }
    Ok(paths)
}
