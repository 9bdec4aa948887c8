//! [`CalendarPeriods`] divides time into months or days of one time zone, for windows and for schedules.

use daybook_value::Zone;
use daybook_value::calendar::{DAY_MICROS, civil, days_since_1970};

/// 1970-01-05 was a Monday.
const FIRST_MONDAY: i64 = 4;

/// Periods without gaps. Those of months are counted from January 1970, so that quarters and years are the usual ones. Those
/// of days are counted from a Monday.
#[derive(Clone, Copy, Debug)]
pub struct CalendarPeriods {
    pub length: CalendarLength,
    /// Each period begins this much after midnight of its first day, in local time.
    pub offset_us: i64,
    pub zone: Zone,
}

/// It must be positive.
#[derive(Clone, Copy, Debug)]
pub enum CalendarLength {
    Months(i64),
    Days(i64),
}

impl CalendarPeriods {
    /// The start and the end of the period that has the finite instant `time_us`.
    pub fn around(self, time_us: i64) -> (i64, i64) {
        let day = self.zone.local(time_us).saturating_sub(self.offset_us).div_euclid(DAY_MICROS);
        let number = match self.length {
            CalendarLength::Days(days) => (day - FIRST_MONDAY).div_euclid(days),
            CalendarLength::Months(months) => {
                let (year, month, _) = civil(day);
                ((year - 1970) * 12 + month - 1).div_euclid(months)
            }
        };

        // A start can be a local time that is skipped or repeated.
        let number = number - i64::from(self.start(number) > time_us) + i64::from(self.start(number + 1) <= time_us);
        (self.start(number), self.start(number + 1))
    }

    fn start(self, number: i64) -> i64 {
        let day = match self.length {
            CalendarLength::Days(days) => number * days + FIRST_MONDAY,
            CalendarLength::Months(months) => {
                let month = number * months;
                days_since_1970(1970 + month.div_euclid(12), month.rem_euclid(12) + 1, 1)
            }
        };
        self.zone.instant(day.saturating_mul(DAY_MICROS).saturating_add(self.offset_us))
    }
}
