//! Detects the damage in the files of the *index store* that its engine, fjall, would accept or find late
//! (`docs/formats/index.md`). In that store, checkpoints save all state other than records. A checkpoint that silently
//! lacks a commit would give this member a wrong state.
//!
//! The engine verifies each block that it reads. It does not verify its lists of tables, and it takes a missing or older
//! file for the result of a crash. That can lose commits of one keyspace only, or from the middle of the history.
//!
//! The stores of views have no fjall database. They use only the part of this file that remembers damage and verifies
//! the checksums of whole files, which is called a *scrub*.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};

use fjall::{AbstractTree, Keyspace, OwnedWriteBatch};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use crate::error::is_damage;

/// Followed by the number of a commit. Every other key begins with a byte that names its kind of state and is never 0,
/// so none can be taken for a marker.
pub(crate) const MARKER_PREFIX: &[u8] = &[0, 0, 0xff];
const READ_BYTES: usize = 256 * 1024;

/// The path of each table file, with the checksum of its whole content.
pub(crate) type TableFiles = Vec<(PathBuf, u128)>;

#[derive(Default)]
pub(crate) struct Integrity {
    last_commit: Mutex<u64>,
    /// The first damage that was found after opening.
    damage: OnceLock<String>,
}

impl Integrity {
    /// Reads the commit markers of `keyspaces`. Fails unless all keyspaces have the same commits, without gaps.
    pub fn open(keyspaces: &[&Keyspace]) -> fjall::Result<Self> {
        let markers = keyspaces.iter().map(|keyspace| markers(keyspace)).collect::<fjall::Result<Vec<_>>>()?;
        let last = markers.iter().flatten().copied().max();

        let expected = last.map_or(Vec::new(), |last| vec![0, last]);
        if markers.iter().any(|found| *found != expected) {
            return Err(damaged("some of its commits are missing".to_owned()).into());
        }
        Ok(Self { last_commit: Mutex::new(last.unwrap_or(0)), damage: OnceLock::new() })
    }

    /// Commits `batch` with a numbered marker in each keyspace. Each commit replaces the marker of the previous one, so
    /// a lost commit leaves a marker behind. Marker 0 stays, and shows that the first commit is present.
    pub fn commit(&self, mut batch: OwnedWriteBatch, keyspaces: &[&Keyspace]) -> fjall::Result<()> {
        let marker = |number: u64| [MARKER_PREFIX, &number.to_be_bytes()].concat();
        let mut last = self.last_commit.lock().unwrap_or_else(PoisonError::into_inner);
        for keyspace in keyspaces {
            match *last {
                0 => batch.insert(keyspace, marker(0), ""),
                previous => batch.remove(keyspace, marker(previous)),
            }
            batch.insert(keyspace, marker(*last + 1), "");
        }

        batch.commit()?;
        *last += 1;
        Ok(())
    }

    pub fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    /// Remembers the error of a read if it means damage.
    pub fn noted(&self, error: fjall::Error) -> fjall::Error {
        if is_damage(&error) {
            self.damage.get_or_init(|| error.to_string());
        }
        error
    }

    /// Reads the files that `list` returns. `worked` receives byte counts, and returns whether to continue.
    pub fn scrub(&self, dir: &Path, list: impl Fn() -> TableFiles, worked: &mut dyn FnMut(u64) -> bool) {
        if let Err(error) = verify_manifests(dir) {
            self.damage.get_or_init(|| error.to_string());
        }
        self.scrub_files(list, worked);
    }

    /// Like [`Self::scrub`], without the engine's lists of tables.
    pub fn scrub_files(&self, list: impl Fn() -> TableFiles, worked: &mut dyn FnMut(u64) -> bool) {
        for table in list() {
            match verify_table(&table, worked) {
                Ok(false) => return,
                // The engine may have merged and removed the table meanwhile.
                Err(error) if daybook_world::is_damage(&error) && list().contains(&table) => {
                    self.damage.get_or_init(|| format!("{}: {error}", table.0.display()));
                    return;
                }
                _ => {}
            }
        }
    }
}

pub(crate) fn table_files(keyspace: &Keyspace) -> TableFiles {
    let version = keyspace.tree.current_version();
    version.iter_tables().map(|table| (table.path.to_path_buf(), table.checksum().into_u128())).collect()
}

/// Call before the engine opens `dir`, because it deletes the tables that are not listed. Fails only for damage.
pub(crate) fn verify_manifests(dir: &Path) -> io::Result<()> {
    for keyspace in fs::read_dir(dir.join("keyspaces")).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let has_tables = fs::read_dir(keyspace.join("tables")).is_ok_and(|mut tables| tables.next().is_some());
        let is_missing = |path: PathBuf| matches!(path.try_exists(), Ok(false));
        if has_tables && (is_missing(keyspace.join("current")) || is_missing(dir.join("version"))) {
            return Err(damaged(format!("a file that describes {} is missing", keyspace.display())));
        }

        let read_current = || fs::read(keyspace.join("current")).ok();
        if let Some(current) = read_current()
            && !has_manifest(&keyspace, &current)
            && read_current() == Some(current)
        {
            return Err(damaged(format!("the list of tables in {} is damaged", keyspace.display())));
        }
    }
    Ok(())
}

/// `current` has the number and the checksum of the file that lists the tables.
fn has_manifest(keyspace: &Path, current: &[u8]) -> bool {
    let Some((number, checksum)) = current.split_first_chunk() else { return false };
    match fs::read(keyspace.join(format!("v{}", u64::from_le_bytes(*number)))) {
        Ok(manifest) => checksum.starts_with(&xxh3_128(&manifest).to_le_bytes()),
        Err(error) => !daybook_world::is_damage(&error),
    }
}

/// Returns false if it was stopped.
fn verify_table((path, checksum): &(PathBuf, u128), worked: &mut dyn FnMut(u64) -> bool) -> io::Result<bool> {
    let mut file = File::open(path)?;
    let mut hash = Xxh3Default::new();
    let mut buffer = vec![0; READ_BYTES];
    while let count @ 1.. = file.read(&mut buffer)? {
        hash.update(&buffer[..count]);
        if !worked(count as u64) {
            return Ok(false);
        }
    }

    if hash.digest128() == *checksum { Ok(true) } else { Err(damaged("its checksum is wrong".to_owned())) }
}

fn markers(keyspace: &Keyspace) -> fjall::Result<Vec<u64>> {
    let number = |key: fjall::Slice| key.last_chunk().copied().map_or(0, u64::from_be_bytes);
    keyspace.prefix(MARKER_PREFIX).map(|entry| entry.key().map(number)).collect()
}

pub(crate) fn damaged(cause: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, cause)
}

#[cfg(test)]
mod tests;
