//! The contents of a *hint*: what a running sort or join has learned about the values that it needs.
//!
//! A sort with `LIMIT 50` needs no value after the 50th that it has seen. A join needs only the keys that its first
//! side has. `observer.rs` adds to these values, and a scan on another thread reads them to skip data.

use std::sync::{Arc, OnceLock};

use datafusion::arrow::array::{Array, ArrayRef, Scalar};
use datafusion::arrow::compute::kernels::cmp::{gt, lt};
use datafusion::arrow::compute::{SortOptions, concat, filter, is_not_null, sort_limit};
use datafusion::common::Result;
use parking_lot::Mutex;

/// The keys stay in memory until the query ends.
const JOIN_KEY_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Debug)]
pub enum NeededValues {
    First(Arc<FirstValues>),
    Keys(Arc<JoinKeys>),
}

/// The first values of the first key of a sort with a limit, among the rows that it has seen.
#[derive(Debug)]
pub struct FirstValues {
    pub count: usize,
    pub options: SortOptions,
    /// Sorted, and without NULL.
    first: Mutex<Option<ArrayRef>>,
}

/// The keys of the side of a join that is read first.
#[derive(Debug, Default)]
pub struct JoinKeys {
    all: OnceLock<Vec<ArrayRef>>,
}

/// Collects the keys of a join. It gives up if they are too many.
#[derive(Default)]
pub(super) struct KeyCollector {
    batches: Vec<ArrayRef>,
    bytes: usize,
}

impl FirstValues {
    pub fn new(count: usize, options: SortOptions) -> Self {
        Self { count, options, first: Mutex::default() }
    }

    /// An array with the last value that the sort can still need. Rows with an equal value are needed, because a further key
    /// can decide among them. So are rows with NULL, if NULL sorts first. `None` until `count` values are known.
    pub fn limit(&self) -> Option<ArrayRef> {
        self.first.lock().as_ref().filter(|first| first.len() == self.count).map(|first| first.slice(self.count - 1, 1))
    }

    /// Call it once for each row.
    pub fn add(&self, values: &ArrayRef) -> Result<()> {
        let is_earlier = match self.limit().map(Scalar::new) {
            Some(limit) if self.options.descending => gt(values, &limit)?,
            Some(limit) => lt(values, &limit)?,
            None => is_not_null(values)?,
        };
        if is_earlier.true_count() == 0 {
            return Ok(());
        }

        let earlier = filter(values, &is_earlier)?;
        let mut first = self.first.lock();
        let all = concat(&Vec::from_iter(first.iter().chain([&earlier]).map(AsRef::as_ref)))?;
        *first = Some(sort_limit(&all, Some(self.options), Some(self.count))?);
        Ok(())
    }
}

impl JoinKeys {
    /// `None` until that side has ended, and if its keys are too large. The keys can repeat, and can be NULL.
    pub fn all(&self) -> Option<&[ArrayRef]> {
        self.all.get().map(Vec::as_slice)
    }
}

impl KeyCollector {
    /// `keys` is called only while they are few.
    pub fn add(&mut self, keys: impl FnOnce() -> Result<ArrayRef>) {
        // If a key cannot be computed, the join reports that.
        let keys = (self.bytes <= JOIN_KEY_BYTES_MAX).then(keys).and_then(Result::ok);
        self.bytes = self.bytes.saturating_add(keys.as_ref().map_or(usize::MAX, |keys| keys.get_array_memory_size()));
        self.batches.extend(keys);
        if self.bytes > JOIN_KEY_BYTES_MAX {
            self.batches.clear();
        }
    }

    pub fn finish(self, keys: &JoinKeys) {
        if self.bytes <= JOIN_KEY_BYTES_MAX {
            keys.all.get_or_init(|| self.batches);
        }
    }
}
