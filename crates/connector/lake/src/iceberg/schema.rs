//! Converts between the schemas of Iceberg and those of Arrow, in which a sink gets its rows.
//!
//! Iceberg identifies a column by a field id, so older files stay readable when columns are renamed, added or widened.
//! This file makes those changes when the input of the sink has changed. It also gives the rows of the sink, or of an
//! older file, the present columns of the table.

use std::sync::Arc;

use arrow::array::{Array, RecordBatch, RecordBatchOptions, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use daybook_connector_api::sink::{ColumnRename, TargetError};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::Result;
use crate::columns::Refusals;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct TableSchema {
    #[serde(default, rename = "schema-id")]
    pub schema_id: i32,
    pub fields: Vec<Column>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Column {
    pub id: i32,
    pub name: String,
    required: bool,
    #[serde(rename = "type")]
    data_type: Value,
    #[serde(flatten)]
    other: Map<String, Value>,
}

impl TableSchema {
    pub(super) fn empty() -> Self {
        Self { schema_id: 0, fields: Vec::new(), other: Map::from_iter([("type".to_owned(), json!("struct"))]) }
    }

    /// The column keeps its field id, and so its values in all files.
    pub(super) fn rename(&mut self, rename: &ColumnRename) {
        for column in self.fields.iter_mut().filter(|column| column.name == rename.from) {
            column.name.clone_from(&rename.to);
        }
    }

    /// Adds and widens columns until rows of `wanted` fit. Never removes a column.
    pub(super) fn evolved(&self, wanted: &Schema, last_id: &mut i32) -> Result<Self> {
        let mut schema = self.clone();
        for column in &mut schema.fields {
            let stored = column.to_arrow()?;
            let Ok(field) = wanted.field_with_name(&column.name) else {
                column.required = false;
                continue;
            };

            if widens(stored.data_type(), field.data_type()) {
                column.data_type = iceberg_type(field.data_type(), last_id);
            } else if !fits(field.data_type(), stored.data_type()) {
                let name = &column.name;
                let found = &column.data_type;
                let needed = iceberg_type(field.data_type(), &mut 0);
                return Err(TargetError::Invalid(format!(
                    "the column {name} has the type {found} in Iceberg, but the sink writes {needed}; cast it in the view, \
                     or rename the table's column"
                )));
            }
        }

        let missing =
            wanted.fields().iter().filter(|field| self.fields.iter().all(|column| column.name != *field.name()));
        schema.fields.extend(missing.map(|field| Column::new(field, last_id)));
        Ok(schema)
    }

    pub(super) fn to_arrow(&self) -> Result<SchemaRef> {
        Ok(Arc::new(Schema::new(self.fields.iter().map(Column::to_arrow).collect::<Result<Vec<_>>>()?)))
    }
}

impl Column {
    fn new(field: &Field, last_id: &mut i32) -> Self {
        let id = next_id(last_id);
        let name = field.name().clone();
        Self { id, name, required: false, data_type: iceberg_type(field.data_type(), last_id), other: Map::new() }
    }

    pub(super) fn to_arrow(&self) -> Result<Field> {
        let Self { name, data_type, .. } = self;
        let data_type = arrow_type(data_type).ok_or_else(|| {
            TargetError::Invalid(format!(
                "a sink cannot write the type {data_type} of the column {name}; use another table"
            ))
        })?;
        Ok(with_id(Field::new(name, data_type, !self.required), self.id))
    }
}

pub(super) fn with_id(field: Field, id: i32) -> Field {
    field.with_metadata([(PARQUET_FIELD_ID_META_KEY, id.to_string())])
}

pub(super) fn id_of(field: &Field) -> Option<i32> {
    field.metadata().get(PARQUET_FIELD_ID_META_KEY)?.parse().ok()
}

/// Refuses the rows that have NULL in a required column. `refusals` collects the reasons by row, and the sink sets
/// those rows aside. A delete needs only its key, so it is not checked.
pub(super) fn refuse_nulls(rows: &RecordBatch, schema: &Schema, deletes: &[bool], refusals: &mut Refusals) {
    for name in schema.fields().iter().filter(|field| !field.is_nullable()).map(|field| field.name()) {
        let Some(column) = rows.column_by_name(name) else { continue };
        let nulls = (0..rows.num_rows()).filter(|&row| column.is_null(row) && !deletes[row]);
        refusals
            .extend(nulls.map(|row| (row, format!("column {name}: NULL is not allowed; make the column optional"))));
    }
}

/// Gives rows of the sink the columns of `schema`.
pub(super) fn by_name(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    conform(rows, schema, |found, wanted| found.name() == wanted.name())
}

/// Gives rows of a file the columns of `schema`, which may have been renamed since.
pub(super) fn by_id(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    conform(rows, schema, |found, wanted| id_of(found) == id_of(wanted))
}

fn conform(rows: &RecordBatch, schema: &SchemaRef, is_same: fn(&Field, &Field) -> bool) -> Result<RecordBatch> {
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let columns = schema.fields().iter().map(|wanted| {
        match rows.schema_ref().fields().iter().position(|found| is_same(found, wanted)) {
            Some(at) => cast_with_options(rows.column(at), wanted.data_type(), &strict).map_err(TargetError::invalid),
            None => Ok(new_null_array(wanted.data_type(), rows.num_rows())),
        }
    });

    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    RecordBatch::try_new_with_options(Arc::clone(schema), columns.collect::<Result<_>>()?, &options)
        .map_err(TargetError::invalid)
}

/// The promotions of "Schema Evolution" in the specification.
fn widens(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Int32, DataType::Int64) | (DataType::Float32, DataType::Float64) => true,
        (DataType::Decimal128(from, from_scale), DataType::Decimal128(to, to_scale)) => {
            from < to && from_scale == to_scale
        }
        _ => false,
    }
}

