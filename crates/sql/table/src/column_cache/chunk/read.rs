//! Reads the wanted values of a chunk. Each comes from a hot column if there is one, and otherwise from the file.
//!
//! A query can make a column hot by reading it. Other readers, such as a new view, only use those that exist.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions, UInt32Array};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::{cast, take};
use datafusion::arrow::datatypes::{DataType, Int32Type, SchemaRef};
use datafusion::arrow::error::ArrowError;
use datafusion::common::Result;
use daybook_function::Form;
use daybook_query::{ScanValue, Variant};

use super::{BATCH_ROWS, Batches, Chunk, ColumnSource};
use crate::column_cache::CacheError;
use crate::column_cache::hot::{
    BatchRows, ColumnUse, DICTIONARY_VALUES_MAX, HotColumn, HotKey, Lookup, Positions, RowMask,
};
use crate::column_cache::key::Key;
use crate::column_cache::stored_types::{is_stored_as, with_type};

/// The estimated size of a value in a hot column, if it is a code, and if it is computed from its column.
const CODE_BYTES: usize = 4;
const VARIANT_BYTES: usize = 16;
/// The writer gives a column a dictionary if its values occur this often.
pub(crate) const DICTIONARY_REPEATS_MIN: usize = 8;

/// What to read from a chunk.
pub(crate) struct Wanted<'a> {
    pub values: &'a [ScanValue],
    /// The schema of the result.
    pub schema: SchemaRef,
    /// One bit for each row of the chunk, set if the row is wanted. `None` means all rows.
    pub rows: Option<BooleanBuffer>,
    pub batch_rows: usize,
    pub is_query: bool,
}

/// Where one value comes from, and what remains to be computed from that.
struct ValueReader {
    origin: Origin,
    /// The type of the values before `rest`.
    data_type: DataType,
    rest: Variant,
}

enum Origin {
    /// The position in the file.
    File(usize),
    Constant(ArrayRef),
    /// With the values of its dictionary, if these have been converted instead of each row.
    Hot(Arc<HotColumn>, Option<ArrayRef>),
}

impl Chunk {
    /// Reads all rows of some columns of the set's schema, in the order in which they were written. Blocks.
    ///
    /// Damage is found before this returns, and removes the chunk from its set.
    pub fn read(&self, columns: &[usize]) -> Result<Batches, CacheError> {
        self.read_rows(columns, None)
    }

    /// Like [`Self::read`], for work that each query repeats.
    pub fn read_for_query(&self, column: usize) -> Result<Batches, CacheError> {
        self.hot(&ScanValue::plain(column), &RowMask::all(self.rows()))?;
        self.read(&[column])
    }

    /// Like [`Self::read`], for the rows whose bit is set. `None` means all.
    pub(crate) fn read_rows(&self, columns: &[usize], rows: Option<BooleanBuffer>) -> Result<Batches, CacheError> {
        let schema = Arc::new(self.layout()?.schema.project(columns)?);
        let values = Vec::from_iter(columns.iter().copied().map(ScanValue::plain));
        self.read_wanted(Wanted { values: &values, schema, rows, batch_rows: BATCH_ROWS, is_query: false })
    }

