//! The metadata of an Iceberg table, as the catalog returns it ("Table Metadata" in the Iceberg specification).
//!
//! It lists the schemas, the partitionings and the *snapshots*, each of which is the state of the table after one
//! commit. Only the fields that the sink needs are decoded. The methods also tell the sink's own snapshots and files
//! from those of other programs, which it must not remove.

use std::collections::{BTreeMap, HashMap};

use arrow::datatypes::DataType;
use daybook_connector_api::sink::TargetError;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::partition::{self, PartitionTerm};
use super::schema::TableSchema;
use super::table::POSITION_PROPERTY;
use super::transform::Transform;
use crate::Result;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Metadata {
    pub format_version: u8,
    pub table_uuid: String,
    location: String,
    pub last_sequence_number: i64,
    pub last_updated_ms: i64,
    pub last_column_id: i32,
    pub last_partition_id: i32,
    pub current_schema_id: i32,
    pub schemas: Vec<TableSchema>,
    pub default_spec_id: i32,
    pub partition_specs: Vec<PartitionSpec>,
    pub properties: BTreeMap<String, String>,
    current_snapshot_id: Option<i64>,
    pub snapshots: Vec<Snapshot>,
    /// Branches and tags.
    pub refs: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct PartitionSpec {
    pub spec_id: i32,
    pub fields: Vec<PartitionField>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct PartitionField {
    pub name: String,
    pub transform: String,
    pub source_id: i32,
    pub field_id: i32,
}

/// A field of a partition spec that the sink can write.
pub(super) struct TypedField<'a> {
    pub field: &'a PartitionField,
    pub term: PartitionTerm,
    pub value_type: DataType,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Snapshot {
    pub snapshot_id: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    pub sequence_number: i64,
    pub timestamp_ms: i64,
    pub manifest_list: String,
    #[serde(deserialize_with = "used_summary")]
    pub summary: BTreeMap<String, String>,
    pub schema_id: Option<i32>,
}

impl Snapshot {
    /// Whether a sink has added the snapshot.
    pub(super) fn is_own(&self) -> bool {
        self.summary.contains_key(POSITION_PROPERTY)
    }
}

impl Metadata {
    pub(super) fn directory(&self) -> &str {
        self.location.trim_end_matches('/')
    }

    /// Whether a sink has written this data file, delete file or manifest. Other programs use other names.
    pub(super) fn owns(&self, url: &str) -> bool {
        let is_number = |text: &str| text.parse::<u64>().is_ok();
        let path = url.strip_prefix(self.directory()).unwrap_or_default();

        match Vec::from_iter(path.split('/'))[..] {
            ["", "data", writer, name] => {
                Uuid::try_parse(writer).is_ok() && name.strip_suffix(".parquet").is_some_and(is_number)
            }
            ["", "metadata", name] => name.split_once("-m").is_some_and(|(snapshot_id, _)| is_number(snapshot_id)),
            _ => false,
        }
    }

    /// The strictest value that the table or one of its branches has for a setting of snapshot expiry. A value that
    /// cannot be read keeps all snapshots.
    pub(super) fn expiry_setting(&self, name: &str) -> Option<u64> {
        let of_table = self.properties.get(&format!("history.expire.{name}")).map(|text| text.trim().parse().ok());
        let of_branches = self.refs.values().map(|branch| &branch[name]).filter(|value| !value.is_null());
        of_branches.map(Value::as_u64).chain(of_table).map(|value| value.unwrap_or(u64::MAX)).max()
    }

    pub(super) fn current_id(&self) -> Option<i64> {
        self.current_snapshot_id.filter(|&id| id != -1)
    }

    pub(super) fn snapshot(&self, id: i64) -> Option<&Snapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.snapshot_id == id)
    }

    pub(super) fn current(&self) -> Result<Option<&Snapshot>> {
        self.current_id().map(|id| self.snapshot(id).ok_or_else(|| incomplete("current snapshot"))).transpose()
    }

    /// The current snapshot and its ancestors, newest first.
    pub(super) fn history(&self) -> impl Iterator<Item = &Snapshot> {
        let mut by_id: HashMap<_, _> =
            self.snapshots.iter().map(|snapshot| (Some(snapshot.snapshot_id), snapshot)).collect();
        std::iter::successors(by_id.remove(&self.current_id()), move |child| by_id.remove(&child.parent_snapshot_id))
    }

    pub(super) fn is_referenced(&self, snapshot: &Snapshot) -> bool {
        let id = snapshot.snapshot_id;
        self.current_id() == Some(id) || self.refs.values().any(|reference| reference["snapshot-id"] == id)
    }

    pub(super) fn schema(&self) -> Result<&TableSchema> {
        self.schemas
            .iter()
            .find(|schema| schema.schema_id == self.current_schema_id)
            .ok_or_else(|| incomplete("schema"))
    }

    /// Fails unless the sink can write all fields of the spec.
    pub(super) fn partition_fields(&self, spec_id: i32) -> Result<Vec<TypedField<'_>>> {
        let spec = self.partition_specs.iter().find(|spec| spec.spec_id == spec_id);
        let fields = &spec.ok_or_else(|| incomplete("partition spec"))?.fields;
        fields.iter().map(|field| self.typed(field)).collect()
    }

    /// How new files are partitioned.
    pub(super) fn partitioning(&self) -> Result<Vec<PartitionTerm>> {
        Ok(self.partition_fields(self.default_spec_id)?.into_iter().map(|field| field.term).collect())
    }

    fn typed<'a>(&self, field: &'a PartitionField) -> Result<TypedField<'a>> {
        let unsupported = || partition::unsupported(&field.transform, &field.name);

        // The column of an earlier spec may have been dropped since.
        let schemas = [self.schema()?].into_iter().chain(self.schemas.iter().rev());
        let column = schemas.flat_map(|schema| &schema.fields).find(|column| column.id == field.source_id);
        let (transform, column) = Transform::named(&field.transform).zip(column).ok_or_else(unsupported)?;

        let value_type = transform.result_type(column.to_arrow()?.data_type()).ok_or_else(unsupported)?;
        Ok(TypedField { field, term: PartitionTerm { transform, column: column.name.clone() }, value_type })
    }
}

/// A table can have thousands of snapshots, and a sink many tables. So only the entries that it reads stay in memory.
fn used_summary<'de, D: Deserializer<'de>>(input: D) -> std::result::Result<BTreeMap<String, String>, D::Error> {
    let mut summary = BTreeMap::<String, String>::deserialize(input)?;
    summary.retain(|name, _| [POSITION_PROPERTY, "total-records", "source-snapshot-id"].contains(&name.as_str()));
    Ok(summary)
}

fn incomplete(part: &str) -> TargetError {
    TargetError::Invalid(format!("the table's metadata lacks its {part}; check the catalog"))
}
