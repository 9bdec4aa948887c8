//! Prints the decimals, dates and times of Avro and Protobuf values.
//!
//! Those formats store them as integers, such as the days since 1970. When a value is converted to JSON, or read by a
//! text column, they need a readable form such as `2024-02-29`.

use daybook_types::calendar::{DAY_MICROS, SECOND_MICROS, civil};
use num_bigint::BigInt;

/// The size of the widest decimal type.
pub(crate) const DECIMAL_BYTES_MAX: usize = 32;

/// The decimal digits of a big-endian number in two's complement, of at most 32 bytes.
pub fn digits(bytes: &[u8]) -> Option<String> {
    (1..=DECIMAL_BYTES_MAX).contains(&bytes.len()).then(|| BigInt::from_signed_bytes_be(bytes).to_string())
}

/// The digits of a number with its point put in: `-1234` at scale 2 is `-12.34`.
pub fn decimal_text(digits: &str, scale: i64) -> String {
    let (sign, digits) = digits.strip_prefix('-').map_or(("", digits), |digits| ("-", digits));
    let scale = scale.clamp(0, 1000) as usize;
    if scale == 0 {
        return format!("{sign}{digits}");
    }
    let padded = format!("{digits:0>width$}", width = scale + 1);
    let (whole, fraction) = padded.split_at(padded.len() - scale);
    format!("{sign}{whole}.{fraction}")
}

/// Days since 1970 as `2024-02-29`.
pub fn date_text(days: i64) -> String {
    let (year, month, day) = civil(days);
    format!("{year:04}-{month:02}-{day:02}")
}

/// Microseconds of the day as `13:30:00.500000`.
pub fn time_text(micros: i64) -> String {
    let seconds = micros / SECOND_MICROS;
    let micros = micros % SECOND_MICROS;
    format!("{:02}:{:02}:{:02}.{micros:06}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// Microseconds since 1970 as `2024-02-29T13:30:00.500000`.
pub fn timestamp_text(micros: i64) -> String {
    format!("{}T{}", date_text(micros.div_euclid(DAY_MICROS)), time_text(micros.rem_euclid(DAY_MICROS)))
}
