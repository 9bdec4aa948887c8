//! The counters of identity and serial columns, in `pg_sequences` and `information_schema.sequences`.

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use daybook_table::{ColumnIdentity, Generation};

use super::pg::Roles;
use super::system_table::{SystemTable, bigint, boolean, integer, number, text, texts};
use crate::context::sequences::Sequence;
use crate::plan::names::SessionNames;

/// A sequence as the catalogs show it.
struct SequenceInfo {
    schema_name: String,
    name: String,
    owner: String,
    /// The name and the bits of the type of its column.
    data_type: (&'static str, i32),
    identity: ColumnIdentity,
}

/// A counter reserves no values in advance, and never starts again by itself.
pub(super) fn pg_sequences(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("schemaname"),
        text("sequencename"),
        text("sequenceowner"),
        text("data_type"),
        bigint("start_value"),
        bigint("min_value"),
        bigint("max_value"),
        bigint("increment_by"),
        boolean("cycle"),
        bigint("cache_size"),
    ];
    let sequences = sequences(names);
    SystemTable::new(fields, move || {
        let rows = sequences.iter().map(|sequence| {
            let ColumnIdentity { start, min, max, increment, .. } = sequence.identity;
            let mut row = [&sequence.schema_name, &sequence.name, &sequence.owner].map(texts).to_vec();
            row.push(texts(sequence.data_type.0));
            row.extend([start, min, max, increment].map(number));
            row.extend([ScalarValue::from(false), number(1_i64)]);
            row
        });
        Ok(rows.collect())
    })
}

/// As in PostgreSQL, this omits the sequences of identity columns. `information_schema.columns` describes those.
pub(super) fn standard_sequences(names: &SessionNames, database: &'static str) -> SystemTable {
    let fields = vec![
        text("sequence_catalog"),
        text("sequence_schema"),
        text("sequence_name"),
        text("data_type"),
        integer("numeric_precision"),
        integer("numeric_precision_radix"),
        integer("numeric_scale"),
        text("start_value"),
        text("minimum_value"),
        text("maximum_value"),
        text("increment"),
        text("cycle_option"),
    ];
    let mut sequences = sequences(names);
    sequences.retain(|sequence| sequence.identity.generation == Generation::Serial);
    SystemTable::new(fields, move || {
        let rows = sequences.iter().map(|sequence| {
            let ColumnIdentity { start, min, max, increment, .. } = sequence.identity;
            let (type_name, bits) = sequence.data_type;
            let mut row =
                [database, sequence.schema_name.as_str(), sequence.name.as_str(), type_name].map(texts).to_vec();
            row.extend([bits, 2, 0].map(ScalarValue::from));
            row.extend([start, min, max, increment].map(|value| texts(value.to_string())));
            row.push(texts("NO"));
            row
        });
        Ok(rows.collect())
    })
}

/// Those of the tables that the user can see.
fn sequences(names: &SessionNames) -> Vec<SequenceInfo> {
    let roles = Roles::of(names);
    let visible = names.definitions.all().flat_map(Sequence::all_of).filter(|own| names.privileges.sees(&own.table));
    let described = visible.filter_map(|sequence| {
        let data_type = match sequence.table.table().ok()?.column(&sequence.column)?.data_type {
            DataType::Int16 => ("smallint", 16),
            DataType::Int32 => ("integer", 32),
            _ => ("bigint", 64),
        };
        let stored = sequence.name();
        let (schema_name, name) = names.definitions.split_name(&stored);
        Some(SequenceInfo {
            schema_name: schema_name.to_owned(),
            name: name.to_owned(),
            owner: roles.owner(Some(&sequence.table)).to_owned(),
            data_type,
            identity: sequence.identity,
        })
    });
    described.collect()
}
