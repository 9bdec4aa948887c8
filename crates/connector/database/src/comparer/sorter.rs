//! An external merge sort, for the rows of a table that is compared with its topic.
//!
//! Entries collect in memory until the caller *spills* them, which writes them to a temporary file as one sorted *run*.
//! Reading merges all runs with the entries in memory. Entries with equal keys keep the order in which they were added,
//! because they are the successive changes of one row.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, Read};
use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::{Buf, Bytes};
use daybook_account::{TemporaryFile, TemporaryFiles};

/// What an entry needs in memory besides its bytes.
const ENTRY_OVERHEAD_BYTES: usize = 96;
/// The runs that are read at once, and the buffer of each.
const RUNS_MAX: usize = 128;
const BLOCK_BYTES: usize = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
}

/// The file that all sorters of a source share, so that 1,000 tables need only one. It is closed with its last run.
pub(super) struct SpillSpace {
    files: TemporaryFiles,
    current: Weak<TemporaryFile>,
}

#[derive(Default)]
pub(super) struct Sorter {
    /// The oldest is first. All are older than `entries`.
    runs: Vec<Run>,
    entries: Vec<Entry>,
    memory_bytes: usize,
}

/// Sorted entries in a file, each after the lengths of its key and its value. A clone reads them once.
#[derive(Clone)]
struct Run {
    file: Arc<TemporaryFile>,
    unread: Range<u64>,
    block: Bytes,
}

/// The entries of a sorter in order.
pub(super) struct Sorted<'a> {
    runs: Vec<Run>,
    entries: std::slice::Iter<'a, Entry>,
    heads: BinaryHeap<Reverse<Head>>,
}

/// The key, the input and the value of the next entry of an input. The entries in memory come after all runs.
type Head = (Vec<u8>, usize, Vec<u8>);

impl SpillSpace {
    pub fn new(files: TemporaryFiles) -> Self {
        Self { files, current: Weak::new() }
    }

    fn write(&mut self, entries: impl Iterator<Item = io::Result<Entry>>) -> io::Result<Run> {
        let file = self.current.upgrade().map_or_else(|| self.files.create().map(Arc::new), Ok)?;
        self.current = Arc::downgrade(&file);

        let start = file.bytes();
        let mut block = Vec::new();
        for entry in entries {
            let Entry { key, value } = entry?;
            for part in [key, value] {
                block.extend_from_slice(&(part.len() as u64).to_le_bytes());
                block.extend_from_slice(&part);
            }
            if block.len() >= BLOCK_BYTES {
                file.append(&block)?;
                block.clear();
            }
        }
        if !block.is_empty() {
            file.append(&block)?;
        }
        Ok(Run { unread: start..file.bytes(), file, block: Bytes::new() })
    }
}

impl Sorter {
    pub fn push(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.memory_bytes += key.len() + value.len() + ENTRY_OVERHEAD_BYTES;
        self.entries.push(Entry { key, value });
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Moves the entries from memory to the file. After an error, the sorter must not be used.
    pub fn spill(&mut self, space: &mut SpillSpace) -> io::Result<()> {
        let mut entries = std::mem::take(&mut self.entries);
        self.memory_bytes = 0;
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        self.runs.push(space.write(entries.into_iter().map(Ok))?);
        Ok(())
    }

    /// Returns all entries in the order of their keys, from memory and from the files. Can be called several times.
    pub fn sorted(&mut self, space: &mut SpillSpace) -> io::Result<Sorted<'_>> {
        while self.runs.len() > RUNS_MAX {
            let merged = self.runs.chunks(RUNS_MAX).map(|runs| space.write(Sorted::new(runs.to_vec(), &[])?));
            self.runs = merged.collect::<io::Result<_>>()?;
        }
        self.entries.sort_by(|a, b| a.key.cmp(&b.key));
        Sorted::new(self.runs.clone(), &self.entries)
    }
}

impl<'a> Sorted<'a> {
    fn new(runs: Vec<Run>, entries: &'a [Entry]) -> io::Result<Self> {
        let mut sorted = Self { runs, entries: entries.iter(), heads: BinaryHeap::new() };
        (0..=sorted.runs.len()).try_for_each(|input| sorted.advance(input))?;
        Ok(sorted)
    }

    /// The key of the next entry.
    pub fn next_key(&self) -> Option<&[u8]> {
        self.heads.peek().map(|Reverse((key, ..))| key.as_slice())
    }

    fn advance(&mut self, input: usize) -> io::Result<()> {
        let next = match self.runs.get_mut(input) {
            Some(run) if run.unread.is_empty() && run.block.is_empty() => None,
            Some(run) => Some(Entry { key: run.part()?, value: run.part()? }),
            None => self.entries.next().cloned(),
        };
        self.heads.extend(next.map(|Entry { key, value }| Reverse((key, input, value))));
        Ok(())
    }
}

impl Iterator for Sorted<'_> {
    type Item = io::Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        let Reverse((key, input, value)) = self.heads.pop()?;
        Some(self.advance(input).map(|()| Entry { key, value }))
    }
}

impl Run {
    fn part(&mut self) -> io::Result<Vec<u8>> {
        let mut length = [0; 8];
        self.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        if length > self.unread.end - self.unread.start + self.block.len() as u64 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is damaged"));
        }

        let mut part = vec![0; length as usize];
        self.read_exact(&mut part)?;
        Ok(part)
    }
}

impl Read for Run {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.block.is_empty() && !self.unread.is_empty() {
            let length = (self.unread.end - self.unread.start).min(BLOCK_BYTES as u64);
            self.block = self.file.read(self.unread.start, length as usize)?;
            self.unread.start += length;
        }
        let count = out.len().min(self.block.len());
        self.block.copy_to_slice(&mut out[..count]);
        Ok(count)
    }
}
