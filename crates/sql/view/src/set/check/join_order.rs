//! Collects the statistics from which a new materialized view gets its order of joins.
//!
//! A join stores all rows of both inputs, so a poor order costs disk space permanently. This file samples the inputs on
//! this member, and the dataflow crate chooses the order. Statistics differ between members and over time, but the
//! stored state depends on the order. So only the member that runs the statement chooses, and the order is stored with
//! the definition of the view.

use datafusion::logical_expr::TableScan;
use daybook_dataflow::{InputSample, choose_join_order};
use daybook_query::{SqlError, to_sql_error};
use daybook_sql_catalog::SqlCatalog;
use daybook_table::Relation;
use daybook_types::Lsn;

use crate::plan::compiled::Compiled;
use crate::plan::names::Input;
use crate::read::snapshot::Snapshot;
use crate::set::check::Checker;

impl Checker<'_> {
    /// Gives a query that was just planned over the catalog `definitions` its order of joins.
    pub(crate) fn with_ordered_joins(
        &self,
        mut compiled: Compiled,
        definitions: &SqlCatalog,
    ) -> Result<Compiled, SqlError> {
        let sample = |scan: &TableScan| {
            let sample = match compiled.views.iter().find(|input| input.is_read_by(scan)) {
                Some(input) => self.sample_of_stored(&input.name, definitions),
                None => Input::of(scan).and_then(|relation| self.sample_of_records(&relation)),
            };
            sample.unwrap_or_default()
        };
        let order = choose_join_order(&compiled.plan, &|scan| compiled.source(scan), &sample).map_err(to_sql_error)?;
        compiled.join_order = order;

        // The written order decides whether a query is accepted, and its error shows the joins that the user knows.
        if !compiled.join_order.is_empty() && compiled.shape().is_err() {
            compiled.join_order.clear();
        }
        Ok(compiled)
    }

    /// The first batch of a table or a view. It does not wait for a relation that is behind or is being built.
    fn sample_of_stored(&self, name: &str, definitions: &SqlCatalog) -> Option<InputSample> {
        let definition = definitions.get(name)?;
        let stored = if definition.is_stored_table() {
            self.views.table_rows(definition)
        } else {
            self.views.view_of(definition)
        }?;

        let rows = Snapshot::latest(&stored.shared, Lsn(0))
            .and_then(|latest| latest.rows())
            .ok()
            .and_then(|mut batches| batches.next()?.ok());
        Some(InputSample { count: usize::try_from(stored.row_count()).ok()?, rows })
    }

    /// Only counts the records that the topics of a relation have received.
    fn sample_of_records(&self, relation: &Relation) -> Option<InputSample> {
        let shard = self.views.shard();
        let cut = shard.cut_of(&relation.topics(&shard.catalog()).ok()?);
        let used = cut.partitions().map(|(id, cut)| shard.offset_gaps(id).count(daybook_types::Offset(0)..cut.end));
        let records = used.fold(0, i64::saturating_add);
        Some(InputSample { count: usize::try_from(records).ok()?, rows: None })
    }
}
