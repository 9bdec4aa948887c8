//! [`Zone`], a time zone: a region such as `Europe/Berlin`, an abbreviation, or a fixed offset. It converts between an
//! *instant*, which a `timestamptz` stores, and the *local time* that a clock in the zone shows. Where daylight saving
//! time skips or repeats a local time, it decides as PostgreSQL does.
//!
//! Offsets are seconds east of UTC.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::LazyLock;

use chrono::{DateTime, Offset, TimeZone};
use chrono_tz::{TZ_VARIANTS, Tz, TzOffset};

use crate::calendar::{DAY_MICROS, SECOND_MICROS, civil, days_of_month, days_since_1970};

/// Common abbreviations by their offset in minutes, with the meanings that PostgreSQL gives them by default.
const ABBREVIATIONS: [(i64, &str); 27] = [
    (0, "z utc gmt ut uct zulu wet"),
    (-600, "hst"),
    (-540, "akst"),
    (-480, "pst akdt"),
    (-420, "mst pdt"),
    (-360, "cst mdt"),
    (-300, "est cdt cot pet"),
    (-240, "ast edt"),
    (-210, "nst"),
    (-180, "adt brt"),
    (-150, "ndt"),
    (-120, "brst"),
    (60, "cet met mez bst wat"),
    (120, "cest mest mesz eet sast ist"),
    (180, "eest eat idt"),
    (240, "msd"),
    (300, "pkt"),
    (345, "npt"),
    (420, "ict"),
    (480, "hkt awst myt pht"),
    (540, "jst kst"),
    (570, "acst"),
    (600, "aest"),
    (630, "acdt"),
    (660, "aedt"),
    (720, "nzst"),
    (780, "nzdt"),
];
/// The last year for which the time zone database lists daylight saving changes.
const LISTED_YEAR_MAX: i64 = 2099;
/// The seconds since 1970 in which MSK meant four hours instead of three.
const MSK_FOUR_HOURS: std::ops::Range<i64> = 1_301_180_400..1_414_274_400;

/// Offsets are cached for *spans* of time. A span has 2^37 microseconds, which is 38 hours. No region changes its
/// offset twice within two days, so the offset is constant in a span if it is the same at both ends.
const SPAN_BITS: u32 = 37;
/// The spans of about two years.
const KNOWN_SPANS_MAX: usize = 512;

thread_local! {
    /// The rows of a table have similar times, and a search in the time zone database is slow.
    static KNOWN_SPANS: [Cell<Option<KnownSpan>>; KNOWN_SPANS_MAX] = const { [const { Cell::new(None) }; KNOWN_SPANS_MAX] };
}

#[derive(Clone, Copy)]
struct KnownSpan {
    region: Tz,
    number: i32,
    /// `None` if the offset changes in this span.
    offset_seconds: Option<i32>,
}

/// By lowercase name. An abbreviation hides a region of the same name, such as CET.
static ZONES: LazyLock<HashMap<String, Rule>> = LazyLock::new(|| {
    let mut zones: HashMap<_, _> =
        TZ_VARIANTS.iter().map(|zone| (zone.name().to_lowercase(), Rule::Region(*zone))).collect();
    for (minutes, names) in ABBREVIATIONS {
        zones.extend(names.split(' ').map(|name| (name.to_owned(), Rule::Fixed(minutes * 60))));
    }
    zones.insert("msk".to_owned(), Rule::Msk);
    zones.insert("sgt".to_owned(), Rule::Region(Tz::Asia__Singapore));
    zones
});

/// A time zone. Instants and local times are microseconds since 1970-01-01.
#[derive(Clone, Copy, Debug)]
pub struct Zone(Rule);

#[derive(Clone, Copy, Debug)]
enum Rule {
    Fixed(i64),
    Region(Tz),
    Msk,
}

impl Zone {
    pub const UTC: Self = Self::fixed(0);

    pub const fn fixed(offset_seconds: i64) -> Self {
        Self(Rule::Fixed(offset_seconds))
    }

    /// The zone of a session or an Arrow type: an IANA name or an ISO offset. Falls back to UTC, but sessions only accept
    /// valid zones.
    pub fn named(name: &str) -> Self {
        match name.parse() {
            Ok(Tz::UTC) => Self::UTC,
            Ok(region) => Self(Rule::Region(region)),
            Err(_) => Self::of_iso_offset(name).unwrap_or(Self::UTC),
        }
    }

    /// Reads an abbreviation, an IANA name, or a POSIX offset such as `UTC+2`, which is west of Greenwich. Ignores case.
    pub fn of_text(text: &str) -> Option<Self> {
        if let Some(rule) = ZONES.get(&text.to_ascii_lowercase()) {
            return Some(Self(*rule));
        }
        let offset = text.trim_start_matches(|c: char| c.is_ascii_alphabetic());
        offset.ends_with(|c: char| c.is_ascii_digit()).then_some(Self::fixed(-signed_seconds(offset, 167)?))
    }

