//! Reads the store of a view as of one commit. Such a *version* is a list of *buffers*, with the recent changes in
//! memory, and of *runs*, which are sorted files. A lookup searches them from the newest to the oldest, and a scan
//! merges them.
//!
//! The content of a version never changes, and its files are open. A reader that has one can therefore continue
//! after a merge has removed the files or the directory was closed.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::table::filter::standard_bloom::Builder as BloomFilter;
use lsm_tree::{BoxedIterator, InternalValue, Slice};

use super::NO_TABLE;
use super::buffer::Buffer;
use super::gaps::{Gaps, PresentEntries};
use super::run::{Run, SortedFile};

pub(super) type KeyRange = Range<Slice>;

/// The runs and the buffers of a directory after one commit. Both lists begin with their oldest part, and all buffers
/// are newer than all runs. The newest change of a key counts.
#[derive(Clone, Default)]
pub(super) struct Version {
    pub runs: Vec<Arc<Run>>,
    pub buffers: Vec<Arc<Buffer>>,
    /// An estimate of the content of the runs that the removals in the buffers have made needless.
    pub removed_bytes: u64,
    pub gaps: Gaps,
}

impl Version {
    pub fn get(&self, key: &[u8]) -> lsm_tree::Result<Option<Bytes>> {
        if let Some((_, value)) = self.buffers.iter().rev().find_map(|buffer| buffer.get(key)) {
            return Ok(value.map(Bytes::copy_from_slice));
        }

        let hash = BloomFilter::get_hash(key);
        for run in self.runs.iter().rev() {
            if let Some(entry) = run.get(key, hash)? {
                return Ok((!entry.is_tombstone()).then(|| entry.value.into()));
            }
        }
        Ok(None)
    }

    pub fn entries(&self, keys: &KeyRange) -> PresentEntries {
        self.gaps.scan(keys, |keys| self.range(keys))
    }

    /// The newest change of each of `keys`, including removals.
    pub fn range(&self, keys: &KeyRange) -> BoxedIterator<'static> {
        if keys.is_empty() {
            return Box::new(std::iter::empty());
        }
        let runs = self.runs.iter().filter_map(|run| run.range(keys));
        newest_changes(runs.chain(self.buffers.iter().filter_map(|buffer| buffer.range(keys))).collect())
    }

    /// The newest change of each key in the buffers.
    pub fn buffered_changes(&self) -> BoxedIterator<'static> {
        newest_changes(self.buffers.iter().filter_map(|buffer| buffer.range(&all_keys())).collect())
    }

    pub fn add(&mut self, buffer: Arc<Buffer>) {
        for (key, _) in buffer.changes().filter(|(_, value)| value.is_none()) {
            self.removed_bytes += self.runs.iter().find_map(|run| run.entry_bytes_near(key)).unwrap_or(0);
        }
        self.gaps.shorten(&buffer);
        self.buffers.push(buffer);
    }

    /// Merges the newest buffers until each has more than twice the size of the next, so that a read searches few.
    pub fn merge_small_buffers(&mut self) {
        while let [.., older, newer] = self.buffers.as_slice()
            && older.memory_bytes() <= 2 * newer.memory_bytes()
        {
            self.merge_buffers_from(self.buffers.len() - 2);
        }
    }

    pub fn merge_buffers_from(&mut self, first: usize) {
        let has_older_values = first > 0 || !self.runs.is_empty();
        let merged = Buffer::merge(&self.buffers.split_off(first), has_older_values);
        if merged.memory_bytes() > 0 {
            self.buffers.push(Arc::new(merged));
        }
    }

    pub fn buffered_bytes(&self) -> usize {
        self.buffers.iter().map(|buffer| buffer.memory_bytes()).sum()
    }

    pub fn files(&self) -> impl Iterator<Item = &SortedFile> {
        self.runs.iter().flat_map(|run| &run.files)
    }
}

/// Each key begins with the number of its table, which is always below `NO_TABLE`.
pub(super) fn all_keys() -> KeyRange {
    Slice::empty()..Slice::new(&NO_TABLE.to_be_bytes())
}

/// Interleaves sorted `sources`, of which the last is the newest. The newest change of a key comes first.
pub(super) fn interleave<I: Iterator<Item = lsm_tree::Result<InternalValue>>>(
    sources: Vec<I>,
) -> Merger<std::iter::Map<I, impl FnMut(I::Item) -> I::Item>> {
    let numbered = sources.into_iter().zip(0..).map(|(source, number)| {
        source.map(move |entry: I::Item| {
            let mut entry = entry?;
            entry.key.seqno = number;
            Ok(entry)
        })
    });
    Merger::new(numbered.collect())
}

fn newest_changes(sources: Vec<BoxedIterator<'static>>) -> BoxedIterator<'static> {
    match <[_; 1]>::try_from(sources) {
        Ok([only]) => only,
        Err(sources) => Box::new(MvccStream::new(interleave(sources))),
    }
}
