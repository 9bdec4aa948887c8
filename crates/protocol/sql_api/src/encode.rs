//! Arrow's values as PostgreSQL writes them: text and binary.
//!
//! A batch is normalised column by column into [`Cells`] (few types, downcast once), and then written cell by cell into the output
//! buffer. Nothing here knows messages or sessions.

mod array;
mod binary;
mod calendar;
mod cells;
mod interval;
mod json;
mod number;
mod pg_type;
mod row;
#[cfg(test)]
mod tests;
mod text;

use std::str::FromStr;

use chrono::{DateTime, Offset, TimeZone};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::error::ArrowError;
use thiserror::Error;

pub use calendar::{days_of_pg, micros_of_pg};
pub use cells::Cells;
pub use json::push_row_object;
pub use number::decimal_text;
pub use pg_type::{data_type_of, type_modifier, type_of_field, type_size};
pub use row::{Format, RowEncoder};
pub use text::{uuid_text, write_text};

/// Why a value can't be written.
#[derive(Debug, Error)]
pub enum EncodeError {
    #[error("{what} is out of the range of PostgreSQL's {pg_type}")]
    OutOfRange { what: String, pg_type: &'static str },
    #[error("{text:?} is not a valid uuid")]
    Uuid { text: String },
    #[error("an array whose sub-arrays differ in length cannot be sent in binary format")]
    Ragged,
    #[error("a result can have at most {max} columns")]
    Columns { max: usize },
    #[error("a row exceeds the maximum message size")]
    RowTooLarge,
    #[error("cannot encode the type of a column: {0}")]
    Arrow(#[from] ArrowError),
}

/// A session's time zone: in it timestamps with time zone are written as text.
#[derive(Clone, Copy, Debug)]
pub struct Zone(Tz);

impl Zone {
    /// An IANA name or an offset; UTC when it is neither, which a session doesn't let happen.
    pub fn named(name: &str) -> Self {
        Self(Tz::from_str(name).unwrap_or_else(|_| Tz::from_str("+00:00").expect("an offset")))
    }

    /// Seconds to the east of UTC at that moment. Out of what the calendar of time zones knows: none.
    fn offset_seconds(self, micros: i64) -> i64 {
        DateTime::from_timestamp_micros(micros)
            .map_or(0, |at| self.0.offset_from_utc_datetime(&at.naive_utc()).fix().local_minus_utc().into())
    }
}
