//! The offsets of regions.

use chrono::Offset;
use chrono_tz::Tz;

use super::{period, region_offset};
use crate::calendar::{DAY_MICROS, MINUTE_MICROS, days_since_1970};

#[test]
fn a_known_offset_is_that_of_the_database() {
    // Recife had daylight saving time for one week of October 2000. Apia skipped a day in December 2011.
    for (year, month) in [(1945, 9), (2000, 10), (2011, 12), (2024, 3), (2200, 10)] {
        let start = days_since_1970(year, month, 1) * DAY_MICROS;
        for regions in [[Tz::Europe__Berlin; 2], [Tz::America__Recife; 2], [Tz::Pacific__Apia, Tz::Europe__Berlin]] {
            for instant in (start..start + 32 * DAY_MICROS).step_by(30 * MINUTE_MICROS as usize) {
                for (region, instant) in regions.into_iter().zip([instant - 1, instant]) {
                    let expected = period(region, instant).fix().local_minus_utc();
                    assert_eq!(region_offset(region, instant), expected, "{region} at {instant}");
                }
            }
        }
    }
}
