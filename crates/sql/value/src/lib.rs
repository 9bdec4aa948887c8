//! SQL values in PostgreSQL's formats: the calendar, input of times, text and binary output, jsonb text, and rows as
//! JSON. How queries use them is described in `docs/design/queries.md`.
//!
//! An Arrow column is converted once into [`Cells`] and then written cell by cell. This crate does not depend on DataFusion,
//! sessions or the log.
//!
//! Where to look:
//!
//! - Types: `pg_type` maps between Arrow and PostgreSQL, and `cells` prepares a column for output.
//! - Output: `text`, `binary`, `row_json` and `copy_lines`. Single types are in `number`, `datetime`, `interval` and
//!   `array`.
//! - Input: `time_input`, `interval_input`, `time_tokens` and `array_input`.
//! - Computing with values: `numeric`, `jsonb`, `calendar` and `time_zone`.
//! - Comparing texts: `comparison` for enums, `citext`, `char(n)` and `money`; `collation` for the collations of MySQL and PostgreSQL.
//! - Ranges, `hstore`, network addresses and vectors: `captured_type`. The labels of an enum: `enum_type`.
//! - Parquet, CSV and JSON files: `files` has their types.

mod array;
mod array_input;
mod binary;
pub mod calendar;
mod captured_type;
mod cells;
mod collation;
mod comparison;
mod copy_lines;
mod datetime;
mod enum_type;
mod error;
pub mod files;
mod interval;
mod interval_input;
mod json_shape;
mod jsonb;
mod number;
mod numeric;
mod pg_type;
mod row_json;
mod text;
mod time_input;
mod time_tokens;
mod time_zone;

pub use array_input::array_elements;
pub use binary::{put_counted, put_sized, write_binary};
pub use captured_type::{Address, Bound, CapturedType, Element, Hstore, Range, Subtype, VECTOR_DIMENSIONS_MAX, Vector};
pub use cells::Cells;
pub use collation::{Collation, LOCALE_KEY, Locale};
pub use comparison::{COMPARISON_KEY, Comparison, money_digits};
pub use copy_lines::{CopyLines, CsvQuoting};
pub use datetime::{days_of_pg, micros_of_pg};
pub use enum_type::{EnumName, EnumOrder, EnumType};
pub use error::{EncodeError, TimeError};
pub use interval_input::{Unit, interval_of_text};
pub use json_shape::JsonShape;
pub use jsonb::{JSON_NESTING_MAX, Json, JsonKey, JsonText, write_json_string};
pub use number::decimal_text;
pub use numeric::{
    NUMERIC, Numeric, NumericError, NumericSum, PACKED_NUMERIC, Rounding, SmallNumeric, pack_numerics, unpack_numerics,
};
pub use pg_type::{
    PG_TYPE_KEY, VARCHAR_KEY, VECTOR_OID, data_type_of, is_vector, type_for_clients, type_modifier, type_of_field,
    type_of_oid, type_size,
};
pub use row_json::{JsonRows, JsonStyle, write_json};
pub use text::{uuid_text, write_text};
pub use time_input::{date_of_text, time_of_text, timestamp_of_text};
pub use time_tokens::take;
pub use time_zone::Zone;
