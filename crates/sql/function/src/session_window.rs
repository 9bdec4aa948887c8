//! `session_start(time, gap) OVER (PARTITION BY key ORDER BY time)`: the first time of the session that a row belongs to. A session
//! ends where the next row comes `gap` or more later.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, TimestampMicrosecondArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Field, FieldRef, IntervalMonthDayNanoType, IntervalUnit, TimeUnit, TimestampMicrosecondType,
};
use datafusion::common::{Result, exec_err, plan_err};
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{LimitEffect, PartitionEvaluator, Signature, Volatility, WindowUDF, WindowUDFImpl};
use datafusion::physical_plan::PhysicalExpr;

pub(super) fn session_start() -> Arc<WindowUDF> {
    Arc::new(WindowUDF::new_from_impl(SessionStart { signature: Signature::any(2, Volatility::Immutable) }))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct SessionStart {
    signature: Signature,
}

impl WindowUDFImpl for SessionStart {
    fn name(&self) -> &str {
        "session_start"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn partition_evaluator(&self, _args: PartitionEvaluatorArgs<'_>) -> Result<Box<dyn PartitionEvaluator>> {
        Ok(Box::new(Sessions))
    }

    fn field(&self, args: WindowUDFFieldArgs<'_>) -> Result<FieldRef> {
        let zone = match args.get_input_field(0).as_deref().map(Field::data_type) {
            Some(DataType::Timestamp(_, zone)) => zone.clone(),
            _ => return plan_err!("session_start takes a timestamp and an interval"),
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
            let (time, gap) = (times.value(row), gaps.value(row));
            let gap = (i64::from(gap.months) * 30 + i64::from(gap.days)) * 86_400_000_000 + gap.nanoseconds / 1000;
            let start = match session {
                Some((start, last)) if time - last < gap => start,
                _ => time,
            };
            session = Some((start, time));
            Some(start)
        });
        let starts: TimestampMicrosecondArray = starts.collect();
        Ok(Arc::new(starts.with_timezone_opt(zone)))
    }
}
