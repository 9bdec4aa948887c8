//! Chooses SQL types for the columns whose upstream type does not limit their values: `numeric` and arrays.
//!
//! A SQL column has a fixed scale and a fixed number of dimensions, so the source measures the values that it captures.

use serde::{Deserialize, Serialize};

/// The digits of the widest SQL decimal.
const DIGITS_MAX: usize = 76;
/// The digits of `NUMERIC` before and after the decimal point.
const WHOLE_DEFAULT: usize = 28;
const SCALE_DEFAULT: usize = 10;
/// The scale grows in steps, because each change rebuilds views.
const SCALE_STEP: usize = 10;
/// One very large value must leave room for the 20 decimal places of PostgreSQL's quotients.
const WHOLE_MAX: usize = 56;

/// The size of the values that were captured for a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    #[serde(rename = "w")]
    whole: usize,
    #[serde(rename = "s")]
    scale: usize,
    /// The dimensions of the first array that was not empty; 0 if there was none.
    #[serde(rename = "d")]
    pub dimensions: usize,
}

impl Default for Extent {
    fn default() -> Self {
        Self { whole: WHOLE_DEFAULT, scale: SCALE_DEFAULT, dimensions: 0 }
    }
}

impl Extent {
    /// Includes the text of a number or of an array of numbers. Ignores a number that cannot share a type with the
    /// earlier ones.
    pub fn add_numbers(&mut self, text: &[u8]) {
        for number in text.split(|byte| !byte.is_ascii_digit() && *byte != b'.') {
            let point = number.iter().position(|byte| *byte == b'.').unwrap_or(number.len());
            let places = number[point..].iter().rposition(|byte| *byte != b'0').unwrap_or(0);
            let (whole, scale) = (self.whole.max(point), self.scale.max(places.next_multiple_of(SCALE_STEP)));
            if whole <= WHOLE_MAX && whole + scale <= DIGITS_MAX {
                (self.whole, self.scale) = (whole, scale);
            }
        }
    }

    /// Includes the text of an array.
    pub fn add_array(&mut self, text: &[u8]) {
        if self.dimensions == 0 && text != b"{}" {
            self.dimensions = text.iter().take_while(|byte| **byte == b'{').count();
        }
    }

    /// The SQL type of a `numeric` with this type modifier, which is -1 if no precision was declared.
    pub fn numeric(self, modifier: i32) -> String {
        if modifier >= 4 {
            // After an offset of 4, the upper half is the precision, and the lowest 11 bits are the signed scale.
            let (precision, scale) = ((modifier - 4) >> 16, (((modifier - 4) & 0x7ff) ^ 0x400) - 0x400);
            let digits = (precision - scale).max(0) + scale.max(0);
            if digits as usize <= DIGITS_MAX {
                return format!("NUMERIC({digits},{})", scale.max(0));
            }
        }
        match (self.whole, self.scale) {
            (WHOLE_DEFAULT, SCALE_DEFAULT) => "NUMERIC".to_owned(),
            (_, scale) => format!("NUMERIC({DIGITS_MAX},{scale})"),
        }
    }
}
