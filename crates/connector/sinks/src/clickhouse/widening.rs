//! Decides whether ClickHouse can change the type of a column without losing a value.
//!
//! If a column of the input gets another type, the sink alters the table that it has created, but only to a wider type.
//! For example, `Int64` can hold every `Int32`, whereas a decimal with fewer digits could not.

use super::types_and_row_binary::argument;

/// Whether `new` can hold every value of `old`. Both are types that the sink chooses, so they are `Nullable`.
pub(super) fn is_wider(new: &str, old: &str) -> bool {
    let Some((new, old)) = argument("Nullable", new).zip(argument("Nullable", old)) else { return false };
    match (old, new) {
        (_, "String") | ("Int16" | "Int32" | "Float32", "Float64") | ("Date32", "DateTime64(6, 'UTC')") => true,
        ("Int16", "Int32") | ("Int16" | "Int32", "Int64") => true,
        _ => match (Digits::of_number(old), Digits::of_decimal(new)) {
            (Some(old), Some(new)) => new.whole >= old.whole && new.fraction >= old.fraction,
            _ => false,
        },
    }
}

/// The largest numbers of digits before and after the decimal point.
struct Digits {
    whole: u8,
    fraction: u8,
}

impl Digits {
    fn of_number(data_type: &str) -> Option<Self> {
        let whole = match data_type {
            "Int16" => 5,
            "Int32" => 10,
            "Int64" => 19,
            _ => return Self::of_decimal(data_type),
        };
        Some(Self { whole, fraction: 0 })
    }

    fn of_decimal(data_type: &str) -> Option<Self> {
        let (precision, scale) = argument("Decimal", data_type)?.split_once(", ")?;
        let fraction = scale.parse().ok()?;
        let whole = precision.parse::<u8>().ok()?.checked_sub(fraction)?;
        Some(Self { whole, fraction })
    }
}
