//! A *run* of a view's store: changes in the order of their keys, with one for each key, in compressed files that never
//! change. A commit writes one when the changes in memory exceed their limit, and merges later combine several runs
//! into one.
//!
//! `lsm-tree` writes and reads the files, with their indexes, Bloom filters and checksums.
//!
//! A store has several named *tables*. Each key begins with two bytes for the number of its table, so they share the
//! files. The *journal* of the store lists the runs, each with a summary of its files.

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use daybook_types::codec::Codec;
use lsm_tree::table::Writer;
use lsm_tree::{BoxedIterator, Checksum, CompressionType, InternalValue, SeqNo, Slice};

use super::unique_number;
use super::version::KeyRange;
use crate::BlockCache;
use crate::integrity::damaged;

pub(super) const EXTENSION: &str = "sorted";
/// The writer keeps the filter and the index of a file in memory. Each of these limits amounts to about 10 MB.
const FILE_ENTRIES_MAX: u64 = if cfg!(test) { 700 } else { 8_000_000 };
const FILE_CONTENT_BYTES_MAX: u64 = 1024 * 1024 * 1024;

type Entry = lsm_tree::Result<InternalValue>;

pub(super) struct Run {
    /// In the order of their keys.
    pub files: Vec<SortedFile>,
    /// An estimate of the content of older runs that the removals in this one have made needless.
    pub removed_bytes: u64,
}

pub(super) struct SortedFile {
    pub summary: FileSummary,
    reader: lsm_tree::Table,
}

/// What the journal has about a run.
#[derive(Codec)]
pub(super) struct RunSummary {
    files: Vec<FileSummary>,
    removed_bytes: u64,
}

#[derive(Clone, Codec)]
pub(super) struct FileSummary {
    number: u64,
    pub checksum: u128,
    pub disk_bytes: u64,
    tables: Vec<TablePart>,
}

/// The keys of one table in a file. Nearly every file has keys of several tables, so the first and the last key of the
/// whole file would not let a read skip it.
#[derive(Clone, Codec)]
struct TablePart {
    first: Bytes,
    last: Bytes,
    entries: u64,
    content_bytes: u64,
}

impl Run {
    /// Writes `entries` to new files in `dir`, and makes them durable. After an error, it removes the files.
    pub fn write(dir: &Path, cache: &BlockCache, entries: impl Iterator<Item = Entry>) -> lsm_tree::Result<Self> {
        let mut entries = entries.peekable();
        let mut run = Self { files: Vec::new(), removed_bytes: 0 };
        while entries.peek().is_some() {
            let number = unique_number();
            match write_file(dir, number, &mut entries).and_then(|summary| SortedFile::open(dir, cache, summary)) {
                Ok(file) => run.files.push(file),
                Err(error) => {
                    // A file that remains is removed by the next purge, or when the directory is opened.
                    let _ = fs::remove_file(file_path(dir, number));
                    let _ = run.remove_files();
                    return Err(error);
                }
            }
        }
        Ok(run)
    }

    pub fn open(dir: &Path, cache: &BlockCache, summary: RunSummary) -> lsm_tree::Result<Self> {
        let files = summary.files.into_iter().map(|file| SortedFile::open(dir, cache, file));
        Ok(Self { files: files.collect::<Result<_, _>>()?, removed_bytes: summary.removed_bytes })
    }

    pub fn summary(&self) -> RunSummary {
        let files = self.files.iter().map(|file| file.summary.clone()).collect();
        RunSummary { files, removed_bytes: self.removed_bytes }
    }

    /// `hash` is the hash of `key` for Bloom filters.
    pub fn get(&self, key: &[u8], hash: u64) -> lsm_tree::Result<Option<InternalValue>> {
        self.part_around(key).map_or(Ok(None), |(file, _)| file.reader.get(key, SeqNo::MAX, hash))
    }

    /// The changes of `keys`, unless the summaries show that there are none.
    pub fn range(&self, keys: &KeyRange) -> Option<BoxedIterator<'static>> {
        let overlaps = |file: &&SortedFile| file.part_from(&keys.start).is_some_and(|part| *part.first < *keys.end);
        let readers = Vec::from_iter(self.files.iter().filter(overlaps).map(|file| file.reader.clone()));
        if readers.is_empty() {
            return None;
        }

