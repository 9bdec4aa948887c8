//! Encodes the results that a view stores with each row of a window function (`OVER (…)`), including whether a call has
//! failed for it.
//!
//! A cumulative sum, for example, can overflow at one row. That row is then not in the output, and the view reports its
//! error instead. But it stays in its partition, with the error message and the state of its calls. So a later row has
//! a result again if the sum returns to its range, and the error can be retracted when the data is corrected.

use std::collections::BTreeMap;
use std::ops::Range;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DataFusionError, Result, ScalarValue};

use crate::codec::Encoded;
use crate::failure::{of_a_row, shortened};
use crate::{Arena, varint};

/// Precedes the message of a failure. In Arrow's row format, no row with nulls first begins with this byte.
const FAILED: u8 = 0xFF;

/// The message of the first call that has failed, by the index of a row among the affected rows.
#[derive(Default)]
pub(super) struct Errors(BTreeMap<usize, String>);

impl Errors {
    /// Returns `value`, or records its error for the row `at` and returns null.
    pub fn value_or_null(
        &mut self,
        value: Result<ScalarValue>,
        data_type: &DataType,
        at: usize,
    ) -> Result<ScalarValue> {
        value.or_else(|error| {
            self.record(error, at..at + 1)?;
            ScalarValue::try_from(data_type)
        })
    }

    /// Records `error` for each of `rows`. Returns it instead if it depends on the machine, and not on the rows.
    pub fn record(&mut self, error: DataFusionError, rows: Range<usize>) -> Result<()> {
        let message = shortened(&of_a_row(error)?.message);
        for at in rows {
            self.0.entry(at).or_insert_with(|| message.clone());
        }
        Ok(())
    }

    /// The stored results of `count` rows, whose calls have computed `values`.
    pub fn with_values(self, values: &Encoded, count: usize) -> Arena {
        let mut results = Arena::default();
        for at in 0..count {
            let Some(message) = self.0.get(&at) else {
                results.push(values.row(at));
                continue;
            };

            let mut failed = vec![FAILED];
            varint::put_bytes(&mut failed, message.as_bytes());
            failed.extend_from_slice(values.row(at));
            results.push(&failed);
        }
        results
    }
}

/// Splits stored results into the message of their failure, if they have one, and the values of the calls.
pub(super) fn split(results: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let Some(mut values) = results.strip_prefix(&[FAILED]) else { return (None, results) };
    let message = varint::take_bytes(&mut values);
    (message, values)
}