fn fits(from: &DataType, to: &DataType) -> bool {
    let field_fits = |from: &Field, to: &Field| {
        from.name() == to.name() && to.is_nullable() && fits(from.data_type(), to.data_type())
    };
    match (from, to) {
        (DataType::List(from), DataType::List(to)) => field_fits(from, to),
        (DataType::Struct(from), DataType::Struct(to)) => {
            from.len() == to.len() && from.iter().zip(to).all(|(from, to)| field_fits(from, to))
        }
        _ => from == to || widens(from, to),
    }
}

fn primitive_types() -> impl Iterator<Item = (&'static str, DataType)> {
    let types = [
        ("boolean", DataType::Boolean),
        ("int", DataType::Int32),
        ("long", DataType::Int64),
        ("float", DataType::Float32),
        ("double", DataType::Float64),
        ("date", DataType::Date32),
        ("timestamp", DataType::Timestamp(TimeUnit::Microsecond, None)),
        ("timestamptz", DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))),
        ("string", DataType::Utf8),
        ("binary", DataType::Binary),
    ];
    types.into_iter()
}

/// `data_type` is a result of [`crate::columns::convert`].
fn iceberg_type(data_type: &DataType, last_id: &mut i32) -> Value {
    match data_type {
        DataType::Decimal128(precision, scale) => json!(format!("decimal({precision}, {scale})")),
        DataType::List(item) => {
            let id = next_id(last_id);
            let element = iceberg_type(item.data_type(), last_id);
            json!({"type": "list", "element-id": id, "element": element, "element-required": false})
        }
        DataType::Struct(fields) => {
            json!({"type": "struct", "fields": Vec::from_iter(fields.iter().map(|field| Column::new(field, last_id)))})
        }
        _ => json!(primitive_types().find(|(_, known)| known == data_type).map(|(name, _)| name)),
    }
}

fn arrow_type(data_type: &Value) -> Option<DataType> {
    match data_type.as_str().or(data_type["type"].as_str())? {
        "list" => {
            let element =
                Field::new("element", arrow_type(&data_type["element"])?, data_type["element-required"] == false);
            Some(DataType::List(Arc::new(with_id(element, i32::deserialize(&data_type["element-id"]).ok()?))))
        }
        "struct" => Some(DataType::Struct(TableSchema::deserialize(data_type).ok()?.to_arrow().ok()?.fields().clone())),
        name if name.starts_with("decimal") => {
            let (precision, scale) = name.strip_prefix("decimal(")?.strip_suffix(')')?.split_once(',')?;
            Some(DataType::Decimal128(precision.trim().parse().ok()?, scale.trim().parse().ok()?))
        }
        name => primitive_types().find(|(known, _)| *known == name).map(|(_, data_type)| data_type),
    }
}

fn next_id(last_id: &mut i32) -> i32 {
    *last_id = last_id.saturating_add(1);
    *last_id
}