    pub(crate) fn read_wanted(&self, wanted: Wanted<'_>) -> Result<Batches, CacheError> {
        let Wanted { values, schema, rows, batch_rows, is_query } = wanted;
        let mut mask = RowMask::all(self.rows());
        rows.iter().for_each(|rows| mask.keep(rows));
        if mask.count() == 0 {
            return Ok(Box::new(std::iter::empty()));
        }

        // Parquet returns each column once, in the order of the file.
        let mut pages = BTreeMap::new();
        let mut readers = Vec::new();
        for (value, field) in values.iter().zip(schema.fields()) {
            let hot = if is_query { self.hot(value, &mask)? } else { self.hot_already(value) };
            let reader = self.reader_of(value, field.data_type(), hot)?;
            if let Origin::File(in_file) = reader.origin {
                pages.insert(in_file, self.summary().columns[value.column].pages);
            }
            readers.push(reader);
        }

        let rows = mask.bits();
        let has_hot = readers.iter().any(|reader| matches!(reader.origin, Origin::Hot(..)));
        let mut positions =
            if has_hot { Positions::new(self.rows(), rows.as_ref()) } else { Positions::new(mask.count(), None) };
        let from_file = (!pages.is_empty()).then(|| self.open(&pages, rows, batch_rows, Ok));
        let mut from_file = from_file.transpose().inspect_err(|error| self.discard(error))?;

        let in_file = Vec::from_iter(pages.into_keys());
        let mut next = move || -> Result<Option<RecordBatch>> {
            let decoded = from_file.as_mut().map(|batches| batches.next().transpose()).transpose()?;
            let count = match &decoded {
                Some(batch) => batch.as_ref().map(RecordBatch::num_rows),
                None => positions.next_count(batch_rows),
            };
            let Some(count) = count else { return Ok(None) };

            let decoded = decoded.flatten();
            let decoded = decoded.as_ref().map_or(&[][..], RecordBatch::columns);
            let rows = positions.take(count);
            let columns =
                readers.iter().map(|reader| reader.values(&rows, (&in_file, decoded))).collect::<Result<_>>()?;
            let options = RecordBatchOptions::new().with_row_count(Some(count));
            Ok(Some(RecordBatch::try_new_with_options(Arc::clone(&schema), columns, &options)?))
        };
        Ok(Box::new(std::iter::from_fn(move || next().transpose())))
    }

    /// Whether the hot form of this column has one small integer for each row.
    pub(crate) fn has_codes(&self, column: usize) -> bool {
        let summary = &self.summary().columns[column];
        let is_integer =
            |data_type: &DataType| data_type.is_temporal() || data_type.is_integer() || data_type.is_decimal();
        match &summary.range {
            Some((Key::Number(_), _)) => {
                self.layout().is_ok_and(|own| is_integer(own.stored.field(column).data_type()))
            }
            Some((Key::Bytes(_), _)) => summary.distinct <= DICTIONARY_VALUES_MAX.min(self.rows().div_ceil(2)),
            _ => false,
        }
    }

    /// The hot column with `value`, for a query that reads `rows`. It is loaded if queries have read enough of it. Its
    /// texts are never in the form of views.
    pub(crate) fn hot(&self, value: &ScanValue, rows: &RowMask) -> Result<Option<Arc<HotColumn>>, CacheError> {
        let Some(key) = self.hot_key(value).filter(|_| self.rows() > 0) else { return Ok(None) };
        let bytes = match key.variant == Variant::PLAIN {
            true if self.has_codes(value.column) => self.rows() * CODE_BYTES,
            true => self.summary().columns[value.column].decoded_bytes,
            false if key.variant.form == Some(Form::Point) => self.summary().columns[value.column].decoded_bytes / 3,
            false => self.rows() * VARIANT_BYTES,
        };
        self.hot_or_loaded(&key, bytes, rows.block_share(self.summary().block_rows), || self.load(value.column, &key))
    }

    /// See [`ColumnUse`] for `bytes` and `read_share`.
    pub(crate) fn hot_or_loaded(
        &self,
        key: &HotKey,
        bytes: usize,
        read_share: f32,
        load: impl FnOnce() -> Result<HotColumn, CacheError>,
    ) -> Result<Option<Arc<HotColumn>>, CacheError> {
        let hot = &self.0.files.hot;
        match hot.find(self.id(), key, ColumnUse { read_share, bytes }, Instant::now()) {
            Lookup::Hot(column) => Ok(Some(column)),
            Lookup::Cold => Ok(None),
            Lookup::Wanted => {
                let column = daybook_account::for_process(|| load().map(Arc::new))?;
                hot.keep(self.id(), key, &column, Instant::now());
                Ok(Some(column))
            }
        }
    }

    fn hot_already(&self, value: &ScanValue) -> Option<Arc<HotColumn>> {
        self.0.files.hot.get(self.id(), &self.hot_key(value)?)
    }

