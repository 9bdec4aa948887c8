//! [`SystemTable`]: gives DataFusion a list of rows as a table. The system relations, such as `daybook.views` and
//! `pg_class`, are not stored, but build their rows in memory for each query. This file also has the short functions
//! with which they declare columns and values.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, new_null_array};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result};
use datafusion::datasource::TableType;
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use daybook_query::SqlError;

use crate::scan::described_rows::DescribedRows;

pub(crate) type Row = Vec<ScalarValue>;
type Rows = Arc<dyn Fn() -> Result<Vec<Row>, SqlError> + Send + Sync>;
/// Fills in columns of the rows. Its second argument returns whether the query was cancelled.
type Fill = Arc<dyn Fn(&mut [Row], &dyn Fn() -> bool) -> Result<(), SqlError> + Send + Sync>;

pub(crate) struct SystemTable {
    schema: SchemaRef,
    rows: Rows,
    /// The columns that are slow to compute, and how to compute them.
    slow: Option<(Range<usize>, Fill)>,
}

impl SystemTable {
    pub fn new(fields: Vec<Field>, rows: impl Fn() -> Result<Vec<Row>, SqlError> + Send + Sync + 'static) -> Self {
        Self { schema: Arc::new(Schema::new(fields)), rows: Arc::new(rows), slow: None }
    }

    /// Computes `columns` only for queries that use them, on a thread that may block.
    pub fn with_slow_columns(
        self,
        columns: Range<usize>,
        fill: impl Fn(&mut [Row], &dyn Fn() -> bool) -> Result<(), SqlError> + Send + Sync + 'static,
    ) -> Self {
        Self { slow: Some((columns, Arc::new(fill))), ..self }
    }

    /// For a table whose rows depend only on the definitions and on the rights of the session.
    pub fn into_described(self) -> DescribedRows {
        assert!(self.slow.is_none(), "a slow column shows a state, which must not be cached");
        let schema = Arc::clone(&self.schema);
        let rows = move || (self.rows)().map_err(|error| DataFusionError::External(Box::new(error)));
        DescribedRows::new(Arc::clone(&schema), move || batch(&schema, rows()?))
    }

    /// An empty relation that exists for client compatibility.
    pub fn empty(fields: Vec<Field>) -> Self {
        Self::new(fields, || Ok(vec![]))
    }
}

impl fmt::Debug for SystemTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SystemTable").field("schema", &self.schema).finish_non_exhaustive()
    }
}

#[async_trait]
impl TableProvider for SystemTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    async fn scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let external = |error| DataFusionError::External(Box::new(error));
        let mut rows = (self.rows)().map_err(external)?;
        if let Some((slow, fill)) = self.slow.clone()
            && projection.is_none_or(|columns| columns.iter().any(|column| slow.contains(column)))
        {
            let (sender, filled) = tokio::sync::oneshot::channel();
            tokio::task::spawn_blocking(daybook_account::inherit(move || {
                let result = fill(&mut rows, &|| sender.is_closed());
                let _ = sender.send(result.map(|()| rows));
            }));
            rows = filled.await.unwrap_or_else(|error| Err(SqlError::internal(error.to_string()))).map_err(external)?;
        }
        let batch = batch(&self.schema, rows)?;
        Ok(MemorySourceConfig::try_new_exec(
            &[vec![batch]],
            Arc::clone(&self.schema),
            projection.map(<[usize]>::to_vec),
        )?)
    }
}

pub(crate) fn batch(schema: &SchemaRef, rows: Vec<Row>) -> Result<RecordBatch> {
    let count = rows.len();
    let mut columns: Vec<Vec<ScalarValue>> = schema.fields().iter().map(|_| Vec::with_capacity(count)).collect();
    for row in rows {
        columns.iter_mut().zip(row).for_each(|(column, value)| column.push(value));
    }
    let arrays = columns.into_iter().zip(schema.fields()).map(|(column, field)| {
        if column.iter().all(ScalarValue::is_null) {
            Ok(new_null_array(field.data_type(), column.len()))
        } else {
            ScalarValue::iter_to_array(column)
        }
    });
    let arrays: Vec<ArrayRef> = arrays.collect::<Result<_>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(count));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), arrays, &options)?)
}

pub(crate) fn text(name: &str) -> Field {
    Field::new(name, DataType::Utf8, true)
}

/// An array of texts.
pub(crate) fn list(name: &str) -> Field {
    Field::new_list(name, Field::new_list_field(DataType::Utf8, true), true)
}

pub(crate) fn bigint(name: &str) -> Field {
    Field::new(name, DataType::Int64, true)
}

pub(crate) fn integer(name: &str) -> Field {
    Field::new(name, DataType::Int32, true)
}

pub(crate) fn boolean(name: &str) -> Field {
    Field::new(name, DataType::Boolean, true)
}

pub(crate) fn float(name: &str) -> Field {
    Field::new(name, DataType::Float64, true)
}

pub(crate) fn time(name: &str) -> Field {
    Field::new(name, DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())), true)
}

pub(crate) fn texts(value: impl Into<String>) -> ScalarValue {
    ScalarValue::Utf8(Some(value.into()))
}

pub(crate) fn number(value: impl TryInto<i64>) -> ScalarValue {
    ScalarValue::Int64(value.try_into().ok())
}

pub(crate) fn moment(ms: i64) -> ScalarValue {
    let micros = (ms >= 0).then(|| ms.saturating_mul(1000));
    ScalarValue::TimestampMicrosecond(micros, Some("UTC".into()))
}
