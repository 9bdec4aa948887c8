//! Converts the definition of a table in PostgreSQL's catalog to the [`TableEncoding`] with which its rows are written
//! as records.
//!
//! That includes the *treatment* of each column: whether it is published, masked or omitted. This file also measures
//! the *extent* of array values, which is their number of dimensions, because the column of the SQL table needs it.

use std::collections::BTreeMap;

use daybook_connector_statements::source::{DatabaseSource, Treatment};
use daybook_database::{Column, ColumnOf, Shape, TableEncoding, Value};

use crate::source::catalog::CatalogTable;
use crate::source::dialect::DIALECT;
use crate::source::numeric_and_array_types::Extent;
use crate::source::progress::PostgresProgress;
use crate::source::value_to_json::Types;

/// Builds the table from its catalog definition. `known` is the definition that the source has stored at its last
/// check, which also has the field names of the key and the values of added columns in older rows.
pub(crate) fn of_catalog(
    source: &DatabaseSource,
    types: &Types,
    progress: &PostgresProgress,
    table: &CatalogTable,
) -> TableEncoding {
    let known = progress.known(table.oid);
    let key: Vec<&str> = table.key().iter().map(|column| column.name.as_str()).collect();
    let column = |column: &crate::source::catalog::CatalogColumn| ColumnOf {
        is_key: key.contains(&column.name.as_str()),
        name: column.name.clone(),
        type_oid: column.type_oid,
        shape: types.shape(column.type_oid),
        number: column.number,
        key_field: known.and_then(|known| known.key.get(&column.number)).cloned(),
        missing_value: known
            .and_then(|known| known.column(column.number)?.missing_value.clone())
            .map(String::into_bytes),
    };
    // A column also gets the treatment that the *lineage* has for its number. The lineage follows masks through
    // renames, and can have newer names than `table`.
    let by_number = table.columns.iter().map(|column| source.lineage.treatment_by_number(table.oid, column.number));
    let columns = table.columns.iter().map(column).collect();
    TableEncoding::treated(source, &DIALECT, table.oid, table.name.clone(), columns, &Vec::from_iter(by_number))
        .with_numbering(progress.numbering(table.oid))
}

/// What [`of_catalog`] does with each column, by its number.
pub(crate) fn treatments(source: &DatabaseSource, table: &CatalogTable) -> BTreeMap<u32, Treatment> {
    let key = table.key_numbers();
    let outline =
        Vec::from_iter(table.columns.iter().map(|column| (column.name.as_str(), key.contains(&column.number))));
    let by_name =
        table.columns.iter().map(|column| column.number).zip(source.treatments(table.oid, &table.name, &outline));
    by_name.map(|(number, how)| (number, how.max(source.lineage.treatment_by_number(table.oid, number)))).collect()
}

/// The description from which a column of records was made.
pub(crate) fn definition_of(column: &Column) -> ColumnOf {
    ColumnOf {
        name: column.name.clone(),
        type_oid: column.type_oid,
        shape: column.shape.clone(),
        is_key: column.is_key,
        number: column.number,
        key_field: column.key_field.clone(),
        missing_value: column.missing_value.clone(),
    }
}

pub(crate) fn treatment_of(column: &Column) -> Treatment {
    match (column.is_taken, column.is_masked) {
        (false, _) => Treatment::Omit,
        (true, true) => Treatment::Mask,
        (true, false) => Treatment::Publish,
    }
}

/// The extents of the columns with the values of a row added. `None` if that changes none.
pub(crate) fn measure(
    table: &TableEncoding,
    row: &[Value<'_>],
    extents: &BTreeMap<u32, Extent>,
) -> Option<BTreeMap<u32, Extent>> {
    let mut changed = None;
    for (column, value) in table.columns.iter().zip(row).filter(|(column, _)| column.is_taken && !column.is_masked) {
        let is_array = matches!(column.shape, Shape::Array { .. });
        let (Value::Text(text), true) = (value, is_array) else { continue };
        let before = extents.get(&column.number).copied().unwrap_or_default();
        let mut extent = before;
        extent.add_array(text);
        if extent != before {
            changed.get_or_insert_with(|| extents.clone()).insert(column.number, extent);
        }
    }
    changed
}
