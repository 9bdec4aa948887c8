//! One page of the B+ tree in which `Sorted` keeps the rows of a key, and its stored form.
//!
//! A page is a sorted list of *cells*, whose bytes share one buffer. In a leaf, each cell has a row, its weight and a
//! value. A branch has a cell for each child, with a lower bound of the child's rows, and with its id in place of a
//! weight. The bound of the first child is ignored.
//!
//! `Sorted` (in `sorted.rs`) is stored state for the operators of a materialized view. The *weight* of a row is usually
//! the number of its copies, and a row with the weight zero is removed. A cache keeps the pages in memory, and saves
//! the changed ones through the trait `Entry` at each *checkpoint* of the view. `key_layout` builds the keys and values
//! on disk.

use std::ops::Range;

use daybook_kv::{KvTable, TablesBatch};

use super::{PageId, SortedRow};
use crate::state::{Entry, StateError, key_layout};
use crate::varint;

/// A larger page is split. It is small, because a checkpoint writes each changed page whole.
const PAGE_BYTES_MAX: usize = if cfg!(test) { 256 } else { 2048 };
/// Both halves of a page get two cells, however large the rows are.
const SPLIT_CELLS_MIN: usize = 4;

pub(super) static EMPTY: Page = Page { bytes: Vec::new(), cells: Vec::new(), is_branch: false, last_id: 0 };

#[derive(Default)]
pub(crate) struct Page {
    /// The row and the value of each cell.
    bytes: Vec<u8>,
    cells: Vec<Cell>,
    is_branch: bool,
    /// In a root: the highest id that a page of the key has had.
    last_id: PageId,
}

struct Cell {
    row: Range<usize>,
    weight: i64,
}

impl Page {
    pub fn is_branch(&self) -> bool {
        self.is_branch
    }

    pub fn len(&self) -> usize {
        self.cells.len()
    }

