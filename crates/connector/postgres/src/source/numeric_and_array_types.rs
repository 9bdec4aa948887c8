//! Chooses the types that the `numeric` columns and the arrays of a captured PostgreSQL table get in Daybook's SQL.
//!
//! A `numeric` follows its declared precision and scale. PostgreSQL does not enforce the declared dimensions of an
//! array, but a SQL array in Daybook has a fixed number of them. So the source takes that number from the values that
//! it captures.

use serde::{Deserialize, Serialize};

/// The digits of the widest SQL decimal.
const DIGITS_MAX: usize = 76;

/// The size of the values that were captured for a column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// The dimensions of the first array that was not empty; 0 if there was none.
    #[serde(rename = "d")]
    pub dimensions: usize,
}

impl Extent {
    /// Takes the number of dimensions from the text of an array, if it is the first that is not empty.
    pub fn add_array(&mut self, text: &[u8]) {
        if self.dimensions == 0 && text != b"{}" {
            self.dimensions = text.iter().take_while(|byte| **byte == b'{').count();
        }
    }
}

/// The SQL type of a `numeric` with this type modifier, which is -1 if no precision was declared.
pub(crate) fn numeric(modifier: i32) -> String {
    if modifier >= 4 {
        // After an offset of 4, the upper half is the precision, and the lowest 11 bits are the signed scale.
        let precision = (modifier - 4) >> 16;
        let scale = (((modifier - 4) & 0x7ff) ^ 0x400) - 0x400;
        let digits = (precision - scale).max(0) + scale.max(0);
        if digits as usize <= DIGITS_MAX {
            return format!("NUMERIC({digits},{})", scale.max(0));
        }
    }
    "NUMERIC".to_owned()
}
