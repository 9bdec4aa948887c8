//! Parses the text of a date, a time or a timestamp in the many forms that PostgreSQL accepts, such as
//! `2026-01-31 12:00+01`, `January 31, 2026` and `20260131`.
//!
//! It follows "Date/Time Input Interpretation" in PostgreSQL's documentation. `time_tokens.rs` splits the text, and
//! each token then sets some of the `Parts`. An ambiguous date such as `1/2/2026` is read as month, day, year.

use daybook_types::is_space;

use crate::TimeError::{self, Field, Range, Syntax};
use crate::Zone;
use crate::calendar::{
    DATES, DAY_MICROS, HOUR_MICROS, JULIAN_1970, SECOND_MICROS, TIMESTAMPS, clock_micros, days_of_date,
};
use crate::time_tokens::{Token, is_digit, is_weekday, month, take, tokens};

type Result<T> = std::result::Result<T, TimeError>;

/// Parses a date into days since 1970-01-01. The infinities are `i64::MAX` and `i64::MIN`.
pub fn date_of_text(text: &str) -> Result<i64> {
    if let Some(days) = special(text) {
        return Ok(days);
    }
    let parts = Parts::read(text, false)?;
    parts.micros()?;
    Some(parts.days()?).filter(|days| DATES.contains(days)).ok_or(Range)
}

/// Parses a time into microseconds since midnight, up to 24 hours.
pub fn time_of_text(text: &str) -> Result<i64> {
    let parts = Parts::read(text, true)?;
    if parts.has_date_part() || parts.zone.is_some_and(Zone::is_region) {
        parts.days()?;
    }
    parts.clock.ok_or(Syntax)?;
    Some(parts.micros()?).filter(|micros| *micros <= DAY_MICROS).ok_or(Field)
}

/// Parses a timestamp into microseconds since 1970-01-01. The infinities are `i64::MAX` and `i64::MIN`.
///
/// `session` is the zone of a text that names none. Without it, the result is a local time, and a zone in the text is
/// ignored.
pub fn timestamp_of_text(text: &str, session: Option<Zone>) -> Result<i64> {
    if let Some(micros) = special(text) {
        return Ok(micros);
    }
    let parts = Parts::read(text, false)?;
    let local = parts.days()?.saturating_mul(DAY_MICROS).checked_add(parts.micros()?).ok_or(Range)?;
    let time = session.map_or(local, |session| parts.zone.unwrap_or(session).instant(local));
    Some(time).filter(|time| TIMESTAMPS.contains(time)).ok_or(Range)
}

fn special(text: &str) -> Option<i64> {
    let words = [("epoch", 0), ("infinity", i64::MAX), ("+infinity", i64::MAX), ("-infinity", i64::MIN)];
    words.into_iter().find(|(word, _)| word.eq_ignore_ascii_case(text.trim_matches(is_space))).map(|(_, value)| value)
}

/// What the text has named so far. Each part can be named once.
#[derive(Default)]
struct Parts {
    is_time_only: bool,
    /// The year, and the number of digits with which it was written.
    year: Option<(i64, usize)>,
    month: Option<i64>,
    is_month_named: bool,
    day: Option<i64>,
    /// Days after the date, for a day of the year or a Julian day.
    more_days: i64,
    weekday: Option<()>,
    is_bc: Option<bool>,
    /// The hour, and the microseconds after it.
    clock: Option<(i64, i64)>,
    is_pm: Option<bool>,
    zone: Option<Zone>,
}

