//! State for the operators of a materialized view that keeps the rows of each key in byte order, with reads and deletes
//! of ranges. Window functions, interval joins and timers use it, because they need only a few neighbors among the many
//! rows of a key.
//!
//! A scan of the key-value store would also be ordered. But it would pass all the removed entries that a queue leaves
//! in an LSM tree, and long rows would not fit in its keys. Pages need only point reads.
//!
//! The rows of a key form a B+ tree, whose pages are the entries of a [`Cache`]. An operation loads only the pages on its
//! path. Pages are split when they are full and removed when they are empty, but never merged.

mod page;
#[cfg(test)]
mod tests;

use daybook_kv::TablesBatch;

use super::{Cache, Entry, OperatorState, Size, StateError};
use crate::Arena;
use page::Page;

/// Identifies a page among those of one key.
type PageId = i64;

const ROOT: PageId = 0;

pub(crate) struct Sorted {
    pages: Cache<Page>,
    /// A buffer for the cache key of a page.
    page_key: Vec<u8>,
    /// The cache key of the last leaf of the key that [`Self::append`] has changed. Any other change clears it.
    last_leaf: Vec<u8>,
    /// The keys and rows whose count became negative in this step.
    negative_rows: Vec<(Vec<u8>, Vec<u8>)>,
}

/// A stored row. Its weight is usually the number of its copies, and is never zero.
#[derive(Clone, Copy)]
pub(crate) struct SortedRow<'a> {
    pub row: &'a [u8],
    pub weight: i64,
    /// Data that has no effect on the order or the identity of the row.
    pub value: &'a [u8],
}

/// What the parent of a changed page must do.
enum Repair {
    Nothing,
    Remove,
    AddSibling(Page),
}

impl Sorted {
    pub fn new(pages: Cache<Page>) -> Self {
        Self { pages, page_key: Vec::new(), last_leaf: Vec::new(), negative_rows: Vec::new() }
    }

    /// Adds to the number of copies of a row.
    pub fn add(&mut self, key: &[u8], row: &[u8], weight: i64) -> Result<(), StateError> {
        self.add_copies(key, row, weight, None)
    }

    /// Adds to the number of copies of a row, and replaces its value.
    pub fn add_with_value(&mut self, key: &[u8], row: &[u8], weight: i64, value: &[u8]) -> Result<(), StateError> {
        self.add_copies(key, row, weight, Some(value))
    }

    /// Adds to the weight of a row that stands for a change. Unlike a number of copies, that can stay negative.
    pub fn add_change(&mut self, key: &[u8], row: &[u8], weight: i64) -> Result<(), StateError> {
        self.change(key, row, |leaf| leaf.set(row, |before| before + weight, None))
    }

    /// Replaces the weight and the value of a row. Weight zero removes it.
    pub fn put(&mut self, key: &[u8], row: &[u8], weight: i64, value: &[u8]) -> Result<(), StateError> {
        self.change(key, row, |leaf| leaf.set(row, |_| weight, Some(value)))
    }

    /// Like [`Self::put`] with the weight 1, and faster if the row follows all others of its key.
    pub fn append(&mut self, key: &[u8], row: &[u8], value: &[u8]) -> Result<(), StateError> {
        let is_known = self.last_leaf.split_last_chunk::<{ size_of::<PageId>() }>().is_some_and(|(own, _)| own == key);
        if is_known && self.pages.update(&self.last_leaf, |leaf| leaf.try_append(row, value))? {
            return Ok(());
        }

        self.put(key, row, 1, value)?;
        let mut page = self.page(key, ROOT)?;
        while page.is_branch() {
            let child = page.child(page.len() - 1);
            page = self.page(key, child)?;
        }
        self.last_leaf.clone_from(&self.page_key);
        Ok(())
    }