    /// Reads `+2`, `-0330` or `+05:30:15`.
    pub fn of_iso_offset(text: &str) -> Option<Self> {
        let digits = text.strip_prefix(['+', '-']).filter(|digits| digits.starts_with(|c: char| c.is_ascii_digit()))?;
        if digits.len() > 2 && !digits.contains(':') {
            let (hours, minutes) = text.split_at_checked(text.len() - 2)?;
            return signed_seconds(&format!("{hours}:{minutes}"), 15).map(Self::fixed);
        }
        signed_seconds(text, 15).map(Self::fixed)
    }

    pub(crate) fn is_region(self) -> bool {
        matches!(self.0, Rule::Region(_))
    }

    #[inline]
    pub fn offset_seconds(self, instant: i64) -> i64 {
        match self.0 {
            Rule::Fixed(offset) => offset,
            Rule::Region(region) => region_offset(region, instant).into(),
            Rule::Msk => 3600 * (3 + i64::from(MSK_FOUR_HOURS.contains(&(instant / SECOND_MICROS)))),
        }
    }

    /// The difference between the greatest and the least offset from `first_year` on, in microseconds. Adding days to
    /// a time differs by at most this much from adding as many times 24 hours.
    pub fn offset_spread_us(self, first_year: i64) -> i64 {
        if let Rule::Fixed(_) = self.0 {
            return 0;
        }

        // Daylight saving time lasts for longer than four weeks, so these samples find it.
        let days = ((first_year - 1970) * 365..(LISTED_YEAR_MAX - 1970) * 365).step_by(28);
        let offsets: Vec<_> = days.map(|day| self.offset_seconds(day * DAY_MICROS)).collect();
        let extremes = offsets.iter().max().zip(offsets.iter().min());
        extremes.map_or(0, |(greatest, least)| (greatest - least) * SECOND_MICROS)
    }

    /// The name at that instant, such as `CEST` or `+03`.
    pub fn abbreviation(self, instant: i64) -> String {
        match self.0 {
            Rule::Fixed(0) => "UTC".to_owned(),
            Rule::Fixed(offset) => format!("{:+03}", offset / 3600),
            Rule::Region(region) => period(region, instant).to_string(),
            Rule::Msk => "MSK".to_owned(),
        }
    }

    /// The local time of a finite instant. Saturates.
    #[inline]
    pub fn local(self, instant: i64) -> i64 {
        instant.saturating_add(self.offset_seconds(instant) * SECOND_MICROS)
    }

    /// The instant of a finite local time. A skipped time has the offset before the change, and a repeated time the offset
    /// after it. Saturates.
    #[inline]
    pub fn instant(self, local: i64) -> i64 {
        let with = |offset: i64| local.saturating_sub(offset * SECOND_MICROS);
        let after = self.offset_seconds(local.saturating_add(DAY_MICROS));
        if self.offset_seconds(with(after)) == after {
            return with(after);
        }
        let instant = with(self.offset_seconds(local.saturating_sub(DAY_MICROS)));
        if let Rule::Msk = self.0 { with(self.offset_seconds(instant)) } else { instant }
    }
}

fn region_offset(region: Tz, instant: i64) -> i32 {
    let search = |instant: i64| period(region, instant).fix().local_minus_utc();
    let number = (instant >> SPAN_BITS) as i32;

    let constant = KNOWN_SPANS.with(|spans| {
        let slot = &spans[number as usize % KNOWN_SPANS_MAX];
        if let Some(known) = slot.get().filter(|known| known.number == number && known.region == region) {
            return known.offset_seconds;
        }
        let first = search(instant >> SPAN_BITS << SPAN_BITS);
        let offset_seconds = (first == search(instant | ((1 << SPAN_BITS) - 1))).then_some(first);
        slot.set(Some(KnownSpan { region, number, offset_seconds }));
        offset_seconds
    });
    constant.unwrap_or_else(|| search(instant))
}

/// A year after the end of the database has the rules of a listed year with the same calendar.
fn period(region: Tz, mut instant: i64) -> TzOffset {
    let (year, ..) = civil(instant.div_euclid(DAY_MICROS));
    if year > LISTED_YEAR_MAX {
        let days_after = |other| days_since_1970(year, 1, 1) - days_since_1970(other, 1, 1);
        let is_alike = |other: &i64| days_after(*other) % 7 == 0 && days_of_month(*other, 2) == days_of_month(year, 2);
        instant -= (2000..=LISTED_YEAR_MAX).rfind(is_alike).map_or(0, days_after) * DAY_MICROS;
    }
    region.offset_from_utc_datetime(&DateTime::from_timestamp_micros(instant).unwrap_or_default().naive_utc())
}

/// Reads `[sign]hours[:minutes[:seconds]]`.
fn signed_seconds(text: &str, hours_max: i64) -> Option<i64> {
    let parts = text.strip_prefix(['+', '-']).unwrap_or(text).splitn(3, ':');
    let mut seconds = 0;
    for (part, (unit, max)) in parts.zip([(3600, hours_max), (60, 59), (1, 59)]) {
        seconds += unit * format!("0{part}").parse::<i64>().ok().filter(|number| *number <= max)?;
    }
    Some(if text.starts_with('-') { -seconds } else { seconds })
}

#[cfg(test)]
mod tests;
