//! [`DescribedRows`]: a catalog such as `pg_class`, whose rows depend only on the definitions and on the rights of the
//! session. They are computed once, and serve all queries until one of those changes.

use std::fmt;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::Result;
use datafusion::datasource::TableType;
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::ExecutionPlan;

pub(crate) struct DescribedRows {
    schema: SchemaRef,
    compute: Box<dyn Fn() -> Result<RecordBatch> + Send + Sync>,
    rows: OnceLock<RecordBatch>,
}

impl DescribedRows {
    pub fn new(schema: SchemaRef, compute: impl Fn() -> Result<RecordBatch> + Send + Sync + 'static) -> Self {
        Self { schema, compute: Box::new(compute), rows: OnceLock::new() }
    }

    pub fn rows(&self) -> Result<RecordBatch> {
        if let Some(rows) = self.rows.get() {
            return Ok(rows.clone());
        }
        let rows = (self.compute)()?;
        Ok(self.rows.get_or_init(|| rows).clone())
    }
}

impl fmt::Debug for DescribedRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DescribedRows").field("schema", &self.schema).finish_non_exhaustive()
    }
}

#[async_trait]
impl TableProvider for DescribedRows {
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
        Ok(MemorySourceConfig::try_new_exec(&[vec![self.rows()?]], self.schema(), projection.map(<[usize]>::to_vec))?)
    }
}
