//! Checks the value of `SET TimeZone`, and of the option `time_zone` of a materialized view, and converts it to the
//! name that Arrow uses. The two differ in the case of letters, and in the sign of an offset: PostgreSQL reads `+02:00`
//! as west of Greenwich.

use datafusion::arrow::array::timezone::Tz;
use daybook_query::SqlError;

/// The option `time_zone` of a materialized view, as Arrow names it. An offset with a sign is east of Greenwich, as
/// `SHOW TimeZone` writes it.
pub(crate) fn checked_time_zone(text: &str) -> Result<String, SqlError> {
    let is_offset = text.starts_with(['+', '-']) && text.parse::<Tz>().is_ok();
    zone(text).or_else(|| is_offset.then(|| text.to_owned())).ok_or_else(|| {
        SqlError::invalid_parameter(format!("time_zone: {text:?} is not a time zone"))
            .with_hint("use a name of the IANA database, such as Europe/Berlin")
    })
}

/// The zone as Arrow names it.
pub(super) fn zone(text: &str) -> Option<String> {
    let text = text.trim();
    if ["utc", "gmt", "z", "zulu", "etc/utc", "uct"].contains(&text.to_ascii_lowercase().as_str()) {
        return Some("UTC".to_owned());
    }
    if let Ok(hours) = text.parse::<i8>() {
        return (-15..=15)
            .contains(&hours)
            .then(|| format!("{}{:02}:00", if hours < 0 { '-' } else { '+' }, hours.abs()));
    }
    // PostgreSQL reads `+02:00` as west of Greenwich, and Arrow as east.
    if text.starts_with(['+', '-']) && text.contains(|digit| matches!(digit, '1'..='9')) {
        return None;
    }
    if text.parse::<Tz>().is_ok() {
        return Some(text.to_owned());
    }
    // PostgreSQL ignores the letter case of a name, so `america/new_york` is valid too.
    let mut names = chrono_tz::TZ_VARIANTS.iter().map(|zone| zone.name());
    names.find(|name| name.eq_ignore_ascii_case(text)).map(str::to_owned)
}
