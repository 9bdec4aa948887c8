//! Reads and writes local files for SQL statements. They must be below the directory that the setting `sinks.directory`
//! names, so that a query cannot reach other files of the server.
//!
//! Invariant: no symbolic link below the root is followed. Each name is opened relative to its open directory, so a link that
//! appears during a statement is not followed either.
//!
//! `running()` fails if the statement was interrupted, for example by a cancel request or a timeout.

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use daybook_query::SqlError;
use daybook_text::sqlstate;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::failure::running;
use super::store::{
    DELTA_DIRECTORY, Found, ICEBERG_DIRECTORY, ICEBERG_SUFFIX, NewFile, OpenFile, Store, add_found, changed,
    refuse_files_of_table,
};
use super::wildcards::{MatchState, NAMES_MAX, Pattern};

/// Without `NONBLOCK`, opening a named pipe would wait for a writer.
const READ: OFlags = OFlags::RDONLY.union(OFlags::NOFOLLOW).union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

pub(super) struct Directory(OwnedFd);

struct Unpublished {
    directory: OwnedFd,
    file: File,
    temporary_name: String,
    name: String,
}

impl Directory {
    pub fn open(root: &Path) -> io::Result<Self> {
        Ok(Self(File::open(root)?.into()))
    }

    /// The directory that contains `path`, and the last name of `path`. `None` if that directory does not exist.
    fn parent<'p>(&self, path: &'p str, creates: bool) -> io::Result<Option<(OwnedFd, &'p str)>> {
        let (directories, last) = path.rsplit_once('/').unwrap_or(("", path));
        let mut directory = self.0.try_clone()?;
        for name in directories.split_terminator('/') {
            assert!(name != "..", "a location has no path that leaves its directory");
            match status(&directory, name)? {
                Some(found) if type_of(&found) == FileType::Symlink => return Err(link(name)),
                Some(found) if type_of(&found) == FileType::Directory => {}
                _ if !creates => return Ok(None),
                _ => match rustix::fs::mkdirat(&directory, name, Mode::from_raw_mode(0o777)) {
                    Ok(()) | Err(Errno::EXIST) => rustix::fs::fsync(&directory)?,
                    Err(error) => return Err(error.into()),
                },
            }
            directory = rustix::fs::openat(&directory, name, READ | OFlags::DIRECTORY, Mode::empty())?;
        }
        Ok(Some((directory, last)))
    }
}

impl Store for Directory {
    fn find(&self, path: &str) -> io::Result<Option<Found>> {
        let Some((directory, name)) = self.parent(path, false)? else { return Ok(None) };
        match status(&directory, name)? {
            Some(found) if type_of(&found) != FileType::Directory => regular(path.to_owned(), &found).map(Some),
            _ => Ok(None),
        }
    }

    fn list(&self, pattern: &Pattern) -> io::Result<Vec<Found>> {
        let mut files = Vec::new();
        if let Some((directory, _)) = self.parent(&pattern.base, false)? {
            search(&directory, &pattern.base, pattern, pattern.start(), &mut files)?;
        }
        Ok(files)
    }

    fn is_table(&self, directory: &str) -> io::Result<bool> {
        let Some((directory, _)) = self.parent(directory, false)? else { return Ok(false) };
        match has_table_metadata(&directory) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(false),
            answer => answer,
        }
    }

    fn open(&self, file: &Found) -> io::Result<Box<dyn OpenFile>> {
        let (directory, name) = self.parent(&file.path, false)?.ok_or_else(changed)?;
        let opened = match rustix::fs::openat(&directory, name, READ, Mode::empty()) {
            Err(Errno::NOENT) => return Err(changed()),
            opened => opened?,
        };

        if regular(file.path.clone(), &rustix::fs::fstat(&opened)?)?.version != file.version {
            return Err(changed());
        }
        Ok(Box::new(File::from(opened)))
    }

    fn create(&self, path: &str) -> io::Result<Box<dyn NewFile>> {
        let (directory, name) = self.parent(path, true)?.ok_or_else(changed)?;
        if let Some(earlier) = status(&directory, name)? {
            regular(path.to_owned(), &earlier)?;
        }

        let temporary_name = format!(".{}.tmp", uuid::Uuid::new_v4());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = rustix::fs::openat(&directory, temporary_name.as_str(), flags, Mode::from_raw_mode(0o666))?;
        Ok(Box::new(Unpublished { directory, file: file.into(), temporary_name, name: name.to_owned() }))
    }
}