        let keys = keys.clone();
        Some(Box::new(readers.into_iter().flat_map(move |reader| reader.range(keys.clone()))))
    }

    /// All changes. They are read without the cache, so that a merge does not evict what queries need.
    pub fn scan(&self) -> impl Iterator<Item = Entry> {
        self.files.iter().flat_map(|file| -> Box<dyn Iterator<Item = Entry>> {
            match file.reader.scan() {
                Ok(entries) => Box::new(entries),
                Err(error) => Box::new(std::iter::once(Err(error))),
            }
        })
    }

    /// The average size of the entries around `key`, unless the summaries show that this run lacks the key.
    pub fn entry_bytes_near(&self, key: &[u8]) -> Option<u64> {
        self.part_around(key).and_then(|(_, part)| part.content_bytes.checked_div(part.entries))
    }

    /// The size of the keys and values before compression.
    pub fn content_bytes(&self) -> u64 {
        self.files.iter().flat_map(|file| &file.summary.tables).map(|part| part.content_bytes).sum()
    }

    pub fn disk_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.summary.disk_bytes).sum()
    }

    /// Readers of the run can continue, because its files are open.
    pub fn remove_files(&self) -> io::Result<()> {
        self.files.iter().try_for_each(|file| fs::remove_file(file.path()))
    }

    fn part_around(&self, key: &[u8]) -> Option<(&SortedFile, &TablePart)> {
        let next = self.files.iter().find_map(|file| Some((file, file.part_from(key)?)));
        next.filter(|(_, part)| *part.first <= *key)
    }
}

impl SortedFile {
    pub fn path(&self) -> &Path {
        &self.reader.path
    }

    fn open(dir: &Path, cache: &BlockCache, summary: FileSummary) -> lsm_tree::Result<Self> {
        let path = file_path(dir, summary.number);
        if fs::metadata(&path)?.len() != summary.disk_bytes {
            return Err(damaged(format!("{} has the wrong length", path.display())).into());
        }

        let checksum = Checksum::from_raw(summary.checksum);
        let cache_key = BlockCache::unused_key();
        let reader = lsm_tree::Table::recover(path, checksum, 0, cache_key, cache.blocks(), None, false, false)?;
        Ok(Self { summary, reader })
    }

    /// The first part that does not end before `key`.
    fn part_from(&self, key: &[u8]) -> Option<&TablePart> {
        let parts = &self.summary.tables;
        parts.get(parts.partition_point(|part| *part.last < *key))
    }
}

/// Takes entries until the file is full. There must be at least one.
fn write_file(dir: &Path, number: u64, entries: impl Iterator<Item = Entry>) -> lsm_tree::Result<FileSummary> {
    let path = file_path(dir, number);
    // A filter or an index in one piece would exceed the cache, and every lookup would read it again.
    let mut writer = Writer::new(path.clone(), 0, 0)?
        .use_data_block_compression(CompressionType::Lz4)
        .use_partitioned_index()
        .use_partitioned_filter();

    let mut tables = Vec::new();
    let mut file_bytes = 0;
    for (entry, count) in entries.zip(1..) {
        let mut entry = entry?;
        entry.key.seqno = 0;
        let entry_bytes = (entry.key.user_key.len() + entry.value.len()) as u64;
        note_entry(&mut tables, &entry.key.user_key, entry_bytes);
        writer.write(entry)?;

        file_bytes += entry_bytes;
        if count >= FILE_ENTRIES_MAX || file_bytes >= FILE_CONTENT_BYTES_MAX {
            break;
        }
    }

    // A key can be a slice of a large block.
    for part in &mut tables {
        part.last = Bytes::copy_from_slice(&part.last);
    }
    let (_, checksum) = writer.finish()?.expect("the file has an entry");
    Ok(FileSummary { number, checksum: checksum.into_u128(), disk_bytes: fs::metadata(path)?.len(), tables })
}

fn note_entry(tables: &mut Vec<TablePart>, key: &Slice, content_bytes: u64) {
    let last = Bytes::from(key.clone());
    assert!(tables.last().is_none_or(|part| part.last < last), "the keys of a run are not ascending");

    match tables.last_mut().filter(|part| part.last[..2] == last[..2]) {
        Some(part) => {
            part.last = last;
            part.entries += 1;
            part.content_bytes += content_bytes;
        }
        None => tables.push(TablePart { first: Bytes::copy_from_slice(key), last, entries: 1, content_bytes }),
    }
}

fn file_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.{EXTENSION}"))
}