    pub fn get(&self, at: usize) -> SortedRow<'_> {
        let cell = &self.cells[at];
        SortedRow { row: self.row(cell), weight: cell.weight, value: &self.bytes[cell.row.end..self.start_of(at + 1)] }
    }

    pub fn count_before(&self, end: Option<&[u8]>) -> usize {
        end.map_or(self.len(), |end| self.cells.partition_point(|cell| self.row(cell) < end))
    }

    pub fn child(&self, at: usize) -> PageId {
        self.cells[at].weight
    }

    pub fn child_for(&self, row: &[u8]) -> usize {
        self.cells[1..].partition_point(|cell| self.row(cell) <= row)
    }

    /// The children that can have rows in `from..end`.
    pub fn children_for(&self, from: &[u8], end: Option<&[u8]>) -> Range<usize> {
        self.child_for(from)..end.map_or(self.len(), |end| self.child_for(end) + 1)
    }

    /// Changes the weight of a row, and its value if one is given.
    pub fn set(&mut self, row: &[u8], weight: impl FnOnce(i64) -> i64, value: Option<&[u8]>) {
        let is_last = self.cells.last().is_none_or(|last| self.row(last) < row);
        let at = if is_last { self.len() } else { self.count_before(Some(row)) };
        let before = self.cells.get(at).filter(|cell| self.row(cell) == row).map_or(0, |cell| cell.weight);
        let weight = weight(before);

        if before != 0 && weight != 0 && value.is_none() {
            self.cells[at].weight = weight;
            return;
        }
        if before != 0 {
            self.remove(at..at + 1);
        }
        if weight != 0 {
            self.insert(at, row, weight, value.unwrap_or_default());
        }
    }

    /// Adds a row with the weight 1 to a leaf, if it follows the other rows and the page need not be split.
    pub fn try_append(&mut self, row: &[u8], value: &[u8]) -> bool {
        let has_room = self.bytes.len() + row.len() + value.len() <= PAGE_BYTES_MAX;
        let is_appended = has_room && self.cells.last().is_some_and(|last| self.row(last) < row);
        if is_appended {
            self.insert(self.len(), row, 1, value);
        }
        is_appended
    }

    pub fn insert(&mut self, at: usize, row: &[u8], weight: i64, value: &[u8]) {
        let start = self.start_of(at);
        let length = row.len() + value.len();
        self.bytes.reserve(length);
        self.bytes.extend_from_slice(row);
        self.bytes.extend_from_slice(value);
        self.bytes[start..].rotate_right(length);

        for cell in &mut self.cells[at..] {
            cell.row = cell.row.start + length..cell.row.end + length;
        }
        // Many keys have one row, and a vector would begin with space for four.
        self.cells.reserve_exact(usize::from(self.cells.is_empty()));
        self.cells.insert(at, Cell { row: start..start + row.len(), weight });
    }

    pub fn remove(&mut self, cells: Range<usize>) {
        if cells.len() == self.len() {
            *self = Self::default();
            return;
        }

        let length = self.bytes.drain(self.start_of(cells.start)..self.start_of(cells.end)).len();
        for cell in &mut self.cells[cells.end..] {
            cell.row = cell.row.start - length..cell.row.end - length;
        }
        self.cells.drain(cells);
    }

    /// Removes and returns the second half, if the page is too large.
    pub fn split(&mut self) -> Option<Self> {
        if self.bytes.len() <= PAGE_BYTES_MAX || self.len() < SPLIT_CELLS_MIN {
            return None;
        }

        let start = self.start_of(self.len() / 2);
        let bytes = self.bytes.split_off(start);
        let mut cells = self.cells.split_off(self.len() / 2);
        for cell in &mut cells {
            cell.row = cell.row.start - start..cell.row.end - start;
        }
        self.bytes.shrink_to_fit();
        self.cells.shrink_to_fit();
        Some(Self { bytes, cells, is_branch: self.is_branch, last_id: 0 })
    }

    /// Makes a root a branch without children, and returns its former contents.
    pub fn become_branch(&mut self) -> Self {
        let last_id = std::mem::take(&mut self.last_id);
        std::mem::replace(self, Self { is_branch: true, last_id, ..Self::default() })
    }

    pub fn next_id(&mut self) -> PageId {
        self.last_id += 1;
        self.last_id
    }

    fn row(&self, cell: &Cell) -> &[u8] {
        &self.bytes[cell.row.clone()]
    }

    fn start_of(&self, at: usize) -> usize {
        self.cells.get(at).map_or(self.bytes.len(), |cell| cell.row.start)
    }

    fn decode(from: &mut &[u8]) -> Option<Self> {
        let is_branch = varint::take_unsigned(from)? == 1;
        let last_id = varint::take_i64(from)?;
        let mut page = Self { bytes: Vec::with_capacity(from.len()), cells: Vec::new(), is_branch, last_id };
        while !from.is_empty() {
            page.insert(page.len(), varint::take_bytes(from)?, varint::take_i64(from)?, varint::take_bytes(from)?);
        }
        (!page.cells.is_empty()).then_some(page)
    }
}

impl Entry for Page {
    fn load(table: &KvTable, key: &[u8]) -> Result<Self, StateError> {
        let storage_key = key_layout::of_key(key);
        let Some(value) = table.get(&storage_key)? else { return Ok(Self::default()) };
        let (_, _, mut value) = key_layout::split(&storage_key, &value).ok_or(StateError::Malformed)?;
        Self::decode(&mut value).ok_or(StateError::Malformed)
    }

    fn save(&mut self, table: &KvTable, key: &[u8], batch: &mut TablesBatch) -> Result<(), StateError> {
        let storage_key = key_layout::of_key(key);
        if self.is_empty() {
            return Ok(batch.remove(table, &storage_key)?);
        }

        let mut out = key_layout::begin_value(key);
        out.reserve(self.bytes.len() + 4 * (self.len() + 1));
        out.push(self.is_branch.into());
        varint::put_signed(&mut out, self.last_id.into());
        for SortedRow { row, weight, value } in (0..self.len()).map(|at| self.get(at)) {
            varint::put_bytes(&mut out, row);
            varint::put_signed(&mut out, weight.into());
            varint::put_bytes(&mut out, value);
        }
        Ok(batch.put(table, &storage_key, out)?)
    }

    fn is_empty(&self) -> bool {
        self.cells.is_empty() && !self.is_branch
    }

    fn rows(&self) -> usize {
        if self.is_branch { 0 } else { self.len() }
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.capacity() + self.cells.capacity() * size_of::<Cell>()
    }

    fn rewritten_bytes(&self) -> usize {
        self.bytes.len()
    }
}