impl Parts {
    fn read(text: &str, is_time_only: bool) -> Result<Self> {
        let text = text.to_ascii_lowercase();
        let tokens = tokens(&text).ok_or(Syntax)?;
        let mut parts = Self { is_time_only, ..Self::default() };
        let mut rest = &tokens[..];
        if let [Token::Joined(date), Token::Clock(_), ..] = rest {
            parts.date(date)?;
            rest = &rest[1..];
        }
        while let Some((token, after)) = rest.split_first() {
            rest = after;
            match (*token, after.first()) {
                (Token::Word("j" | "jd" | "julian"), Some(Token::Number(day) | Token::Joined(day))) => {
                    parts.julian(day)?;
                    rest = &rest[1..];
                }
                (Token::Word("t"), Some(Token::Number(_) | Token::Clock(_) | Token::Joined(_))) if parts.has_date() => {
                }
                (Token::Word(word), _) => parts.word(word)?,
                (Token::Number(digits), _) => parts.number(digits)?,
                (Token::Clock(clock), _) => parts.clock(clock)?,
                (Token::Signed(sign, digits), _) => parts.offset(&format!("{sign}{digits}"))?,
                (Token::Joined(date), _) if !is_time_only && parts.month.and(parts.day).is_none() => {
                    parts.date(date)?
                }
                (Token::Joined(clock), _) if clock.starts_with(is_digit) => {
                    let clock = parts.without_offset(clock)?;
                    parts.packed_clock(clock)?;
                }
                (Token::Joined(zone), _) => set(&mut parts.zone, Zone::of_text(zone).ok_or(TimeError::Zone)?)?,
            }
        }
        Ok(parts)
    }

    fn has_date(&self) -> bool {
        self.is_time_only || self.year.and(self.month).and(self.day).is_some()
    }

    fn has_date_part(&self) -> bool {
        self.year.is_some() || self.month.or(self.day).is_some()
    }

    fn word(&mut self, word: &str) -> Result<()> {
        match (word, month(word)) {
            ("at" | "on", _) => Ok(()),
            ("am" | "pm", _) => set(&mut self.is_pm, word == "pm"),
            ("ad" | "bc", _) => set(&mut self.is_bc, word == "bc"),
            ("allballs", _) => set(&mut self.clock, (0, 0)).and(set(&mut self.zone, Zone::UTC)),
            ("now" | "today" | "tomorrow" | "yesterday", _) => Err(TimeError::Relative),
            (_, Some(month)) if !self.is_time_only => {
                // In `8 January`, the number was taken for the month.
                if !self.is_month_named && self.day.is_none() {
                    self.day = self.month.take_if(|number| (1..=31).contains(number));
                }
                self.is_month_named = true;
                set(&mut self.month, month)
            }
            _ if is_weekday(word) && !self.is_time_only => set(&mut self.weekday, ()),
            _ => set(&mut self.zone, Zone::of_text(word).ok_or(Syntax)?),
        }
    }

    fn number(&mut self, digits: &str) -> Result<()> {
        if self.has_date() || digits.contains('.') && self.has_date_part() {
            self.packed_clock(digits)
        } else if digits.contains('.') {
            self.date(digits)
        } else if digits.len() >= 6 && (!self.has_date_part() || self.clock.is_none()) {
            let packed = integer(digits)?;
            set(&mut self.year, (packed / 10_000, digits.len() - 4))?;
            set(&mut self.month, packed / 100 % 100).and(set(&mut self.day, packed % 100))
        } else {
            self.date_part(digits)
        }
    }

    /// A whole date. The name of the month is read first, wherever it is.
    fn date(&mut self, text: &str) -> Result<()> {
        if self.clock.is_some() || self.weekday.is_some() || self.is_bc.or(self.is_pm).is_some() {
            return Err(Syntax);
        }
        let parts = || text.split(['-', '/', '.']).filter(|part| !part.is_empty());
        self.is_month_named = false;
        for name in parts().filter(|part| !part.starts_with(is_digit)) {
            set(&mut self.month, month(name).ok_or(Syntax)?)?;
            self.is_month_named = true;
        }
        parts().filter(|part| part.starts_with(is_digit)).try_for_each(|digits| self.date_part(digits))?;
        if self.has_date() { Ok(()) } else { Err(Syntax) }
    }

    fn date_part(&mut self, digits: &str) -> Result<()> {
        let number = integer(digits)?;
        let length = digits.len();
        match (self.year, self.month, self.day) {
            (Some(_), None, None) if length == 3 && (1..=366).contains(&number) => {
                self.month = Some(1);
                self.day = Some(1);
                self.more_days = number - 1;
            }
            (None, month, None) if length > 2 && (month.is_none() || self.is_month_named) => {
                self.year = Some((number, length))
            }
            (_, None, _) => self.month = Some(number),
            (_, _, None) => self.day = Some(number),
            _ => set(&mut self.year, (number, length))?,
        }
        Ok(())
    }

