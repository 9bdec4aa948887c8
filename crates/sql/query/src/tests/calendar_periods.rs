//! The periods of windows and schedules.

use daybook_function::{CalendarLength, CalendarPeriods};
use daybook_value::calendar::{HOUR_MICROS, MINUTE_MICROS};
use daybook_value::{Zone, timestamp_of_text};

fn instant(text: &str) -> i64 {
    timestamp_of_text(text, Some(Zone::named("UTC"))).unwrap()
}

#[test]
fn periods_follow_the_calendar_of_their_zone() {
    let zone = Zone::named("Europe/Berlin");
    for (length, offset_us, time, start, end) in [
        (CalendarLength::Months(1), 0, "2024-02-29 22:59", "2024-01-31 23:00", "2024-02-29 23:00"),
        (CalendarLength::Months(3), 0, "2024-02-29 23:00", "2023-12-31 23:00", "2024-03-31 22:00"),
        (CalendarLength::Months(12), 6 * HOUR_MICROS, "2025-01-01 04:00", "2024-01-01 05:00", "2025-01-01 05:00"),
        (CalendarLength::Days(7), 0, "2025-03-30 12:00", "2025-03-23 23:00", "2025-03-30 22:00"),
    ] {
        let periods = CalendarPeriods { length, offset_us, zone };
        assert_eq!(periods.around(instant(time)), (instant(start), instant(end)), "{length:?}");
    }
}

#[test]
fn each_time_is_in_its_period_when_the_start_is_skipped_or_repeated() {
    let zone = Zone::named("Europe/Berlin");
    let periods = CalendarPeriods { length: CalendarLength::Days(1), offset_us: 150 * MINUTE_MICROS, zone };
    for day in ["2025-03-29", "2025-10-25"] {
        for time in (0..300).map(|step| instant(day) + step * 10 * MINUTE_MICROS) {
            let (start, end) = periods.around(time);
            assert!((start..end).contains(&time) && periods.around(end).0 == end, "{time}");
        }
    }
}
