//! Describes a table of the catalog for its records, and measures its values.

use std::collections::BTreeMap;

use daybook_connector_statements::source::DatabaseSource;
use daybook_database::{ColumnOf, Shape, Table, Value};

use crate::source::catalog::CatalogTable;
use crate::source::dialect::DIALECT;
use crate::source::numeric_and_array_types::Extent;
use crate::source::value_to_json::Types;

/// Builds the table from its catalog definition.
pub(crate) fn of_catalog(source: &DatabaseSource, types: &Types, table: &CatalogTable) -> Table {
    let key: Vec<&str> = table.key().iter().map(|column| column.name.as_str()).collect();
    let column = |column: &crate::source::catalog::CatalogColumn| ColumnOf {
        is_key: key.contains(&column.name.as_str()),
        name: column.name.clone(),
        type_oid: column.type_oid,
        shape: types.shape(column.type_oid),
        number: column.number,
        key_field: None,
        missing_value: None,
    };
    // The lineage can have newer names than `table`.
    let by_number = table.columns.iter().map(|column| source.lineage.treatment_by_number(table.oid, column.number));
    let columns = table.columns.iter().map(column).collect();
    Table::treated(source, &DIALECT, table.oid, table.name.clone(), columns, &Vec::from_iter(by_number))
}

/// Adds the values of a row to the extents of its columns. Returns whether one has changed.
pub(crate) fn measure(table: &Table, row: &[Value<'_>], extents: &mut BTreeMap<String, Extent>) -> bool {
    let mut has_changed = false;
    for (column, value) in table.columns.iter().zip(row).filter(|(column, _)| column.is_taken && !column.is_masked) {
        let is_array = matches!(column.shape, Shape::Array { .. });
        let (Value::Text(text), true) = (value, is_array) else { continue };
        let before = extents.get(&column.name).copied().unwrap_or_default();
        let mut extent = before;
        extent.add_array(text);
        if extent != before {
            extents.insert(column.name.clone(), extent);
            has_changed = true;
        }
    }
    has_changed
}
