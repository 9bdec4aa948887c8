//! Computes the expected result for the tests of views. It runs the query of a view as an ordinary query, over the log
//! as of one LSN. The view must have the same rows at that LSN.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::catalog::TableProvider;
use datafusion::physical_plan::collect;
use daybook_handle::{Cut, DefinitionKind, ShardClient, ShardHandle};
use daybook_query::{Finality, Named, Names, QueryContext, SqlError, WatermarkKey};
use daybook_sql_catalog::SqlCatalog;
use daybook_table::{Relation, RelationTable, watermark_id};

#[derive(Debug)]
struct AsOf {
    shard: ShardHandle,
    cut: Cut,
}

impl AsOf {
    fn table(&self, relation: Relation) -> Arc<dyn TableProvider> {
        Arc::new(RelationTable::new(Arc::new(relation), self.shard.clone().into(), self.cut.clone()))
    }
}

impl Names for AsOf {
    fn relation(&self, _schema: Option<&str>, name: &str) -> Result<Option<Named>, SqlError> {
        let definitions = SqlCatalog::new(self.shard.definitions());
        Ok(definitions.get(name).map(|definition| match definition.kind {
            DefinitionKind::Table => Named::Table(self.table(Relation::clone(definition.relation().unwrap()))),
            _ => Named::View { select: definition.view().unwrap().select.clone() },
        }))
    }

    fn events(&self, topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        Ok(self.table(Relation::events(topic)))
    }

    fn late_rows(&self, table: &dyn TableProvider) -> Option<Arc<dyn TableProvider>> {
        Some(self.table(table.downcast_ref::<RelationTable>()?.relation().late_rows()?))
    }

    fn finality(&self, table: &dyn TableProvider) -> Option<Finality> {
        Some(table.downcast_ref::<RelationTable>()?.relation().finality())
    }

    fn watermark_us(&self, key: &WatermarkKey) -> Result<Option<i64>, SqlError> {
        let id = watermark_id(key, &self.shard.catalog()).unwrap();
        Ok(ShardClient::from(self.shard.clone()).watermark_at(id, self.cut.lsn).0)
    }

    fn known(&self) -> Vec<String> {
        Vec::new()
    }
}

/// The rows of `select` over the log at `cut`, as sorted texts.
pub async fn batch(shard: &ShardHandle, select: &str, cut: Cut) -> Vec<String> {
    let context = QueryContext::new(Arc::new(AsOf { shard: shard.clone(), cut: cut.clone() })).with_now(cut.time.0);
    let plan = context.with_watermarks(&context.optimized(select).unwrap()).unwrap();
    let plan = context.state().query_planner().create_physical_plan(&plan, context.state()).await.unwrap();
    texts(&collect(plan, context.state().task_ctx()).await.unwrap())
}

/// Rows as texts, sorted.
pub fn texts(batches: &[RecordBatch]) -> Vec<String> {
    let mut rows: Vec<String> = batches.iter().flat_map(texts_of).collect();
    rows.sort();
    rows
}

/// Rows as texts, in their order.
pub fn texts_of(batch: &RecordBatch) -> Vec<String> {
    let options = FormatOptions::default().with_null("NULL");
    let columns: Vec<_> =
        batch.columns().iter().map(|column| ArrayFormatter::try_new(column.as_ref(), &options).unwrap()).collect();
    let row = |row| columns.iter().map(|column| column.value(row).to_string()).collect::<Vec<_>>().join("|");
    (0..batch.num_rows()).map(row).collect()
}
