//! Rows of a result as bytes: equal bytes are equal rows.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::row::{RowConverter, Rows, SortField};
use daybook_dataflow::{ZBatch, with_one_zero};
use xxhash_rust::xxh3::xxh3_128;

/// A longer storage key is truncated and gets a hash of the full value.
pub(crate) const STORAGE_KEY_BYTES_MAX: usize = 1024;
/// Rows per batch.
pub(crate) const BATCH_ROWS: usize = 8192;
/// A batch ends with the row that reaches this size.
pub(crate) const BATCH_BYTES: usize = 1024 * 1024;

/// Encodes rows of one schema and computes their storage keys: the encoded key if the result has one,
/// otherwise the encoded row.
pub(crate) struct RowCodec {
    schema: SchemaRef,
    /// `None` if there are no columns; each row is then empty.
    rows: Option<RowConverter>,
    key: Option<Key>,
    /// Gives equal values of a key column equal bytes.
    comparable: fn(&ArrayRef) -> ArrayRef,
}

struct Key {
    columns: Vec<usize>,
    /// None: the key has no columns; there is one row at most.
    converter: Option<RowConverter>,
}

/// Encoded rows and their storage keys.
#[derive(Debug)]
pub(crate) struct EncodedRows {
    rows: Option<Rows>,
    keys: Option<Option<Rows>>,
    /// If rows were merged after encoding, the indexes of those that remain.
    remaining: Option<Vec<u32>>,
}

/// Changes to a result. They are encoded once, for the result and the checkpoint.
pub(crate) struct EncodedChanges {
    pub batch: ZBatch,
    pub rows: Arc<EncodedRows>,
}

impl RowCodec {
    pub fn new(schema: SchemaRef, key: Option<Vec<usize>>) -> Result<Self, ArrowError> {
        let field = |column: &usize| SortField::new(schema.field(*column).data_type().clone());
        let all: Vec<usize> = (0..schema.fields().len()).collect();
        let rows = converter(all.iter().map(field).collect())?;
        let key = match key {
            Some(columns) => Some(Key { converter: converter(columns.iter().map(field).collect())?, columns }),
            None => None,
        };
        Ok(Self { schema, rows, key, comparable: with_one_zero })
    }

    /// Gives 1.0 and 1.00 the same storage key, as the primary key of a table needs.
    pub fn ignoring_scales(self) -> Self {
        Self { comparable: daybook_table::comparable, ..self }
    }

    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    pub fn encode(&self, batch: &RecordBatch) -> Result<EncodedRows, ArrowError> {
        let all = batch.columns();
        let rows = self.rows.as_ref().map(|rows| rows.convert_columns(all)).transpose()?;
        let keys = match &self.key {
            Some(key) => {
                let columns: Vec<ArrayRef> =
                    key.columns.iter().map(|column| (self.comparable)(&all[*column])).collect();
                Some(key.converter.as_ref().map(|keys| keys.convert_columns(&columns)).transpose()?)
            }
            None => None,
        };
        Ok(EncodedRows { rows, keys, remaining: None })
    }

    /// Combines consolidated changes into one, which has this codec's schema.
    pub fn combine(&self, parts: Vec<ZBatch>) -> Result<EncodedChanges, ArrowError> {
        let has_several = parts.len() > 1;
        let mut batch = ZBatch::concat(&self.schema, parts)?;
        let mut rows = self.encode(&batch.rows)?;
        if has_several {
            (batch, rows.remaining) = batch.merge_equal(|index| rows.row(index))?;
        }
        Ok(EncodedChanges { batch, rows: Arc::new(rows) })
    }

    /// The storage keys for these values, with one array for each key column. `None` if the result has no key.
    pub fn storage_keys_of(&self, values: &[ArrayRef]) -> Option<Result<Vec<Vec<u8>>, ArrowError>> {
        let key = self.key.as_ref()?;
        let Some(converter) = &key.converter else { return Some(Ok(vec![Vec::new()])) };

        let values: Vec<ArrayRef> = values.iter().map(self.comparable).collect();
        let storage_keys = |rows: Rows| rows.iter().map(|row| storage_key_of(row.data()).into_owned()).collect();
        Some(converter.convert_columns(&values).map(storage_keys))
    }

    pub fn key_columns(&self) -> Option<&[usize]> {
        self.key.as_ref().map(|key| &key.columns[..])
    }

    /// The batch of rows that this codec encoded.
    pub fn decode<'a>(&self, rows: impl IntoIterator<Item = &'a [u8]>) -> Result<RecordBatch, ArrowError> {
        let Some(converter) = &self.rows else {
            let options = RecordBatchOptions::new().with_row_count(Some(rows.into_iter().count()));
            return RecordBatch::try_new_with_options(Arc::clone(&self.schema), Vec::new(), &options);
        };
        let parser = converter.parser();
        let columns = converter.convert_rows(rows.into_iter().map(|row| parser.parse(row)))?;
        RecordBatch::try_new(Arc::clone(&self.schema), columns)
    }
}

impl EncodedRows {
    pub fn row(&self, index: usize) -> &[u8] {
        self.rows.as_ref().map_or(&[], |rows| rows.row(self.encoded_at(index)).data())
    }

    /// The row's storage key. Rows with different storage keys are different.
    pub fn storage_key(&self, index: usize) -> Cow<'_, [u8]> {
        match &self.keys {
            Some(Some(keys)) => storage_key_of(keys.row(self.encoded_at(index)).data()),
            Some(None) => Cow::default(),
            None => storage_key_of(self.row(index)),
        }
    }

    /// The size in memory.
    pub fn bytes(&self) -> usize {
        self.rows.iter().chain(self.keys.iter().flatten()).map(Rows::size).sum()
    }

    fn encoded_at(&self, index: usize) -> usize {
        self.remaining.as_ref().map_or(index, |remaining| remaining[index] as usize)
    }
}

/// Shortens `identity` to fit in a table key.
pub(crate) fn storage_key_of(identity: &[u8]) -> Cow<'_, [u8]> {
    if identity.len() <= STORAGE_KEY_BYTES_MAX {
        return identity.into();
    }
    let mut storage_key = identity[..STORAGE_KEY_BYTES_MAX].to_vec();
    storage_key.extend_from_slice(&xxh3_128(identity).to_be_bytes());
    storage_key.into()
}

fn converter(fields: Vec<SortField>) -> Result<Option<RowConverter>, ArrowError> {
    if fields.is_empty() { Ok(None) } else { RowConverter::new(fields).map(Some) }
}