    fn hot_key(&self, ScanValue { column, variant }: &ScanValue) -> Option<HotKey> {
        let in_file = self.position_in_file(*column)?;
        let form = variant.form.filter(|form| *form != Form::View);
        Some(HotKey { in_file, variant: Variant { form, ..variant.clone() } })
    }

    /// A plain column keeps the type that it has in the file, because a migration can widen that of its relation.
    fn load(&self, column: usize, key: &HotKey) -> Result<HotColumn, CacheError> {
        let summary = &self.summary().columns[column];
        let is_plain = key.variant == Variant::PLAIN;
        let has_few_values = self.has_codes(column);
        let is_in_dictionary = summary.distinct * DICTIONARY_REPEATS_MIN <= self.rows() - summary.nulls;
        if is_plain
            && has_few_values
            && is_in_dictionary
            && let Some(mut batches) = self.read_as_dictionary(column, None, self.rows())?
            && let Some(all) = batches.next().transpose()?.filter(|all| all.num_rows() == self.rows())
            && let encoded = all.column(0).as_dictionary::<Int32Type>()
            && encoded.values().len() <= DICTIONARY_VALUES_MAX
        {
            return Ok(HotColumn::of_dictionary(encoded)?);
        }

        let pages = BTreeMap::from([(key.in_file, summary.pages)]);
        let batches = self.open(&pages, None, BATCH_ROWS, Ok).inspect_err(|error| self.discard(error))?;
        let plain_type = key.variant.plain_type();
        let variant = |values: &ArrayRef| match &plain_type {
            Some(data_type) => key.variant.of(&as_type(values, data_type)?),
            None => Ok(Arc::clone(values)),
        };
        let batches = batches.map(|batch| variant(batch?.column(0))).collect::<Result<_>>();
        Ok(HotColumn::of(batches.map_err(CacheError::of_source)?, has_few_values || key.variant.path.is_some())?)
    }

    /// `data_type` is that of the result.
    fn reader_of(
        &self,
        value: &ScanValue,
        data_type: &DataType,
        hot: Option<Arc<HotColumn>>,
    ) -> Result<ValueReader, CacheError> {
        let variant = &value.variant;
        let Some(hot) = hot else {
            let origin = match self.source_of(value.column) {
                ColumnSource::Stored(in_file) => Origin::File(in_file),
                ColumnSource::Constant(value) => Origin::Constant(value),
            };
            let data_type = variant.plain_type().unwrap_or_else(|| data_type.clone());
            return Ok(ValueReader { origin, data_type, rest: variant.clone() });
        };

        let ready = |dictionary| ValueReader {
            origin: Origin::Hot(Arc::clone(&hot), dictionary),
            data_type: data_type.clone(),
            rest: Variant::PLAIN,
        };
        Ok(match &*hot {
            _ if variant.form != Some(Form::View) => ready(None),
            HotColumn::Dictionary { values, .. } => ready(Some(cast(&as_type(values, &DataType::Utf8)?, data_type)?)),
            _ => ValueReader { data_type: DataType::Utf8, rest: Variant::in_form(variant.form), ..ready(None) },
        })
    }
}

impl ValueReader {
    /// `decoded` has the same rows of the columns that are read from the file, which have the positions `in_file`.
    fn values(&self, rows: &BatchRows<'_>, (in_file, decoded): (&[usize], &[ArrayRef])) -> Result<ArrayRef> {
        let values = match &self.origin {
            Origin::File(at) => Arc::clone(&decoded[in_file.partition_point(|other| other < at)]),
            Origin::Constant(value) => take(value, &UInt32Array::from_value(0, rows.len()), None)?,
            Origin::Hot(column, dictionary) => column.values(rows, dictionary.as_ref())?,
        };
        self.rest.of(&as_type(&values, &self.data_type)?)
    }
}

/// Converts values from the type that they have in a file.
fn as_type(values: &ArrayRef, data_type: &DataType) -> Result<ArrayRef, ArrowError> {
    let has_type = values.data_type() == data_type || is_stored_as(data_type, values.data_type());
    if has_type { with_type(values, data_type) } else { cast(values, data_type) }
}
