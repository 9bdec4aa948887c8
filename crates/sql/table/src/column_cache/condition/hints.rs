//! Lets a scan of the column cache skip rows because of what a running sort or join has learned.
//!
//! After `ORDER BY at DESC LIMIT 50` has seen 50 rows, it needs no row that is older than the 50th. After a hash join
//! has read its small side, it needs only the rows with those keys. The operator shares these values with the scan in a
//! `ScanHint`. Before the scan opens the next *chunk* (a cached file of rows), [`Hint::condition`] turns them into
//! ranges of one column, which skip chunks and rows as a filter does.

use std::sync::{Arc, OnceLock};

use datafusion::arrow::array::{ArrayRef, new_empty_array};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::{DataType, Schema};
use daybook_function::Form;
use daybook_query::{FirstValues, NeededValues, ScanHint, ScanValue};

use super::key_filter::{KeyFilter, number_of};
use super::{Condition, JoinFilter, Ranges};
use crate::column_cache::key::{Key, for_each_key};
use crate::column_cache::{CacheError, Chunk};

/// The keys of a join become a bitmap if the scan has this many rows for each.
const ROWS_PER_KEY: usize = 2;
/// They also become ranges, which can skip chunks, if it has this many. More ranges than the limit are unlikely to skip
/// any, and take long to sort.
const ROWS_PER_RANGE: usize = 16;
const RANGES_MAX: usize = 8192;

/// A hint that a scan has accepted.
pub(crate) struct Hint {
    /// The index of the hint's column in the relation.
    column: usize,
    /// Set if the scan returns the column as uuids in this form.
    form: Option<Form>,
    needed: NeededValues,
    /// Whether each row of the scan reaches the sort or the join.
    is_unfiltered: bool,
    /// Whether the filters of the scan let a row pass that has NULL in the column.
    allows_null: bool,
    scan_rows: usize,
    of_keys: OnceLock<Option<Arc<Condition>>>,
}

impl Hint {
    /// Accepts a hint for a scan of about `rows` rows, which returns `values` with the types of `output`. The cache
    /// compares values in the form of a [`Key`]. Returns `None` unless that form has exactly the order and the equality
    /// of the values in the hint's column.
    pub fn new(
        hint: &ScanHint,
        (values, output): (&[ScanValue], &Schema),
        filters: &Condition,
        rows: usize,
    ) -> Option<Self> {
        let data_type = output.field(hint.column).data_type();
        let has_keys = for_each_key(new_empty_array(data_type).as_ref(), |_| {});
        let ScanValue { column, ref variant } = values[hint.column];
        let is_exact = !data_type.is_floating() && *data_type != DataType::LargeBinary;
        (has_keys && is_exact && variant.path.is_none() && variant.searched.is_none()).then(|| Self {
            column,
            form: variant.form.filter(|form| *form == Form::Uuid),
            needed: hint.needed.clone(),
            is_unfiltered: hint.is_unfiltered,
            allows_null: filters.allows_null(column),
            scan_rows: rows,
            of_keys: OnceLock::new(),
        })
    }

    /// Whether the query needs the largest values.
    pub fn is_descending(&self) -> bool {
        matches!(&self.needed, NeededValues::First(first) if first.options.descending)
    }

    /// What the needed rows satisfy, as far as that is known now.
    pub fn condition(&self) -> Option<Arc<Condition>> {
        match &self.needed {
            NeededValues::First(first) => self.up_to_limit(first.options, self.plain(&first.limit()?)?).map(Arc::new),
            NeededValues::Keys(keys) => {
                let keys = keys.all()?;
                self.of_keys.get_or_init(|| self.one_of(keys).map(Arc::new)).clone()
            }
        }
    }

    /// Returns a condition for a sort that has not seen enough rows to have a *limit*, which is the last value that it
    /// still needs (the 50th in the example above). If the sort gets all `rows` of the chunk, the first values among
    /// these give a limit, so the other columns need not be read for all of them.
    pub fn within_chunk(&self, chunk: &Chunk, rows: Option<&BooleanBuffer>) -> Result<Option<Condition>, CacheError> {
        let NeededValues::First(first) = &self.needed else { return Ok(None) };
        if !self.is_unfiltered || first.limit().is_some() || chunk.rows() < 2 * first.count {
            return Ok(None);
        }

        let own = FirstValues::new(first.count, first.options);
        for batch in chunk.read_rows(&[self.column], rows.cloned())? {
            own.add(batch?.column(0))?;
        }
        Ok(own.limit().and_then(|limit| self.up_to_limit(own.options, limit)))
    }

    fn up_to_limit(&self, options: SortOptions, limit: ArrayRef) -> Option<Condition> {
        let limit = keys_of(&[limit]).pop()?;
        let range = if options.descending { (limit, Key::Highest) } else { (Key::Lowest, limit) };
        let includes_null = options.nulls_first && self.allows_null;
        Some(Condition::Within(Ranges { includes_null, is_rare: true, ..Ranges::new(self.column, vec![range]) }))
    }

    fn one_of(&self, keys: &[ArrayRef]) -> Option<Condition> {
        let count = keys.iter().map(|keys| keys.len()).sum::<usize>();
        if count > self.scan_rows / ROWS_PER_KEY {
            return None;
        }

        let mut numbers = Vec::with_capacity(count);
        for values in keys {
            for_each_key(values.as_ref(), |key| numbers.extend(key.as_ref().map(number_of)));
        }
        let join =
            JoinFilter { form: self.form, keys: KeyFilter::new(&numbers), tested_rows: 0.into(), kept_rows: 0.into() };

        let ranges = if count <= RANGES_MAX.min(self.scan_rows / ROWS_PER_RANGE) {
            let plain = keys.iter().map(|keys| self.plain(keys)).collect::<Option<Vec<_>>>()?;
            keys_of(&plain).into_iter().map(|key| (key.clone(), key)).collect()
        } else if keys.iter().all(|keys| keys.data_type().is_integer()) {
            let limits = numbers.iter().min().zip(numbers.iter().max());
            Vec::from_iter(limits.map(|(min, max)| (Key::Number((*min).into()), Key::Number((*max).into()))))
        } else {
            vec![(Key::Lowest, Key::Highest)]
        };
        Some(Condition::Within(Ranges { join: Some(join), ..Ranges::new(self.column, ranges) }))
    }

    /// The values as the summaries of chunks have them.
    fn plain(&self, values: &ArrayRef) -> Option<ArrayRef> {
        self.form.map_or_else(|| Some(Arc::clone(values)), |form| form.unpack(values).ok())
    }
}

/// The keys of all values in `arrays`, without NULL.
fn keys_of(arrays: &[ArrayRef]) -> Vec<Key<'static>> {
    let mut keys = Vec::new();
    for values in arrays {
        let has_keys = for_each_key(values.as_ref(), |key| keys.extend(key.map(|key| key.to_static())));
        assert!(has_keys, "a hint has the type of its column");
    }
    keys
}
