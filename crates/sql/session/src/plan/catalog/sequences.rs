//! The counters of identity and serial columns, in `pg_sequence`, `pg_sequences` and `information_schema.sequences`.

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use daybook_table::{ColumnIdentity, Generation};

use super::pg::{Roles, oid, type_oid};
use super::system_table::{SystemTable, bigint, boolean, integer, number, text, texts};
use crate::context::sequences::Sequence;
use crate::plan::functions::sequences::oid as sequence_oid;
use crate::plan::names::SessionNames;

/// A sequence as the catalogs show it.
pub(super) struct SequenceInfo {
    pub oid: i32,
    schema_name: String,
    pub name: String,
    /// The stored name of its table.
    pub table: String,
    pub column: String,
    /// The position of its column, from 1.
    pub column_number: i32,
    owner: String,
    /// The name and the bits of the type of its column.
    data_type: (&'static str, i32),
    pub identity: ColumnIdentity,
}

/// A counter reserves no values in advance, and never starts again by itself.
pub(super) fn pg_sequence(names: &SessionNames) -> SystemTable {
    let mut fields = vec![oid("seqrelid"), oid("seqtypid")];
    fields.extend(["seqstart", "seqincrement", "seqmax", "seqmin", "seqcache"].map(bigint));
    fields.push(boolean("seqcycle"));

    let sequences = sequences(names);
    SystemTable::new(fields, move || {
        let rows = sequences.iter().map(|sequence| {
            let ColumnIdentity { start, min, max, increment, .. } = sequence.identity;
            let mut row = vec![ScalarValue::from(sequence.oid), ScalarValue::Int32(type_oid(sequence.data_type.0))];
            row.extend([start, increment, max, min, 1].map(number));
            row.push(ScalarValue::from(false));
            row
        });
        Ok(rows.collect())
    })
}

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

/// The sequences of the tables that the user can see.
pub(super) fn sequences(names: &SessionNames) -> Vec<SequenceInfo> {
    let roles = Roles::of(names);
    let visible = names.definitions.all().flat_map(Sequence::all_of).filter(|own| names.privileges.sees(&own.table));
    let described = visible.filter_map(|sequence| {
        let columns = &sequence.table.table().ok()?.columns;
        let (column, column_number) = columns.iter().zip(1..).find(|(column, _)| column.id == sequence.column_id)?;
        let data_type = match column.data_type {
            DataType::Int16 => ("smallint", 16),
            DataType::Int32 => ("integer", 32),
            _ => ("bigint", 64),
        };
        let stored = sequence.name();
        let (schema_name, name) = names.definitions.split_name(&stored);
        Some(SequenceInfo {
            oid: sequence_oid(&sequence),
            table: sequence.table.name.clone(),
            column: sequence.column.clone(),
            column_number,
            schema_name: schema_name.to_owned(),
            name: name.to_owned(),
            owner: roles.owner(Some(&sequence.table)).to_owned(),
            data_type,
            identity: sequence.identity,
        })
    });
    described.collect()
}