    /// Calls `read` if the row exists.
    pub fn read<R>(
        &mut self,
        key: &[u8],
        row: &[u8],
        mut read: impl FnMut(SortedRow<'_>) -> R,
    ) -> Result<Option<R>, StateError> {
        let mut result = None;
        self.ascend(key, row, |stored| {
            result = (stored.row == row).then(|| read(stored));
            false
        })?;
        Ok(result)
    }

    /// Visits the rows at or after `from` in ascending order, while `visit` returns true.
    pub fn ascend(
        &mut self,
        key: &[u8],
        from: &[u8],
        mut visit: impl FnMut(SortedRow<'_>) -> bool,
    ) -> Result<(), StateError> {
        self.ascend_in(key, ROOT, from, &mut visit).map(drop)
    }

    /// Visits the rows before `end` in descending order, while `visit` returns true.
    pub fn descend(
        &mut self,
        key: &[u8],
        end: Option<&[u8]>,
        mut visit: impl FnMut(SortedRow<'_>) -> bool,
    ) -> Result<(), StateError> {
        self.descend_in(key, ROOT, end, &mut visit).map(drop)
    }

    /// Removes the rows in `from..end`, and visits them in ascending order.
    pub fn remove_range(
        &mut self,
        key: &[u8],
        from: &[u8],
        end: Option<&[u8]>,
        mut visit: impl FnMut(SortedRow<'_>),
    ) -> Result<(), StateError> {
        self.remove_in(key, ROOT, from, end, &mut visit).map(drop)
    }

    /// A branch has a copy of the row with which each of its children once began, also after that row is removed. This
    /// replaces the copies in `from..end` by rows that exist, for a caller that must leave no trace of the removed ones.
    pub fn renew_branches(&mut self, key: &[u8], from: &[u8], end: Option<&[u8]>) -> Result<(), StateError> {
        self.renew_in(key, ROOT, from, end)
    }

    fn renew_in(&mut self, key: &[u8], id: PageId, from: &[u8], end: Option<&[u8]>) -> Result<(), StateError> {
        let page = self.page(key, id)?;
        if !page.is_branch() {
            return Ok(());
        }

        for at in page.children_for(from, end) {
            let child = self.page(key, id)?.child(at);
            self.renew_in(key, child, from, end)?;

            // The first child gets an empty bound. Searches never compare the bound of the first child. If it were a
            // copy of a row, a later call that must remove the copies of that row would miss it.
            let mut first = Vec::new();
            if at > 0 {
                self.ascend_in(key, child, &[], &mut |stored| {
                    first.extend_from_slice(stored.row);
                    false
                })?;
            }
            if self.page(key, id)?.get(at).row != first {
                // The new cell is inserted first, because removing the only cell of a branch would make it an empty
                // leaf.
                self.update(key, id, |page| {
                    page.insert(at + 1, &first, child, &[]);
                    page.remove(at..at + 1);
                })?;
            }
        }
        Ok(())
    }

    fn add_copies(&mut self, key: &[u8], row: &[u8], weight: i64, value: Option<&[u8]>) -> Result<(), StateError> {
        let mut copies = 0;
        let add = |before: i64| {
            copies = before + weight;
            copies
        };
        self.change(key, row, |leaf| leaf.set(row, add, value))?;

        if copies < 0 {
            self.negative_rows.push((key.to_vec(), row.to_vec()));
        }
        Ok(())
    }

    fn change(&mut self, key: &[u8], row: &[u8], change: impl FnOnce(&mut Page)) -> Result<(), StateError> {
        let Repair::AddSibling(second) = self.change_in(key, ROOT, row, change)? else { return Ok(()) };

        // The root keeps its id, so both halves move to new pages.
        let first = self.update(key, ROOT, Page::become_branch)?;
        for (at, half) in [first, second].into_iter().enumerate() {
            self.attach(key, ROOT, at, half)?;
        }
        Ok(())
    }

    fn change_in(
        &mut self,
        key: &[u8],
        id: PageId,
        row: &[u8],
        change: impl FnOnce(&mut Page),
    ) -> Result<Repair, StateError> {
        let page = self.page(key, id)?;
        if !page.is_branch() {
            return self.update_and_check(key, id, change);
        }

        let at = page.child_for(row);
        let child = page.child(at);
        match self.change_in(key, child, row, change)? {
            Repair::Nothing => Ok(Repair::Nothing),
            Repair::Remove => self.update_and_check(key, id, |page| page.remove(at..at + 1)),
            Repair::AddSibling(sibling) => self.attach(key, id, at + 1, sibling),
        }
    }

    /// Stores `child` under a new id.
    fn attach(&mut self, key: &[u8], parent: PageId, at: usize, child: Page) -> Result<Repair, StateError> {
        let id = self.update(key, ROOT, Page::next_id)?;
        let repair = self.update_and_check(key, parent, |page| page.insert(at, child.get(0).row, id, &[]))?;
        self.update(key, id, |page| *page = child)?;
        Ok(repair)
    }

    /// Returns whether the scan continues after this page.
    fn ascend_in(
        &mut self,
        key: &[u8],
        id: PageId,
        from: &[u8],
        visit: &mut dyn FnMut(SortedRow<'_>) -> bool,
    ) -> Result<bool, StateError> {
        let page = self.page(key, id)?;
        if !page.is_branch() {
            return Ok((page.count_before(Some(from))..page.len()).all(|at| visit(page.get(at))));
        }

        for at in page.children_for(from, None) {
            let child = self.page(key, id)?.child(at);
            if !self.ascend_in(key, child, from, visit)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether the scan continues before this page.
    fn descend_in(
        &mut self,
        key: &[u8],
        id: PageId,
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(SortedRow<'_>) -> bool,
    ) -> Result<bool, StateError> {
        let page = self.page(key, id)?;
        if !page.is_branch() {
            return Ok((0..page.count_before(end)).rev().all(|at| visit(page.get(at))));
        }

        for at in page.children_for(&[], end).rev() {
            let child = self.page(key, id)?.child(at);
            if !self.descend_in(key, child, end, visit)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether the page became empty.
    fn remove_in(
        &mut self,
        key: &[u8],
        id: PageId,
        from: &[u8],
        end: Option<&[u8]>,
        visit: &mut dyn FnMut(SortedRow<'_>),
    ) -> Result<bool, StateError> {
        let page = self.page(key, id)?;
        let mut removed = 0..0;
        if page.is_branch() {
            for at in page.children_for(from, end) {
                let child = self.page(key, id)?.child(at);
                if self.remove_in(key, child, from, end, visit)? {
                    removed = if removed.is_empty() { at..at + 1 } else { removed.start..at + 1 };
                }
            }
        } else {
            removed = page.count_before(Some(from))..page.count_before(end);
            removed.clone().for_each(|at| visit(page.get(at)));
        }

        if removed.is_empty() {
            return Ok(false);
        }
        self.update(key, id, |page| {
            page.remove(removed);
            page.is_empty()
        })
    }

    fn update_and_check(
        &mut self,
        key: &[u8],
        id: PageId,
        change: impl FnOnce(&mut Page),
    ) -> Result<Repair, StateError> {
        self.update(key, id, |page| {
            change(page);
            if page.is_empty() { Repair::Remove } else { page.split().map_or(Repair::Nothing, Repair::AddSibling) }
        })
    }

    fn update<R>(&mut self, key: &[u8], id: PageId, change: impl FnOnce(&mut Page) -> R) -> Result<R, StateError> {
        self.last_leaf.clear();
        self.locate(key, id);
        self.pages.update(&self.page_key, change)
    }

    fn page(&mut self, key: &[u8], id: PageId) -> Result<&Page, StateError> {
        self.locate(key, id);
        let page = self.pages.get(&self.page_key)?.unwrap_or(&page::EMPTY);
        if page.is_empty() && id != ROOT { Err(StateError::Malformed) } else { Ok(page) }
    }

    fn locate(&mut self, key: &[u8], id: PageId) {
        self.page_key.clear();
        self.page_key.extend_from_slice(key);
        self.page_key.extend_from_slice(&id.to_be_bytes());
    }
}

impl OperatorState for Sorted {
    fn size(&self) -> Size {
        self.pages.size()
    }

    fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), StateError> {
        self.pages.commit_into(batch)
    }

    /// Whether a row was retracted more often than it was inserted. The view asks after each update (*step*), because a
    /// count may be negative only in the middle of one.
    fn has_negative_count(&mut self) -> Result<bool, StateError> {
        for (key, row) in std::mem::take(&mut self.negative_rows) {
            if self.read(&key, &row, |stored| stored.weight < 0)? == Some(true) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The keys that have got their first row since the last call. A new key shows as a new root page.
    fn take_new_keys(&mut self) -> Arena {
        let mut keys = Arena::default();
        for key in self.pages.take_new_keys().iter().filter_map(|page_key| page_key.strip_suffix(&ROOT.to_be_bytes())) {
            keys.push(key);
        }
        keys
    }

    fn remove_key(&mut self, key: &[u8]) -> Result<(), StateError> {
        self.remove_range(key, &[], None, |_| ())
    }

    fn shrink(&mut self) {
        self.pages.shrink();
    }
}

/// Bytes that sort like `time`, to begin a row with.
pub(crate) fn time_prefix(time: i64) -> [u8; 8] {
    (time ^ i64::MIN).to_be_bytes()
}

/// The time and the rest of a row that begins with [`time_prefix`].
pub(crate) fn split_time(row: &[u8]) -> (i64, &[u8]) {
    let (prefix, rest) = row.split_first_chunk().expect("the row was stored with a time");
    (i64::from_be_bytes(*prefix) ^ i64::MIN, rest)
}
