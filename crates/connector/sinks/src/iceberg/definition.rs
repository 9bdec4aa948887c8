//! Creates the table, and adapts the columns and the partitioning of an existing one.

use daybook_sink_target::{TargetError, TargetSpec, check_owner};
use serde_json::{Value, json};

use super::catalog::{Catalog, LoadedTable};
use super::metadata::{Metadata, PartitionField};
use super::schema::TableSchema;
use super::table::OWNER_PROPERTY;
use crate::lake::blocking::Requests;
use crate::lake::partitioning::Partitioning;
use crate::lake::{Result, columns};

const FIRST_PARTITION_FIELD_ID: i32 = 1000;
/// In an update, this id refers to the schema or the spec that the same request adds.
const LAST_ADDED: i32 = -1;

pub(super) fn prepare(catalog: &mut Catalog, spec: &TargetSpec, requests: &Requests) -> Result<LoadedTable> {
    let (wanted, partitioning) = (columns::stored_schema(&spec.schema)?, Partitioning::of_option(spec)?);
    let mut table = match catalog.load()? {
        Some(table) => table,
        None => {
            catalog.create(new_table(spec, &TableSchema::empty().evolved(&wanted, &mut 0)?, partitioning.as_ref()))?
        }
    };
    let metadata = &table.metadata;
    check(metadata, spec, requests)?;

    let (mut updates, mut last_id) = (Vec::new(), metadata.last_column_id);
    let mut schema = metadata.schema()?.evolved(&wanted, &mut last_id)?;
    if schema != *metadata.schema()? {
        schema.schema_id = unused_id(metadata.schemas.iter().map(|schema| schema.schema_id));
        updates.push(json!({"action": "add-schema", "schema": schema, "last-column-id": last_id}));
        updates.push(json!({"action": "set-current-schema", "schema-id": LAST_ADDED}));
    }

    if partitioning != metadata.partitioning()? && partitioning.is_some() {
        updates.push(json!({"action": "add-spec", "spec": partition_spec(metadata, &schema, partitioning.as_ref())}));
        updates.push(json!({"action": "set-default-spec", "spec-id": LAST_ADDED}));
    }

    if !updates.is_empty() {
        table.metadata = catalog.commit(metadata, updates)?;
    }
    Ok(table)
}

fn new_table(spec: &TargetSpec, schema: &TableSchema, partitioning: Option<&Partitioning>) -> Value {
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

fn partition_spec(metadata: &Metadata, schema: &TableSchema, partitioning: Option<&Partitioning>) -> Value {
    let field = partitioning.and_then(|by| {
        let source_id = schema.fields.iter().find(|column| column.name == by.column)?.id;
        let field_id = metadata.last_partition_id.saturating_add(1).max(FIRST_PARTITION_FIELD_ID);
        let new = PartitionField { name: by.name(), transform: by.period.name().to_owned(), source_id, field_id };

        // The specification requires that an equivalent field keeps its id.
        let mut earlier = metadata.partition_specs.iter().flat_map(|spec| &spec.fields);
        Some(
            earlier
                .find(|field| field.source_id == source_id && field.transform == new.transform)
                .cloned()
                .unwrap_or(new),
        )
    });
    json!({"spec-id": unused_id(metadata.partition_specs.iter().map(|spec| spec.spec_id)), "fields": field.as_slice()})
}

fn unused_id(used: impl Iterator<Item = i32>) -> i32 {
    used.max().map_or(0, |last| last.saturating_add(1))
}
