//! Lets scans pass many removed keys in one step.
//!
//! A removal stays in the files until a merge reaches the oldest run, and a scan has to read it. If a table is used as a
//! queue, each search for its first key would therefore read all keys that have passed through it. So a scan that finds
//! many removals at an end of its range remembers that part as a *gap*, and later scans begin behind it.
//!
//! Invariant: no key in a gap has a value. Each version has its own gaps, and a commit shortens those that it writes to.

use std::sync::Arc;

use lsm_tree::{BoxedIterator, InternalValue, Slice};
use parking_lot::Mutex;

use super::buffer::Buffer;
use super::version::KeyRange;

/// Fewer removals are read again.
const REMOVALS_MIN: usize = 32;
/// Each scan and each commit checks all gaps.
const GAPS_MAX: usize = 32;

/// The gaps of one version, oldest first. They do not overlap. A clone is independent.
#[derive(Default)]
pub(super) struct Gaps(Arc<Mutex<Vec<KeyRange>>>);

/// The keys of a range that have values.
pub(super) struct PresentEntries {
    changes: BoxedIterator<'static>,
    /// Taken by the first read, which alone can find a gap at an end of the range.
    unread: Option<(KeyRange, Gaps)>,
}

impl Gaps {
    /// Scans `keys` with `changes_of`, without the gaps at their ends.
    pub fn scan(
        &self,
        keys: &KeyRange,
        changes_of: impl FnOnce(&KeyRange) -> BoxedIterator<'static>,
    ) -> PresentEntries {
        let mut rest = keys.clone();
        for gap in self.0.lock().iter() {
            if gap.contains(&keys.start) {
                rest.start = gap.end.clone();
            }
            if gap.start < keys.end && keys.end <= gap.end {
                rest.end = gap.start.clone();
            }
        }
        PresentEntries { changes: changes_of(&rest), unread: Some((keys.clone(), Self(Arc::clone(&self.0)))) }
    }

    /// Ends each gap before the first value that `changes` puts there.
    pub fn shorten(&mut self, changes: &Arc<Buffer>) {
        self.0.lock().retain_mut(|gap| {
            let mut written = changes.range(gap).into_iter().flatten().flatten();
            if let Some(first) = written.find(|change| !change.is_tombstone()) {
                gap.end = first.key.user_key;
            }
            !gap.is_empty()
        });
    }

    fn add(&self, mut new: KeyRange) {
        let mut gaps = self.0.lock();
        let found = new.clone();
        for joined in gaps.extract_if(.., |gap| gap.start <= found.end && found.start <= gap.end) {
            new = new.start.min(joined.start)..new.end.max(joined.end);
        }

        if gaps.len() == GAPS_MAX {
            gaps.remove(0);
        }
        gaps.push(new);
    }
}

impl Clone for Gaps {
    fn clone(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().clone())))
    }
}

impl PresentEntries {
    fn read(&mut self, is_ascending: bool) -> Option<lsm_tree::Result<InternalValue>> {
        let unread = self.unread.take();
        let mut removals = 0;
        let found = loop {
            match if is_ascending { self.changes.next() } else { self.changes.next_back() } {
                Some(Ok(change)) if change.is_tombstone() => removals += 1,
                Some(Ok(entry)) => break Some(entry),
                None => break None,
                error => return error,
            }
        };

        if let Some((keys, gaps)) = unread.filter(|_| removals >= REMOVALS_MIN) {
            gaps.add(match found.as_ref().map(|entry| &entry.key.user_key) {
                None => keys,
                Some(first) if is_ascending => keys.start..first.clone(),
                Some(last) => Slice::from([&last[..], &[0]].concat())..keys.end,
            });
        }
        found.map(Ok)
    }
}

impl Iterator for PresentEntries {
    type Item = lsm_tree::Result<InternalValue>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read(true)
    }
}

impl DoubleEndedIterator for PresentEntries {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.read(false)
    }
}
