//! The calendar, compared with chrono.

use chrono::{DateTime, Datelike};

use super::{civil, days_of_month, days_since_1970};

#[test]
fn dates_agree_with_chrono() {
    for days in (-1_000_000..1_000_000).step_by(13) {
        let date = DateTime::from_timestamp(days * 86_400, 0).unwrap();
        let year = i64::from(date.year());
        let month = i64::from(date.month());
        let day = i64::from(date.day());
        assert_eq!(civil(days), (year, month, day));
        assert_eq!(days_since_1970(year, month, day), days);
        assert_eq!(days_of_month(year, month), i64::from(date.num_days_in_month()));
    }
}

#[test]
fn the_last_date_of_postgresql_round_trips() {
    assert_eq!(civil(days_since_1970(5_874_897, 12, 31)), (5_874_897, 12, 31));
}
