//! Makes an Iceberg table fit the input of its sink, when the sink connects.
//!
//! A missing table is created. An existing table gets the renamed, new and widened columns of the input, and the
//! partitioning that the option `partition_by` asks for. No column is removed.
//!
//! The sink stores the id that each column has in its input in the table property `daybook.columns` (`ColumnIds`). A
//! known id with a new name is a rename, whereas a new id is a new column. `check_owner` fails if the location belongs
//! to another sink or cluster, or has rows of unknown origin.

use arrow::datatypes::Schema;
use daybook_connector_api::sink::{ColumnIds, TargetError, TargetSpec, check_owner};
use serde_json::{Value, json};

use super::catalog::{Catalog, LoadedTable};
use super::metadata::{Metadata, PartitionField};
use super::partition::{self, PartitionTerm};
use super::schema::TableSchema;
use super::table::OWNER_PROPERTY;
use crate::blocking::Requests;
use crate::{Result, columns};

const COLUMNS_PROPERTY: &str = "daybook.columns";
const FIRST_PARTITION_FIELD_ID: i32 = 1000;
/// In an update, this id refers to the schema or the spec that the same request adds.
const LAST_ADDED: i32 = -1;

pub(super) fn prepare(catalog: &mut Catalog, spec: &TargetSpec, requests: &Requests) -> Result<LoadedTable> {
    let wanted = columns::stored_schema(&spec.schema)?;
    let partitioning = partition::of_option(spec)?;
    let mut table = match catalog.load()? {
        Some(table) => table,
        None => catalog.create(new_table(spec, &TableSchema::empty().evolved(&wanted, &mut 0)?, &partitioning))?,
    };
    check(&table.metadata, spec, requests)?;

    let updates = column_updates(&table.metadata, spec, &wanted)?;
    if !updates.is_empty() {
        table.metadata = catalog.commit(&table.metadata, updates)?;
    }

    let metadata = &table.metadata;
    if !partitioning.is_empty() && partitioning != metadata.partitioning()? {
        let updates = vec![
            json!({"action": "add-spec", "spec": partition_spec(metadata, metadata.schema()?, &partitioning)}),
            json!({"action": "set-default-spec", "spec-id": LAST_ADDED}),
        ];
        table.metadata = catalog.commit(metadata, updates)?;
    }
    Ok(table)
}

pub(super) fn stored_ids(metadata: &Metadata) -> ColumnIds {
    ColumnIds::decode(metadata.properties.get(COLUMNS_PROPERTY).map_or("", String::as_str))
}

fn column_updates(metadata: &Metadata, spec: &TargetSpec, wanted: &Schema) -> Result<Vec<Value>> {
    let mut updates = Vec::new();
    let mut schema = metadata.schema()?.clone();

    if let Some(wanted) = ColumnIds::of(spec) {
        let existing = schema.fields.iter().map(|column| column.name.clone()).collect();
        let mut ids = stored_ids(metadata).checked(&existing, &wanted);
        for rename in ids.renames_to(&wanted, &existing) {
            schema.rename(&rename);
            ids.rename(&rename);
        }

        ids.add(&wanted);
        if ids != stored_ids(metadata) {
            updates.push(json!({"action": "set-properties", "updates": {COLUMNS_PROPERTY: ids.encode()}}));
        }
    }

    let mut last_id = metadata.last_column_id;
    let mut schema = schema.evolved(wanted, &mut last_id)?;
    if schema != *metadata.schema()? {
        schema.schema_id = unused_id(metadata.schemas.iter().map(|schema| schema.schema_id));
        updates.push(json!({"action": "add-schema", "schema": schema, "last-column-id": last_id}));
        updates.push(json!({"action": "set-current-schema", "schema-id": LAST_ADDED}));
    }
    Ok(updates)
}

fn new_table(spec: &TargetSpec, schema: &TableSchema, partitioning: &[PartitionTerm]) -> Value {
    let mut definition = json!({
        "schema": schema,
        "partition-spec": partition_spec(&Metadata::default(), schema, partitioning),
        "stage-create": false,
        "properties": {"format-version": "2", "write.metadata.delete-after-commit.enabled": "true"},
    });
    if let Some(location) = spec.options.get("location") {
        definition["location"] = json!(location);
    }
    definition
}

fn check(metadata: &Metadata, spec: &TargetSpec, requests: &Requests) -> Result<()> {
    let version = metadata.format_version;
    if version != 2 {
        return Err(TargetError::Invalid(format!("the table has format version {version}; use a table of version 2")));
    }

    let has_rows =
        metadata.current()?.is_some_and(|current| current.summary.get("total-records").is_none_or(|rows| rows != "0"));
    let owner = metadata.properties.get(OWNER_PROPERTY).map(String::as_str);
    requests.wait(check_owner(spec, "the Iceberg table", owner, async { Ok(has_rows) }))?
}

fn partition_spec(metadata: &Metadata, schema: &TableSchema, partitioning: &[PartitionTerm]) -> Value {
    let mut last_id = metadata.last_partition_id.max(FIRST_PARTITION_FIELD_ID - 1);
    let fields = partitioning.iter().filter_map(|term| {
        let source_id = schema.fields.iter().find(|column| column.name == term.column)?.id;
        let transform = term.transform.to_string();

        // The specification requires that an equivalent field keeps its id.
        let mut earlier = metadata.partition_specs.iter().flat_map(|spec| &spec.fields);
        if let Some(field) = earlier.find(|field| field.source_id == source_id && field.transform == transform) {
            return Some(field.clone());
        }
        last_id = last_id.saturating_add(1);

        // The field of a replaced column keeps its name, and readers combine the fields of all specs.
        let name = term.name();
        let is_taken = metadata.partition_specs.iter().flat_map(|spec| &spec.fields).any(|field| field.name == name)
            || schema.fields.iter().any(|column| column.name == name);
        let name = if is_taken { format!("{name}_{last_id}") } else { name };
        Some(PartitionField { name, transform, source_id, field_id: last_id })
    });

    let spec_id = unused_id(metadata.partition_specs.iter().map(|spec| spec.spec_id));
    json!({"spec-id": spec_id, "fields": Vec::from_iter(fields)})
}

fn unused_id(used: impl Iterator<Item = i32>) -> i32 {
    used.max().map_or(0, |last| last.saturating_add(1))
}
