//! Removes deleted values from the files of the *index store*, in which checkpoints save all state other than records.
//! An *erasure* of personal data and a *scavenge* of deleted events both need that. An LSM tree keeps an old value on
//! disk until a merge happens to reach it. So the live entries are copied to a new directory, the next *generation*,
//! while the store stays open, and the old files are deleted.
//!
//! Generation 0 is the store's directory itself, and each later one is a directory in it. The highest generation
//! without an `.incomplete` file is current, so removing that file is the switch. While a copy is made, commits go to
//! both. `Files` is the open fjall database of one generation, with its two keyspaces.

use std::fs::{self, File};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::thread::sleep;
use std::time::Duration;

use fjall::Slice;

use crate::engine::{Files, Write};
use crate::integrity::MARKER_PREFIX;
use crate::store::{Options, open};

const PREFIX: &str = "generation-";
const INCOMPLETE: &str = "incomplete";
/// A commit waits for at most one chunk of the copy.
const CHUNK_BYTES: usize = if cfg!(test) { 1024 } else { 1024 * 1024 };
/// Lets a waiting commit take the lock, and a reader finish.
const PAUSE: Duration = Duration::from_millis(1);
/// How many pauses a rewrite waits for the readers of the old files.
const READER_PAUSES_MAX: usize = 1000;

pub(crate) struct Generations {
    dir: PathBuf,
    options: Options,
    current: RwLock<Arc<Files>>,
    writing: Mutex<Writing>,
    /// The number of the current generation. Locked during a rewrite.
    number: Mutex<u64>,
}

#[derive(Default)]
struct Writing {
    /// The copy that is being made, or the error that has ended it.
    next: Option<fjall::Result<Files>>,
    /// Earlier generations that are still being read.
    retired: Vec<(u64, Arc<Files>)>,
    /// Whether it is unknown which generation a restart would open.
    is_poisoned: bool,
}

impl Generations {
    /// Opens the current generation, and removes all others.
    pub fn open(dir: &Path, options: Options) -> fjall::Result<Self> {
        fs::create_dir_all(dir)?;
        let paths = paths(dir)?;
        let complete = paths.iter().filter(|path| !paths.contains(&path.with_extension(INCOMPLETE)));
        let number = complete.map(|path| number_of(path)).max().unwrap_or(0);
        let files = open(&path_of(dir, number), options.clone())?;

        for other in paths.iter().map(|path| number_of(path)).filter(|other| *other != number) {
            remove(dir, other)?;
        }
        let current = RwLock::new(Arc::new(files));
        Ok(Self { dir: dir.to_owned(), options, current, writing: Mutex::default(), number: Mutex::new(number) })
    }

    pub fn current(&self) -> Arc<Files> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn commit(&self, writes: &[Write]) -> fjall::Result<()> {
        let mut writing = self.writing();
        if writing.is_poisoned {
            return Err(fjall::Error::Poisoned);
        }

        self.current().commit(writes)?;
        if let Some(Ok(next)) = &writing.next
            && let Err(error) = next.commit(writes)
        {
            writing.next = Some(Err(error));
        }

        // Files that remain after an error are removed when the store is opened.
        let _ = self.remove_retired(writing);
        Ok(())
    }

    /// See [`crate::Store::rewrite`]. `worked` receives byte counts, and returns whether to continue.
    pub fn rewrite(&self, worked: &mut dyn FnMut(u64) -> bool) -> fjall::Result<()> {
        let mut number = self.number.lock().unwrap_or_else(PoisonError::into_inner);
        let path = path_of(&self.dir, *number + 1);
        let copied = self.copy(&path, worked);

        let mut writing = self.writing();
        let next = match (copied, writing.next.take().transpose()) {
            (Ok(true), Ok(Some(next))) => next,
            (copied, next) => {
                drop(writing);
                let ended = copied.and(next).map(drop);
                remove(&self.dir, *number + 1)?;
                return ended;
            }
        };

        writing.is_poisoned = true;
        fs::remove_file(path.with_extension(INCOMPLETE))?;
        sync(&self.dir)?;
        writing.is_poisoned = false;
        writing.retired.push((*number, self.current()));
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(next);
        *number += 1;

        for _ in 0..READER_PAUSES_MAX {
            if self.remove_retired(writing)? {
                break;
            }
            sleep(PAUSE);
            writing = self.writing();
        }
        Ok(())
    }

    pub fn remove_old_files(&self) -> bool {
        self.remove_retired(self.writing()).unwrap_or(false)
    }

    /// Returns false if it was stopped.
    fn copy(&self, path: &Path, worked: &mut dyn FnMut(u64) -> bool) -> fjall::Result<bool> {
        File::create(path.with_extension(INCOMPLETE))?;
        sync(&self.dir)?;
        fs::create_dir(path)?;
        sync(&self.dir)?;
        let next = open(path, self.options.clone())?;
        self.writing().next = Some(Ok(next));

        for keyspace in 0..2 {
            let mut after = Bound::Unbounded;
            while let bytes @ 1.. = self.copy_chunk(keyspace, &mut after)? {
                if !worked(bytes as u64) {
                    return Ok(false);
                }
                sleep(PAUSE);
            }
        }
        Ok(true)
    }

    /// Copies the entries that follow `after`, and advances it. Returns their size.
    fn copy_chunk(&self, keyspace: usize, after: &mut Bound<Slice>) -> fjall::Result<usize> {
        let writing = self.writing();
        let current = self.current();
        let Some(Ok(next)) = &writing.next else { return Ok(0) };

        let mut batch = next.batch();
        let mut bytes = 0;
        for entry in current.keyspaces()[keyspace].range((after.clone(), Bound::Unbounded)) {
            let (key, value) = entry.into_inner().map_err(|error| current.integrity.noted(error))?;
            // The markers number the commits of one generation, so that a lost one is noticed. The copy writes its own.
            if !key.starts_with(MARKER_PREFIX) {
                bytes += key.len() + value.len();
                batch.insert(next.keyspaces()[keyspace], &key[..], &value[..]);
            }

            *after = Bound::Excluded(key);
            if bytes >= CHUNK_BYTES {
                break;
            }
        }
        next.commit_batch(batch).map(|()| bytes)
    }

    /// Returns whether none is left.
    fn remove_retired(&self, mut writing: MutexGuard<'_, Writing>) -> io::Result<bool> {
        for (number, files) in writing.retired.extract_if(.., |(_, files)| Arc::strong_count(files) == 1) {
            drop(files);
            remove(&self.dir, number)?;
        }
        Ok(writing.retired.is_empty())
    }

    fn writing(&self) -> MutexGuard<'_, Writing> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Each removal is durable before the next, and an `.incomplete` file sorts after its directory.
fn remove(dir: &Path, number: u64) -> io::Result<()> {
    for path in paths(dir)?.into_iter().filter(|path| number_of(path) == number) {
        sync(dir)?;
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    sync(dir)
}

fn paths(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

fn path_of(dir: &Path, number: u64) -> PathBuf {
    if number == 0 { dir.to_owned() } else { dir.join(format!("{PREFIX}{number}")) }
}

/// The generation to which an entry of the store's directory belongs.
fn number_of(path: &Path) -> u64 {
    path.file_stem().and_then(|name| name.to_str()?.strip_prefix(PREFIX)?.parse().ok()).unwrap_or(0)
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests;
