//! The variance and the standard deviation of `double precision` values.
//!
//! The last digits of such a result depend on the method. So these aggregates use the one that PostgreSQL uses, by
//! Youngs and Cramer (1971). It adds up the squared distances from the mean as the values arrive, and so does not
//! subtract two large sums at the end.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::DataType::Float64;
use datafusion::arrow::datatypes::Float64Type;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Accumulator, AggregateUDF, Volatility, create_udaf};
use daybook_text::sqlstate;

use crate::failure;

/// The aggregate for a variance or a standard deviation of doubles. `name` is `var`, `var_pop`, `stddev` or
/// `stddev_pop`.
pub fn spread(name: &str) -> Arc<AggregateUDF> {
    let empty =
        Moments { is_sample: !name.ends_with("_pop"), is_root: name.starts_with("stddev"), ..Moments::default() };
    let name = format!("float_{name}");
    let state = Arc::new(vec![Float64; 3]);
    let function = create_udaf(
        &name,
        vec![Float64],
        Arc::new(Float64),
        Volatility::Immutable,
        Arc::new(move |_| Ok(Box::new(empty))),
        state,
    );
    super::accurate(Arc::new(function))
}

#[derive(Clone, Copy, Debug, Default)]
struct Moments {
    is_sample: bool,
    is_root: bool,
    count: f64,
    sum: f64,
    /// The sum of the squared distances from the mean.
    squares: f64,
}

impl Moments {
    /// If two intermediate values overflow, their difference is NaN. That must be reported as an overflow too.
    fn add_square(&mut self, square: f64) {
        self.squares += if square.is_nan() { f64::INFINITY } else { square };
    }
}

impl Accumulator for Moments {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for value in values[0].as_primitive::<Float64Type>().iter().flatten() {
            self.count += 1.0;
            self.sum += value;
            if !value.is_finite() {
                self.squares = f64::NAN;
            } else if self.count > 1.0 {
                self.add_square((value * self.count - self.sum).powi(2) / (self.count * (self.count - 1.0)));
            }
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for row in 0..states[0].len() {
            let [count, sum, squares] = [0, 1, 2].map(|at| states[at].as_primitive::<Float64Type>().value(row));
            if self.count > 0.0 && count > 0.0 {
                self.add_square(
                    self.count * count * (self.sum / self.count - sum / count).powi(2) / (self.count + count),
                );
            }
            self.count += count;
            self.sum += sum;
            self.squares += squares;
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.count.into(), self.sum.into(), self.squares.into()])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.squares.is_infinite() {
            return Err(failure(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow"));
        }
        let divisor = self.count - f64::from(u8::from(self.is_sample));
        let variance = (divisor > 0.0).then(|| (self.squares / divisor).abs());
        Ok(ScalarValue::Float64(if self.is_root { variance.map(f64::sqrt) } else { variance }))
    }

    fn size(&self) -> usize {
        size_of::<Self>()
    }
}
