//! Session windows, which group the rows of one key that follow each other closely, such as the clicks of one visit.
//! `session_start(time, gap) OVER (PARTITION BY key ORDER BY time)` is the first time of the session that a row belongs
//! to. A session ends where the next row comes `gap` or more later.
//!
//! The table function `SESSION` uses [`SESSION_START`] and [`SESSION_END`], whose gap is constant and has no months.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, TimestampMicrosecondArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Field, FieldRef, IntervalMonthDayNanoType, IntervalUnit, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::cast::as_timestamp_microsecond_array;
use datafusion::common::{Result, ScalarValue, exec_err, plan_err};
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{LimitEffect, PartitionEvaluator, Signature, Volatility, WindowUDF, WindowUDFImpl};
use datafusion::physical_plan::PhysicalExpr;

use crate::tumble_hop::{fixed_length_us, positive};

pub const SESSION_START: &str = "session_window_start";
/// The last time of the session plus the gap.
pub const SESSION_END: &str = "session_window_end";

pub(super) fn functions() -> [Arc<WindowUDF>; 3] {
    let function = |name| SessionBound { name, signature: Signature::any(2, Volatility::Immutable) };
    ["session_start", SESSION_START, SESSION_END].map(|name| Arc::new(WindowUDF::new_from_impl(function(name))))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct SessionBound {
    name: &'static str,
    signature: Signature,
}

impl WindowUDFImpl for SessionBound {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn partition_evaluator(&self, _args: PartitionEvaluatorArgs<'_>) -> Result<Box<dyn PartitionEvaluator>> {
        Ok(match self.name {
            SESSION_START | SESSION_END => Box::new(SessionWindows { is_end: self.name == SESSION_END }),
            _ => Box::new(Sessions),
        })
    }

    fn field(&self, args: WindowUDFFieldArgs<'_>) -> Result<FieldRef> {
        let zone = match args.get_input_field(0).as_deref().map(Field::data_type) {
            Some(DataType::Timestamp(_, zone)) => zone.clone(),
            _ => return plan_err!("a session window takes a timestamp and an interval"),
        };
        Ok(Arc::new(Field::new(args.name(), DataType::Timestamp(TimeUnit::Microsecond, zone), true)))
    }

    fn limit_effect(&self, _args: &[Arc<dyn PhysicalExpr>]) -> LimitEffect {
        LimitEffect::Unknown
    }
}

#[derive(Debug)]
struct Sessions;

impl PartitionEvaluator for Sessions {
    fn evaluate_all(&mut self, values: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        let zone = match values[0].data_type() {
            DataType::Timestamp(_, zone) => zone.clone(),
            other => return exec_err!("session_start takes a timestamp, not {other}"),
        };
        let times = cast(&values[0], &DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))?;
        let times = times.as_primitive::<TimestampMicrosecondType>();
        let gaps = cast(&values[1], &DataType::Interval(IntervalUnit::MonthDayNano))?;
        let gaps = gaps.as_primitive::<IntervalMonthDayNanoType>();
        let mut session: Option<(i64, i64)> = None;
        let starts = (0..rows).map(|row| {
            if times.is_null(row) || gaps.is_null(row) {
                return None;
            }
            let time = times.value(row);
            let gap = gaps.value(row);
            let gap = (i64::from(gap.months) * 30 + i64::from(gap.days)) * 86_400_000_000 + gap.nanoseconds / 1000;
            let start = match session {
                Some((start, last)) if time.saturating_sub(last) < gap => start,
                _ => time,
            };
            session = Some((start, time));
            Some(start)
        });
        let starts: TimestampMicrosecondArray = starts.collect();
        Ok(Arc::new(starts.with_timezone_opt(zone)))
    }
}

#[derive(Debug)]
struct SessionWindows {
    is_end: bool,
}

impl PartitionEvaluator for SessionWindows {
    fn evaluate_all(&mut self, values: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        if rows == 0 {
            return Ok(Arc::clone(&values[0]));
        }

        let gap = positive(fixed_length_us(&ScalarValue::try_from_array(&values[1], 0)?)?.unwrap_or(0))?;
        let times = Vec::from_iter(as_timestamp_microsecond_array(&values[0])?);
        let sessions =
            times.chunk_by(|last, next| last.zip(*next).is_some_and(|(last, next)| next.saturating_sub(last) < gap));

        let bounds = sessions.flat_map(|session| {
            let end = session[session.len() - 1].map(|last| last.saturating_add(gap));
            std::iter::repeat_n(if self.is_end { end } else { session[0] }, session.len())
        });
        Ok(Arc::new(
            TimestampMicrosecondArray::from(Vec::from_iter(bounds)).with_data_type(values[0].data_type().clone()),
        ))
    }
}
