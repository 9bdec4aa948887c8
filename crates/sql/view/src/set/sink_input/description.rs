//! Describes the table or view that a sink reads, beyond the types of its rows.
//!
//! A target that creates or alters its own table needs to know the id of each column (to recognize a rename), whether
//! it is required, its type in the database from which a source copies (*captures*) it, and the value that older rows
//! have in a new column. This file takes these facts from the definitions. It also counts the rows that a sink cannot
//! get, because their key is unreadable.
//!
//! A `CatalogItem` is one parsed definition. `item.captured()` is set if a source copies the table. After a migration
//! adds a column, that source must first copy its values, and `values_from` is the LSN at which it has finished.
//! `ViewHandle` (`handle.rs`) is a reader's handle to a table or view.

use std::sync::Arc;

use bytes::BytesMut;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use daybook_connector_statements::sink::{ColumnDescription, SinkDefinition, TableDescription};
use daybook_sql_catalog::CatalogItem;
use daybook_table::{Column, TableDefinition};
use daybook_types::Lsn;
use daybook_value::{Cells, Zone, write_text};

use crate::read::handle::ViewHandle;
use crate::relation::StoredRelation;

/// Describes the table or view `item`, whose columns the sink reads as `schema`.
pub(super) fn described(sink: &SinkDefinition, item: &CatalogItem, schema: &Schema) -> TableDescription {
    TableDescription {
        name: None,
        id: item.id_in_sinks(),
        columns: schema.fields().iter().map(|field| describe(item, field.name())).collect(),
        partition_columns: item.present_names(&sink.bound.partition_by),
    }
}

/// The columns that a sink reads from its own view, with the names that they have in the table `input` now. A view that
/// selects all columns of a table keeps their names from its creation, but the sink follows renames. A column that the
/// view reads cannot be dropped, so each still has its position.
pub(super) fn with_present_names(schema: &SchemaRef, input: Option<&Arc<CatalogItem>>) -> SchemaRef {
    let table = input.and_then(|input| input.table().ok());
    let Some(table) = table.filter(|table| table.columns.len() >= schema.fields().len()) else {
        return Arc::clone(schema);
    };
    let columns = schema.fields().iter().zip(&table.columns);
    Arc::new(Schema::new(Vec::from_iter(columns.map(|(field, column)| field.as_ref().clone().with_name(&column.name)))))
}

/// The first LSN at which the chosen columns of a captured table have their values. `None` while any are awaited.
pub(super) fn values_from(item: &CatalogItem, is_chosen: impl Fn(&Column) -> bool) -> Option<Lsn> {
    let Some((captured, table)) = item.captured().zip(item.table().ok()) else { return Some(Lsn(0)) };
    let mut chosen = table.columns.iter().filter(|column| is_chosen(column));
    chosen.try_fold(Lsn(0), |lsn, column| Some(lsn.max(captured.values_from(column.id)?)))
}

fn describe(item: &CatalogItem, name: &str) -> ColumnDescription {
    let declared = item.table().ok().and_then(|table| table.column(name));
    let id = declared.map(|column| column.id);
    let is_required = declared.is_some_and(|column| !column.nullable);
    let older_value = item.table().ok().and_then(|table| older_value(table, name));
    let Some(captured) = item.captured().and_then(|table| table.column(name)) else {
        return ColumnDescription { id, is_required, upstream_type: None, older_value };
    };

    ColumnDescription {
        id,
        is_required: captured.is_required(),
        upstream_type: captured.upstream_type().map(str::to_owned),
        older_value,
    }
}

fn older_value(table: &TableDefinition, name: &str) -> Option<String> {
    let at = table.columns.iter().position(|column| column.name == name && column.missing_value.is_some())?;
    let value = table.value_of_older_rows(at).filter(|value| value.is_valid(0))?;

    let mut text = BytesMut::new();
    write_text(&mut text, &Cells::of(&table.columns[at].field(), &value).ok()?, 0, Zone::UTC).ok()?;
    String::from_utf8(text.to_vec()).ok()
}

impl ViewHandle {
    /// The number of rows that are omitted because their primary key cannot be read, in this table or in the tables that
    /// this view reads.
    pub fn omitted_row_count(&self) -> u64 {
        let count = |relation: &StoredRelation| Some(relation.states.read().as_deref()?.table.as_ref()?.omitted_rows);
        self.shared.with_all_upstreams().iter().filter_map(|relation| count(relation)).sum()
    }
}
