//! Reads the options that say when a scheduled view is refreshed.

use std::time::Duration;

use daybook_function::{CalendarLength, CalendarPeriods};
use daybook_query::{CreateView, SqlError};
use daybook_sql_catalog::REFRESH_OPTION;
use daybook_types::TimestampMs;
use daybook_value::calendar::DAY_MICROS;
use daybook_value::{Zone, interval_of_text};

pub(super) const OFFSET_OPTION: &str = "refresh_at";
/// The shortest interval between refreshes. Each refresh makes all members drop their cached plans.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const MONTH_DAYS_MIN: i64 = 28;

#[derive(Clone, Copy)]
pub(crate) enum RefreshTimes {
    /// This long after the start of the last refresh.
    After(Duration),
    /// At the start of each period.
    Calendar(CalendarPeriods),
}

impl RefreshTimes {
    pub fn of(view: &CreateView) -> Result<Self, SqlError> {
        let text = view.options.get(REFRESH_OPTION).map_or("", String::as_str);
        let offset = view.options.get(OFFSET_OPTION);
        let (length, days_min) = match (months_and_micros(text), offset) {
            (Some((0, micros)), None) if micros >= INTERVAL_MIN.as_micros() as i64 => {
                return Ok(Self::After(Duration::from_micros(micros.unsigned_abs())));
            }
            (Some((months @ 1.., 0)), _) => (CalendarLength::Months(months), months * MONTH_DAYS_MIN),
            (Some((0, micros @ 1..)), Some(_)) if micros % DAY_MICROS == 0 => {
                (CalendarLength::Days(micros / DAY_MICROS), micros / DAY_MICROS)
            }
            (_, None) => {
                return Err(SqlError::invalid_parameter(format!(
                    "refresh: {text:?} is not an interval of at least one second"
                ))
                .with_hint("use whole months, or days, hours, minutes and seconds, as in refresh = '5 minutes'"));
            }
            (_, Some(_)) => {
                return Err(SqlError::invalid_parameter(format!(
                    "refresh: {text:?} is not a number of days or months"
                ))
                .with_hint("refresh_at needs such an interval, as in refresh = '1 day', refresh_at = '02:00'"));
            }
        };

        let offset = offset.map_or("0", String::as_str);
        match months_and_micros(offset) {
            Some((0, offset_us @ 0..)) if offset_us / DAY_MICROS < days_min => {
                Ok(Self::Calendar(CalendarPeriods { length, offset_us, zone: Zone::named(view.time_zone()) }))
            }
            _ => Err(SqlError::invalid_parameter(format!(
                "refresh_at: {offset:?} is not a time within each period of {text}"
            ))
            .with_hint("write a time of day such as '02:00', or '2 days 02:00' for the third day of the period")),
        }
    }

    /// The time from `now` until the refresh that follows the one at `last`.
    pub fn remaining(self, last: TimestampMs, now: TimestampMs) -> Duration {
        match self {
            // After a clock was set back, the time of the last refresh can be far ahead.
            Self::After(interval) => interval.saturating_sub(Duration::from_millis(now.0.abs_diff(last.0))),
            Self::Calendar(periods) => {
                let [last_us, now_us] = [last, now].map(|time| time.0.saturating_mul(1000));
                let (start_us, end_us) = periods.around(now_us);
                Duration::from_micros(if last_us < start_us { 0 } else { end_us.abs_diff(now_us) })
            }
        }
    }

    /// The longest useful pause after a failure.
    pub fn pause_max(self) -> Duration {
        if let Self::After(interval) = self { interval } else { Duration::MAX }
    }
}

fn months_and_micros(text: &str) -> Option<(i64, i64)> {
    let interval = interval_of_text(text, "second").ok()?;
    let micros = i64::from(interval.days).checked_mul(DAY_MICROS)?.checked_add(interval.nanoseconds / 1000)?;
    Some((interval.months.into(), micros))
}