    fn julian(&mut self, text: &str) -> Result<()> {
        let mut rest = self.without_offset(text)?;
        self.more_days = integer(take(&mut rest, is_digit))? - JULIAN_1970;
        if !rest.is_empty() {
            let micros = (fraction(rest)? * DAY_MICROS as f64) as i64;
            set(&mut self.clock, (micros / HOUR_MICROS, micros % HOUR_MICROS))?;
        }
        set(&mut self.is_bc, false)?;
        set(&mut self.year, (1970, 4)).and(set(&mut self.month, 1)).and(set(&mut self.day, 1))
    }

    fn clock(&mut self, text: &str) -> Result<()> {
        let (whole, rest) = text.split_at(text.find('.').unwrap_or(text.len()));
        match whole.split(':').map(integer).collect::<Result<Vec<_>>>()?[..] {
            [hour, minute] if rest.is_empty() => self.set_clock(hour, minute, 0, rest),
            [minute, second] => self.set_clock(0, minute, second, rest),
            [hour, minute, second] => self.set_clock(hour, minute, second, rest),
            _ => Err(Syntax),
        }
    }

    /// `0405` or `040506.7`.
    fn packed_clock(&mut self, mut text: &str) -> Result<()> {
        let digits = take(&mut text, is_digit);
        let packed = match digits.len() {
            4 => integer(digits)? * 100,
            6 => integer(digits)?,
            _ => return Err(Syntax),
        };
        self.set_clock(packed / 10_000, packed / 100 % 100, packed % 100, text)
    }

    fn set_clock(&mut self, hour: i64, minute: i64, second: i64, rest: &str) -> Result<()> {
        let micros = second * SECOND_MICROS + (fraction(rest)? * 1e6).round_ties_even() as i64;
        let total = clock_micros(hour, minute, micros).filter(|_| second <= 60).ok_or(Field)?;
        set(&mut self.clock, (hour, total - hour * HOUR_MICROS))
    }

    fn offset(&mut self, text: &str) -> Result<()> {
        set(&mut self.zone, Zone::of_iso_offset(text).ok_or(TimeError::Offset)?)
    }

    /// Reads the offset in `040506-08`, if there is one.
    fn without_offset<'a>(&mut self, text: &'a str) -> Result<&'a str> {
        let Some(at) = text.find('-') else { return Ok(text) };
        self.offset(&text[at..]).map(|()| &text[..at])
    }

    fn days(&self) -> Result<i64> {
        let (Some((year, digits)), Some(month), Some(day)) = (self.year, self.month, self.day) else {
            return Err(Syntax);
        };
        let year = match year {
            _ if self.is_bc == Some(true) => -year,
            0..70 if digits <= 2 => year + 2000,
            _ if digits <= 2 => year + 1900,
            _ => year,
        };
        Ok(days_of_date(year, month, day).ok_or(Field)? + self.more_days)
    }

    fn micros(&self) -> Result<i64> {
        let (hour, micros) = self.clock.unwrap_or_default();
        match self.is_pm {
            None => Ok(hour * HOUR_MICROS + micros),
            Some(_) if hour > 12 => Err(Field),
            Some(is_pm) => Ok((hour % 12 + 12 * i64::from(is_pm)) * HOUR_MICROS + micros),
        }
    }
}

fn set<T>(part: &mut Option<T>, value: T) -> Result<()> {
    part.replace(value).map_or(Ok(()), |_| Err(Syntax))
}

fn integer(digits: &str) -> Result<i64> {
    if digits.is_empty() || !digits.chars().all(is_digit) {
        return Err(Syntax);
    }
    digits.parse::<i32>().map(i64::from).map_err(|_| Field)
}

/// Reads `.25`, or nothing.
fn fraction(text: &str) -> Result<f64> {
    if text.is_empty() { Ok(0.0) } else { text.parse().ok().filter(|part| (0.0..=1.0).contains(part)).ok_or(Syntax) }
}
