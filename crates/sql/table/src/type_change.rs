//! Decides which changes of a column's type are possible without writing new records.
//!
//! After `ALTER COLUMN … TYPE`, the table reads its old records with the new type. That can differ from a cast of the old
//! values. For example, a producer has written `1.004`, which a `numeric(5,2)` reads as 1.00. A cast to `numeric(6,3)`
//! gives 1.000, but the table would read 1.004. So unless the types exclude a difference, the caller must compare the rows.
//!
//! The `modifier` of a column is the length of a `varchar` or the decimal places of a time, and `is_padded` means
//! `char(n)`. A table without `own_topic` reads an existing topic, which producers write.

use datafusion::arrow::datatypes::DataType;
use daybook_format::Shape;
use daybook_text::SqlError;
use daybook_value::{Comparison, NUMERIC};

use crate::definition::{Column, ColumnOrigin, Format, TableDefinition};
use crate::record_encoder::shape_of_column;
use crate::write::type_name;

/// The hint for a change of a column that needs new records.
pub const REPLACE_COLUMN: &str = "add a new column, fill it with UPDATE, drop the old column, and rename the new one";

/// What a new type of a column means for the existing rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TypeChange {
    /// Every row keeps its value.
    Widening,
    /// A row can be invalid for the new type, or have another value than a cast would give it.
    DependsOnRows,
}

impl TypeChange {
    /// For the change of the column of `table` at the index `at` to `new`. Fails if it needs new records.
    pub fn of(table: &TableDefinition, at: usize, new: &Column) -> Result<Self, SqlError> {
        let old = &table.columns[at];
        if (old.is_padded() || new.is_padded()) && (old.is_padded(), old.modifier) != (new.is_padded(), new.modifier) {
            let message =
                format!("cannot change the type of column \"{}\", because its padding would change", old.name);
            return Err(SqlError::unsupported(message).with_hint(REPLACE_COLUMN));
        }
        let is_other = new.comparison != old.comparison || new.modifier.is_some_and(|own| Some(own) != old.modifier);
        if is_other && matches!(new.comparison, Some(Comparison::Typed(_))) {
            let message = format!("cannot change the type of column \"{}\", because its values may not fit", old.name);
            return Err(SqlError::unsupported(message).with_hint(REPLACE_COLUMN));
        }
        if old.has_type_of(new) {
            let is_wider = new.modifier.is_none_or(|new| old.modifier.is_some_and(|old| old <= new));
            return Ok(if is_wider { Self::Widening } else { Self::DependsOnRows });
        }

        let is_widening = is_wider(&old.data_type, &new.data_type);
        let is_in_key = table.primary_key.contains(&at) || matches!(old.origin, ColumnOrigin::Key(_));
        let keeps_text = is_widening || old.data_type.is_integer() && new.data_type.is_integer();

        if !is_widening && !is_convertible(old, new) {
            Err(Self::refusal(old, new, "its records would have to be rewritten"))
        } else if is_in_key && !keeps_text {
            Err(Self::refusal(old, new, "it is a part of the key").with_hint("copy the rows to a new table"))
        } else if table.watermark.is_some_and(|watermark| watermark.column == at) {
            Err(Self::refusal(old, new, "the watermark uses it").with_hint("create a second table over the topic"))
        } else if table.format != Format::Json
            && !Self::follows_producers(table, at, new)
            && !has_compatible_schema(old, new)
        {
            Err(Self::refusal(old, new, "the schema of its records would not be compatible with the present one"))
        } else {
            Ok(if is_widening { Self::Widening } else { Self::DependsOnRows })
        }
    }

    /// Whether the change only lets a table with keys read more of the values that its producers write. For example, a
    /// producer has written 5000000000 for an `int` column, which makes the readers of that value fail. A change to
    /// `bigint` repairs that. So it must be possible while the column cannot be read, and while views and sinks depend
    /// on it.
    pub fn follows_producers(table: &TableDefinition, at: usize, new: &Column) -> bool {
        let old = &table.columns[at];
        let is_text = new.data_type == DataType::Utf8 && new.pg_type.is_none();
        let has_no_limit = (is_text || new.data_type == NUMERIC) && new.modifier.is_none();
        let is_wider_float = (&old.data_type, &new.data_type) == (&DataType::Float32, &DataType::Float64);
        let reads_more =
            is_wider(&old.data_type, &new.data_type) || is_wider_float || has_no_limit && is_convertible(old, new);
        reads_more && table.replaces_by_key() && table.own_topic.is_none()
    }

    /// The error for a change that is not possible.
    pub fn refusal(old: &Column, new: &Column, cause: &str) -> SqlError {
        let from = type_name(&old.field());
        let to = type_name(&new.field());
        SqlError::unsupported(format!("cannot change column \"{}\" from {from} to {to}, because {cause}", old.name))
            .with_hint(REPLACE_COLUMN)
    }
}

pub(crate) fn is_wider(old: &DataType, new: &DataType) -> bool {
    use DataType::{Decimal128, Decimal256, Int16, Int32, Int64, List};
    match (old, new) {
        (Int16, Int32 | Int64) | (Int32, Int64) => true,
        (
            Decimal128(old_digits, old_scale) | Decimal256(old_digits, old_scale),
            Decimal128(new_digits, new_scale) | Decimal256(new_digits, new_scale),
        ) => old_scale == new_scale && old_digits <= new_digits,
        (List(old), List(new)) => is_wider(old.data_type(), new.data_type()),
        _ => false,
    }
}

/// Whether the new type can read what SQL writes for the old one.
fn is_convertible(old: &Column, new: &Column) -> bool {
    let is_number = |column: &Column| column.data_type.is_numeric() || column.data_type == NUMERIC;
    let is_timestamp = |column: &Column| matches!(column.data_type, DataType::Timestamp(..));
    let becomes_text = new.data_type == DataType::Utf8 && new.pg_type.is_none();

    is_number(old) && is_number(new)
        || is_timestamp(old) && is_timestamp(new)
        || becomes_text && (is_number(old) || old.pg_type == Some("uuid"))
}

/// Whether Avro and Protobuf accept the new type as a compatible change. If not, the registry could refuse the schema
/// that the next write needs.
fn has_compatible_schema(old: &Column, new: &Column) -> bool {
    let old = shape_of_column(old);
    let new = shape_of_column(new);
    old == new || old == Shape::Int && new == Shape::Long
}