impl OpenFile for File {
    fn append(&self, range: Range<u64>, out: &mut Vec<u8>) -> io::Result<()> {
        let start = out.len();
        out.resize(start + (range.end - range.start) as usize, 0);
        self.read_exact_at(&mut out[start..], range.start)
    }
}

impl NewFile for Unpublished {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    fn publish(&mut self) -> io::Result<()> {
        self.file.sync_all()?;
        running()?;
        rustix::fs::renameat(&self.directory, self.temporary_name.as_str(), &self.directory, self.name.as_str())?;
        Ok(rustix::fs::fsync(&self.directory)?)
    }
}

impl Drop for Unpublished {
    fn drop(&mut self) {
        // It fails if the file was published.
        let _ = rustix::fs::unlinkat(&self.directory, self.temporary_name.as_str(), AtFlags::empty());
    }
}

/// Adds the matching files below `directory`, whose path is `prefix`.
fn search(
    directory: &OwnedFd,
    prefix: &str,
    pattern: &Pattern,
    progress: MatchState,
    files: &mut Vec<Found>,
) -> io::Result<()> {
    if prefix.matches('/').count() > NAMES_MAX {
        return Err(io::Error::other(format!("{prefix} is nested in more than {NAMES_MAX} directories")));
    }

    let earlier_count = files.len();
    for entry in Dir::read_from(directory)? {
        running()?;
        let entry = entry?;
        let name = entry.file_name().to_string_lossy();
        let next = pattern.step(progress, &name);
        let is_match = pattern.is_match(next);
        let continues = pattern.continues(next);
        if matches!(&*name, "." | "..") || !(is_match || continues) {
            continue;
        }

        let path = format!("{prefix}{name}");
        let exact =
            entry.file_name().to_str().map_err(|_| io::Error::other(format!("the name {path} is not UTF-8")))?;
        let Some(found) = status(directory, exact)? else { continue };
        match type_of(&found) {
            // Omitting it would omit the rows that the user expects.
            FileType::Symlink => return Err(link(&path)),
            FileType::Directory if continues => {
                let inner = rustix::fs::openat(directory, exact, READ | OFlags::DIRECTORY, Mode::empty())?;
                search(&inner, &format!("{path}/"), pattern, next, files)?;
            }
            FileType::Directory => {}
            _ if is_match => add_found(files, regular(path, &found)?)?,
            _ => {}
        }
    }

    // The files of an Iceberg or Delta Lake table can contain deleted rows, so they must not be read as plain Parquet.
    if files.len() > earlier_count && has_table_metadata(directory)? {
        refuse_files_of_table(prefix, &files[earlier_count..])?;
    }
    Ok(())
}

/// Whether `directory` is that of an Iceberg or Delta Lake table.
fn has_table_metadata(directory: &OwnedFd) -> io::Result<bool> {
    if status(directory, DELTA_DIRECTORY)?.is_some() {
        return Ok(true);
    }
    if status(directory, ICEBERG_DIRECTORY)?.is_none_or(|found| type_of(&found) != FileType::Directory) {
        return Ok(false);
    }

    let metadata = rustix::fs::openat(directory, ICEBERG_DIRECTORY, READ | OFlags::DIRECTORY, Mode::empty())?;
    for entry in Dir::read_from(&metadata)? {
        running()?;
        if entry?.file_name().to_string_lossy().ends_with(ICEBERG_SUFFIX) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The status of a link is its own.
fn status(directory: &OwnedFd, name: &str) -> io::Result<Option<Stat>> {
    match rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(None),
        found => Ok(Some(found?)),
    }
}

fn type_of(status: &Stat) -> FileType {
    FileType::from_raw_mode(status.st_mode)
}

fn regular(path: String, status: &Stat) -> io::Result<Found> {
    match type_of(status) {
        FileType::RegularFile => {
            let version = format!("{} {} {}.{}", status.st_ino, status.st_size, status.st_mtime, status.st_mtime_nsec);
            Ok(Found { path, bytes: status.st_size.unsigned_abs(), version: Some(version) })
        }
        FileType::Symlink => Err(link(&path)),
        _ => Err(io::Error::other(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("{path} is not a regular file")))),
    }
}

fn link(path: &str) -> io::Error {
    let error = SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, format!("{path} is a symbolic link"));
    io::Error::other(error.with_hint("links are not followed; move or copy the files below sinks.directory"))
}
