//! Lets `UPDATE` write a new value in the notation of the value that it replaces.
//!
//! A column accepts several notations, but the other consumers of the topic often accept only the one that its producer
//! uses. So if the record has a time as a number of milliseconds, or a number as the string `"5"`, the new value is
//! written in that way too.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use datafusion::arrow::datatypes::DataType;
use daybook_format::json::{self, Kind, Slot};
use daybook_format::{Typed, value};

use crate::columns::{Cell, micros_of_text};
use crate::definition::Column;
use crate::time_unit::TimeUnit;

/// The JSON `new` of `column`, written like the value in the slot `stored` of `text`. `None` if it needs no change.
pub(super) fn like(column: &Column, new: &str, text: &str, stored: Slot) -> Option<String> {
    if column.pg_type.is_some() || column.unit.is_some() {
        return None;
    }

    let millis = |micros| TimeUnit::Milliseconds.number(micros);
    match (Cell::of(text, stored), Cell::of(new, json::whole(new)?), &column.data_type) {
        (Cell::Number(_) | Cell::Typed(Typed::Integer(_)), Cell::Text(new), data_type) if data_type.is_temporal() => {
            match data_type {
                DataType::Timestamp(_, zone) => millis(micros_of_text(&new, zone.is_some())?),
                DataType::Time64(_) => millis(value::time(&new)?),
                DataType::Date32 if !new.ends_with("infinity") => Some(value::date(&new)?.to_string()),
                _ => None,
            }
        }
        (Cell::Text(old), Cell::Text(new), DataType::Binary) if !old.starts_with("\\x") => {
            Some(format!("\"{}\"", STANDARD.encode(value::bytes(&new)?)))
        }
        // The producer writes numbers or booleans as strings.
        (Cell::Text(old), Cell::Number(_) | Cell::Bool(_), _) if json::whole(&old).is_some() => {
            Some(format!("\"{new}\""))
        }
        // A column of text shows any other value as its JSON.
        (Cell::Number(_) | Cell::Bool(_) | Cell::Nested(..), Cell::Text(new), DataType::Utf8) => {
            let kind = json::whole(&new)?.kind;
            let is_boolean = |kind| matches!(kind, Kind::True | Kind::False);
            let is_same_kind = kind == stored.kind || is_boolean(kind) && is_boolean(stored.kind);
            (is_same_kind && new.trim_ascii() == new).then(|| new.into_owned())
        }
        _ => None,
    }
}
