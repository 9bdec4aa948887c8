//! Lets a sink send a table without a key to a target that needs one.
//!
//! Such a table is a *multiset*: it can have the same row several times. All copies of a row become one row with two
//! more columns: a hash of its values, which is the key, and the number of copies. Writing that number can be repeated
//! without harm after a failure.
//!
//! Targets store the hashes, so their computation must not change (docs/reference/sinks/several-tables.md).
//!
//! A `Target` (`sink.rs`) is the connection to one table in another system, and `Contents` reads its rows back for
//! comparison. [`Multiset`] wraps both. It adds the two columns to each batch, and passes every other call on
//! unchanged.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Int64Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use daybook_value::{Cells, EncodeError, Zone, write_binary, write_text};
use sha2::{Digest, Sha256};

use crate::sink::{
    ColumnDescription, ColumnIds, Contents, Delivery, Epoch, RefusedRow, SinkBatch, SinkPosition, StoredRow, Target,
    TargetError, TargetSpec, WriteVersion,
};

const HASH_COLUMN: &str = "_daybook_row";
const COUNT_COLUMN: &str = "_daybook_count";

/// Writes a multiset to a target that was connected after [`add_key`].
pub(super) struct Multiset {
    target: Box<dyn Target>,
    rows_expire: bool,
}

/// Changes the spec of a multiset to that of the table which stores it.
pub(super) fn add_key(spec: &mut TargetSpec) -> Result<(), TargetError> {
    if let Some(name) = [HASH_COLUMN, COUNT_COLUMN].into_iter().find(|name| spec.schema.index_of(name).is_ok()) {
        return Err(TargetError::Invalid(format!(
            "the sink adds the column {name} to rows without a key, but the input already has it; rename that column"
        )));
    }

    spec.is_multiset = false;
    spec.key = vec![spec.schema.fields().len()];
    spec.schema = keyed_schema(&spec.schema);
    if !spec.table.columns.is_empty() {
        spec.table.columns.resize(spec.schema.fields().len(), ColumnDescription::default());
    }
    Ok(())
}

impl Multiset {
    pub fn new(mut target: Box<dyn Target>) -> Self {
        let rows_expire = target.contents().is_some_and(|contents| contents.rows_expire());
        Self { target, rows_expire }
    }

    fn keyed_contents(&mut self) -> Result<&mut dyn Contents, TargetError> {
        self.target.contents().ok_or_else(|| TargetError::invalid("the rows of this target cannot be read back"))
    }
}

#[async_trait]
impl Target for Multiset {
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        self.target.claim(epoch).await
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        assert_eq!(batch.counts.len(), batch.rows.num_rows(), "each written row of a multiset has a count");
        self.target.write(&keyed(batch)?).await
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        self.target.commit(position).await
    }

    async fn begin_load(&mut self, version: WriteVersion) -> Result<(), TargetError> {
        self.target.begin_load(version).await
    }

    fn load_commit_interval(&self) -> Option<Duration> {
        self.target.load_commit_interval()
    }

    async fn end_load(&mut self, version: WriteVersion, parked: &SinkBatch) -> Result<(), TargetError> {
        self.target.end_load(version, &keyed(parked)?).await
    }

    async fn check_idle(&mut self) -> Result<(), TargetError> {
        self.target.check_idle().await
    }

    async fn missing_rows(&mut self, batch: &SinkBatch) -> Result<Option<Vec<usize>>, TargetError> {
        self.target.missing_rows(&keyed(batch)?).await
    }

    fn take_loss(&mut self) -> Option<String> {
        self.target.take_loss()
    }

    fn contents(&mut self) -> Option<&mut dyn Contents> {
        if self.target.contents().is_some() { Some(self) } else { None }
    }

    fn column_ids(&self) -> Option<ColumnIds> {
        self.target.column_ids()
    }

    fn delivery(&self) -> Delivery {
        self.target.delivery()
    }

    fn commit_interval(&self) -> Duration {
        self.target.commit_interval()
    }

    fn is_full(&self) -> bool {
        self.target.is_full()
    }
}

#[async_trait]
impl Contents for Multiset {
    async fn scan(&mut self, restart: bool) -> Result<Option<Vec<StoredRow>>, TargetError> {
        self.keyed_contents()?.scan(restart).await
    }

    async fn expected(&mut self, batch: &SinkBatch) -> Result<Vec<Option<StoredRow>>, TargetError> {
        self.keyed_contents()?.expected(&keyed(batch)?).await
    }

    async fn ids(&mut self, batch: &SinkBatch) -> Result<Vec<Option<Bytes>>, TargetError> {
        self.keyed_contents()?.ids(&keyed(batch)?).await
    }

    async fn remove(&mut self, ids: &[Bytes], version: WriteVersion) -> Result<(), TargetError> {
        self.keyed_contents()?.remove(ids, version).await
    }

    fn rows_expire(&self) -> bool {
        self.rows_expire
    }
}

fn keyed_schema(schema: &Schema) -> SchemaRef {
    let mut fields = schema.fields().to_vec();
    fields.push(Arc::new(Field::new(HASH_COLUMN, DataType::Utf8, true)));
    fields.push(Arc::new(Field::new(COUNT_COLUMN, DataType::Int64, true)));
    Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()))
}

/// Adds the two columns. A batch that only lists keys has no counts.
fn keyed(batch: &SinkBatch) -> Result<SinkBatch, TargetError> {
    let row_count = batch.rows.num_rows();
    let hashes = hashes_of(&batch.cells()?, row_count).map_err(TargetError::invalid)?;
    let counts = (0..row_count).map(|row| batch.counts.get(row).map(|count| *count as i64));

    let mut columns = batch.rows.columns().to_vec();
    columns.push(Arc::new(StringArray::from(hashes)));
    columns.push(Arc::new(Int64Array::from_iter(counts)));
    let rows = RecordBatch::try_new(keyed_schema(batch.rows.schema_ref()), columns).map_err(TargetError::invalid)?;
    Ok(SinkBatch { rows, counts: Vec::new(), ..batch.clone() })
}

/// For each row, the first half of a SHA-256 over the number, length and text of each value that is not NULL. So a row
/// keeps its key when a column is renamed, an integer is widened, or an empty column is added.
fn hashes_of(columns: &[Cells], row_count: usize) -> Result<Vec<String>, EncodeError> {
    let zone = Zone::named("UTC");
    let mut value = BytesMut::new();
    let mut hashes = Vec::with_capacity(row_count);

    for row in 0..row_count {
        let mut hasher = Sha256::new();
        for (number, cells) in columns.iter().enumerate().filter(|(_, cells)| !cells.is_null(row)) {
            value.clear();
            // The sink counts NaNs with different bits separately, but they have the same text.
            if has_floats(cells) || write_text(&mut value, cells, row, zone).is_err() {
                write_binary(&mut value, cells, row, zone)?;
            }
            hasher.update((number as u32).to_be_bytes());
            hasher.update((value.len() as u32).to_be_bytes());
            hasher.update(&value[..]);
        }

        let digest = hasher.finalize();
        let first_half = u128::from_be_bytes(std::array::from_fn(|at| digest[at]));
        hashes.push(format!("{first_half:032x}"));
    }
    Ok(hashes)
}

fn has_floats(cells: &Cells) -> bool {
    match cells {
        Cells::Array(_, items, _) => has_floats(items),
        _ => matches!(cells, Cells::Float4(_) | Cells::Float8(_)),
    }
}
