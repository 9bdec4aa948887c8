//! How the values in Parquet, CSV and JSON files correspond to SQL types.
//!
//! `daybook load`, the functions that read files, `COPY … TO` and the sinks all use these rules.

mod parquet_input;
mod parquet_output;
mod text_input;
mod text_types;

pub use parquet_input::{cells_of, exact_metadata, marked_fields, refuse_months, sql_types};
pub use parquet_output::{Refusals, STORED_DAYS, stored_rows, types_of_texts};
pub use text_input::{TEXT_BUFFER_BYTES, Text, decompressed, likely_delimiter};
pub use text_types::{Notation, common_type, type_of_text};
