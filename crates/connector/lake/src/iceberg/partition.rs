//! Parses the option `partition_by` of an Iceberg sink, and divides rows among the partitions.
//!
//! An option such as `day(created), bucket(16, id)` lists columns with transforms. Rows for which these give the same
//! values form a partition. Each data file has the rows of one partition, so readers can skip the others.
//!
//! A *refused* row is one that the target cannot store. The sink sets it aside with the reason, and continues with
//! other rows. `Refusals` has those reasons by the index of the row. *Stored* types are those that the values have in
//! Parquet.

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use daybook_connector_api::sink::{TargetError, TargetSpec};
use daybook_value::Cells;

use super::transform::{PartitionValue, Transform};
use crate::Result;
use crate::columns::{self, Refusals};
use crate::partitioning::{Period, find_column, items, split_call};

/// The value of each file is kept in memory, and in every list of manifests.
const TEXT_BYTES_MAX: usize = 1024;

/// One value for each field of a partition spec.
pub(super) type Partition = Vec<PartitionValue>;

/// One item of `partition_by`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PartitionTerm {
    pub transform: Transform,
    pub column: String,
}

impl PartitionTerm {
    /// The name of a new field of a partition spec. An identity could have the name of its column, but the catalog would
    /// then never allow another column to take that name.
    pub(super) fn name(&self) -> String {
        match self.transform {
            Transform::Identity => format!("{}_identity", self.column),
            Transform::Bucket(count) => format!("{}_bucket_{count}", self.column),
            Transform::Time(period) => format!("{}_{}", self.column, period.name()),
        }
    }

    fn value(&self, cells: &Cells, row: usize) -> std::result::Result<PartitionValue, String> {
        let Self { transform, column } = self;
        match transform.apply(cells, row) {
            Some(PartitionValue::Text(text)) if text.len() > TEXT_BYTES_MAX => Err(format!(
                "column {column}: the value of a partition can have {TEXT_BYTES_MAX} bytes; use bucket(N, {column})"
            )),
            value => {
                value.ok_or_else(|| format!("column {column}: the transform {transform} is not defined for the value"))
            }
        }
    }
}

/// Empty if the sink does not decide how the table is partitioned.
pub(super) fn of_option(spec: &TargetSpec) -> Result<Vec<PartitionTerm>> {
    let Some(text) = spec.options.get("partition_by") else { return Ok(Vec::new()) };
    let stored = columns::stored_schema(&spec.schema)?;

    let mut terms = Vec::new();
    for item in items(text) {
        let (transform, column) = parse_item(item).ok_or_else(|| {
            TargetError::Invalid(format!(
                "partition_by = '{text}' is invalid; for a column c, write c, bucket(N, c), year(c), month(c), day(c) \
                 or hour(c), with commas between several"
            ))
        })?;
        // All tables of a sink share the option. A table that lacks the column omits this item.
        let Some(field) = find_column(spec, column)? else { continue };

        let field = stored.field_with_name(field.name()).map_err(TargetError::invalid)?;
        if transform.result_type(field.data_type()).is_none() {
            return Err(unsupported(&transform.to_string(), field.name()));
        }
        terms.push(PartitionTerm { transform, column: field.name().clone() });
    }
    Ok(terms)
}

/// The indexes of the added rows in each partition. `rows` have their stored types. A row without a partition is refused.
pub(super) fn split(
    terms: &[PartitionTerm],
    rows: &RecordBatch,
    deletes: &[bool],
    refusals: &mut Refusals,
) -> Result<BTreeMap<Partition, Vec<usize>>> {
    let mut sources = Vec::new();
    for term in terms {
        let column = rows.schema_ref().column_with_name(&term.column);
        let cells = column.map_or(Ok(Cells::Null), |(at, field)| Cells::of(field, rows.column(at)));
        sources.push(cells.map_err(TargetError::invalid)?);
    }

    let mut partitions = BTreeMap::<Partition, Vec<_>>::new();
    for (row, &is_delete) in deletes.iter().enumerate() {
        if is_delete || refusals.contains_key(&row) {
            continue;
        }
        match terms.iter().zip(&sources).map(|(term, cells)| term.value(cells, row)).collect() {
            Ok(partition) => partitions.entry(partition).or_default().push(row),
            Err(reason) => refusals.extend([(row, reason)]),
        }
    }
    Ok(partitions)
}

pub(super) fn unsupported(transform: &str, name: &str) -> TargetError {
    TargetError::Invalid(format!(
        "a sink cannot partition by the transform {transform} of {name}; docs/reference/sinks/iceberg.md lists the transforms and \
         their types"
    ))
}

fn parse_item(item: &str) -> Option<(Transform, &str)> {
    match split_call(item) {
        Some((name, arguments)) if name.eq_ignore_ascii_case("bucket") => {
            let (count, column) = arguments.split_once(',')?;
            Some((Transform::bucket(count)?, column))
        }
        Some((name, column)) if name.eq_ignore_ascii_case("identity") => Some((Transform::Identity, column)),
        Some((name, column)) => Some((Transform::Time(Period::named(name)?), column)),
        None if item.contains(['(', ')']) || item.trim_ascii().is_empty() => None,
        None => Some((Transform::Identity, item)),
    }
}
