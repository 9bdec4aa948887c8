//! What a sink must know about its input besides the rows: the facts about its columns, and the values that are missing.

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use daybook_connector_statements::sink::ColumnDescription;
use daybook_sql_catalog::CatalogItem;
use daybook_types::Lsn;

use crate::shared::SharedView;
use crate::{SnapshotError, ViewHandle};

const REMEDY: &str = "change the value in the database, or give the column a type that can hold it, such as TEXT";

/// One description for each field of `schema`, which has the columns of the table or view `item`.
pub(super) fn columns_of(item: &CatalogItem, schema: &Schema) -> Vec<ColumnDescription> {
    schema.fields().iter().map(|field| describe(item, field.name())).collect()
}

fn describe(item: &CatalogItem, name: &str) -> ColumnDescription {
    let declared = item.table().ok().and_then(|table| table.column(name));
    let is_required = declared.is_some_and(|column| !column.nullable);
    let Some(captured) = item.captured().and_then(|table| table.column(name)) else {
        return ColumnDescription { is_required, ..ColumnDescription::default() };
    };

    ColumnDescription {
        is_required: captured.is_required(),
        upstream_type: captured.upstream_type().map(str::to_owned),
        former_names: captured.former_names().cloned().collect(),
    }
}

impl ViewHandle {
    /// The indexes of the rows in which a NULL stands for a value that the table does not have, each with the reason and
    /// a remedy. `rows` have all columns, and were read at the recent LSN `at`. Empty for a view. Blocks.
    pub fn incomplete_rows(&self, at: Lsn, rows: &RecordBatch) -> Result<Vec<(usize, String)>, SnapshotError> {
        let shared = &self.shared;
        if !shared.is_table || rows.columns().iter().all(|column| column.null_count() == 0) {
            return Ok(Vec::new());
        }

        let kept = shared.kept.read();
        let table = kept.as_ref().and_then(|kept| kept.table.as_ref()).ok_or_else(|| shared.refusal(at))?;
        if table.unfit_rows == 0 && table.corrected_at <= at {
            return Ok(Vec::new());
        }

        let found = table.records.lock().incomplete_rows(at, rows).map_err(|error| shared.unreadable(error))?;
        let found =
            found.ok_or_else(|| shared.unreadable("many of its invalid values have just changed; try again"))?;
        Ok(found.into_iter().map(|(row, reason)| (row, format!("{reason}; {REMEDY}"))).collect())
    }

    /// The number of current rows that lack a value, or are omitted because of one, in this table or in the tables that
    /// this view reads.
    pub fn unfit_value_count(&self) -> u64 {
        let count = |relation: &SharedView| Some(relation.kept.read().as_ref()?.table.as_ref()?.unfit_rows);
        self.shared.with_all_upstreams().iter().filter_map(|relation| count(relation)).sum()
    }
}
