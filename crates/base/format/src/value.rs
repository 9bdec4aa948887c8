//! Parses the text of a record's field into a number, a boolean, a date, a time or bytes.
//!
//! Tables use this for the columns of JSON records, and the encoders of Avro and Protobuf for their input. Numbers are
//! parsed from their digits, without passing through a float, so a large integer or a decimal is never rounded on the
//! way.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE};
use daybook_types::calendar::{days_of_month, days_since_1970};
use daybook_types::is_space;

const MICROS_PER_SECOND: i64 = 1_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
/// More digits than a decimal holds, so nothing is lost by stopping there.
const EXPONENT_MAX: i64 = 1_000;
/// The last year that PostgreSQL supports in a date.
const YEAR_MAX: i64 = 5_874_897;

/// A number in digits: `digits × 10^-scale`.
struct Digits {
    is_negative: bool,
    digits: Vec<u8>,
    scale: i64,
}

impl Digits {
    fn read(text: &str) -> Option<Self> {
        let (mantissa, exponent) = match text.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, exponent.parse::<i64>().ok()?),
            None => (text, 0),
        };
        let (is_negative, unsigned) = match mantissa.as_bytes().first()? {
            b'-' => (true, &mantissa[1..]),
            b'+' => (false, &mantissa[1..]),
            _ => (false, mantissa),
        };
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all = || whole.bytes().chain(fraction.bytes());
        if whole.len() + fraction.len() == 0 || !all().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits: Vec<u8> = all().map(|byte| byte - b'0').skip_while(|digit| *digit == 0).collect();
        let scale = (fraction.len() as i64).checked_sub(exponent)?;
        Some(Self { is_negative, digits, scale })
    }

    /// The digits at another scale, rounded half away from zero as PostgreSQL does. `None`: far more than any decimal holds.
    fn at_scale(mut self, scale: i64) -> Option<(bool, Vec<u8>)> {
        let more = scale.checked_sub(self.scale)?;
        if self.digits.is_empty() {
            return Some((false, self.digits));
        }
        if more >= 0 {
            if more > EXPONENT_MAX {
                return None;
            }
            self.digits.extend(std::iter::repeat_n(0, more as usize));
            return Some((self.is_negative, self.digits));
        }
        let kept = (self.digits.len() as i64).saturating_add(more);
        if kept < 0 {
            return Some((false, Vec::new()));
        }
        let rounds_up = self.digits[kept as usize] >= 5;
        self.digits.truncate(kept as usize);
        if rounds_up {
            increment(&mut self.digits);
        }
        Some((self.is_negative, self.digits))
    }

    /// Whether it needs no more than `scale` decimal places.
    fn fits_scale(&self, scale: i64) -> bool {
        let fraction = self.scale.saturating_sub(scale).clamp(0, self.digits.len() as i64) as usize;
        self.digits[self.digits.len() - fraction..].iter().all(|digit| *digit == 0)
    }
}

fn increment(digits: &mut Vec<u8>) {
    for digit in digits.iter_mut().rev() {
        if *digit < 9 {
            *digit += 1;
            return;
        }
        *digit = 0;
    }
    digits.insert(0, 1);
}

/// A whole number; `5.0` and `5e3` are whole too.
pub fn integer(text: &str) -> Option<i64> {
    if let Ok(value) = text.parse() {
        return Some(value);
    }
    let digits = Digits::read(text).filter(|digits| digits.fits_scale(0))?;
    let (is_negative, digits) = digits.at_scale(0)?;
    let value = digits.iter().try_fold(0_i128, |value, digit| value.checked_mul(10)?.checked_add((*digit).into()))?;
    i64::try_from(if is_negative { -value } else { value }).ok()
}

pub fn float(text: &str) -> Option<f64> {
    // A value too large for a float is invalid, not infinity.
    if let Some(value) = text.parse().ok().filter(|value: &f64| value.is_finite()) {
        return Some(value);
    }
    match text.to_ascii_lowercase().as_str() {
        "nan" => Some(f64::NAN),
        "infinity" | "inf" => Some(f64::INFINITY),
        "-infinity" | "-inf" => Some(f64::NEG_INFINITY),
        _ => None,
    }
}

/// Parses a 32-bit float; `None` if the text is invalid or overflows. It is not converted from a double, which would
/// round twice.
pub fn real(text: &str) -> Option<f32> {
    text.parse().ok().filter(|value: &f32| value.is_finite() || float(text).is_some_and(|value| !value.is_finite()))
}

/// Whether a number changes if it is rounded to `scale` decimal places.
pub fn needs_rounding(text: &str, scale: i8) -> bool {
    let decimal_places = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    (decimal_places as i64 > scale.into() || text.contains(['e', 'E']))
        && Digits::read(text).is_some_and(|digits| !digits.fits_scale(scale.into()))
}

/// A decimal of at most 38 digits.
pub fn decimal128(text: &str, precision: u8, scale: i8) -> Option<i128> {
    short_decimal(text, precision, scale).or_else(|| long_decimal(text, precision, scale))
}

/// Fast path for typical decimals: the digits fit in a machine word, need no rounding and have no exponent.
fn short_decimal(text: &str, precision: u8, scale: i8) -> Option<i128> {
    const DIGITS_MAX: usize = 18;
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let mut value = 0_u64;
    let mut digits = 0;
    let mut fraction = None;
    if unsigned.len() > DIGITS_MAX + 1 {
        return None;
    }
    for byte in unsigned.bytes() {
        match byte {
            b'0'..=b'9' => {
                value = value * 10 + u64::from(byte - b'0');
                digits += 1;
                fraction = fraction.map(|count: u32| count + 1);
            }
            b'.' if fraction.is_none() => fraction = Some(0),
            _ => return None,
        }
    }
    let more = u32::try_from(scale).ok()?.checked_sub(fraction.unwrap_or(0))?;
    let value = i128::from(value) * 10_i128.checked_pow(more).filter(|_| more <= DIGITS_MAX as u32)?;
    let fits = digits > 0 && value < 10_i128.pow(precision.into());
    fits.then_some(if unsigned.len() < text.len() { -value } else { value })
}

fn long_decimal(text: &str, precision: u8, scale: i8) -> Option<i128> {
    let (is_negative, digits) = Digits::read(text)?.at_scale(scale.into())?;
    if digits.len() > precision.into() {
        return None;
    }
    let value = digits.iter().try_fold(0_i128, |value, digit| value.checked_mul(10)?.checked_add((*digit).into()))?;
    Some(if is_negative { -value } else { value })
}

/// A decimal of any precision, as the text of the integer `value × 10^scale`.
pub fn unscaled(text: &str, precision: usize, scale: i64) -> Option<String> {
    let (is_negative, digits) = Digits::read(text)?.at_scale(scale)?;
    let start = if is_negative { "-0" } else { "0" };

    (digits.len() <= precision)
        .then(|| start.chars().chain(digits.iter().map(|digit| char::from(b'0' + digit))).collect())
}

/// Parses a boolean in any spelling that PostgreSQL accepts.
pub fn boolean(text: &str) -> Option<bool> {
    let of_lowercase = |text: &str| match text {
        "t" | "true" | "y" | "yes" | "on" | "1" => Some(true),
        "f" | "false" | "n" | "no" | "off" | "0" => Some(false),
        _ => None,
    };
    of_lowercase(text).or_else(|| of_lowercase(&text.trim_matches(is_space).to_ascii_lowercase()))
}

/// Parses a date such as `2024-02-29` into days since 1970. Ignores a trailing time.
pub fn date(text: &str) -> Option<i32> {
    match text {
        "infinity" => return Some(i32::MAX),
        "-infinity" => return Some(i32::MIN),
        _ => {}
    }
    let mut reader = TimeReader::new(text);
    let days = reader.date()?;
    if !reader.is_at_end() {
        reader.separator()?;
        reader.time()?;
        reader.zone()?;
        reader.at_end()?;
    }
    i32::try_from(days).ok()
}

/// Parses a time such as `13:30:00.5` into microseconds since midnight.
pub fn time(text: &str) -> Option<i64> {
    let mut reader = TimeReader::new(text);
    let micros = reader.time()?;
    reader.at_end()?;
    (!reader.is_bc).then_some(micros)
}

/// Parses an ISO 8601 timestamp into its local time in microseconds since 1970 and its UTC offset, if given.
pub fn timestamp(text: &str) -> Option<(i64, Option<i64>)> {
    match text {
        "infinity" => return Some((i64::MAX, None)),
        "-infinity" => return Some((i64::MIN, None)),
        _ => {}
    }
    let mut reader = TimeReader::new(text);
    let days = reader.date()?;
    let mut micros = 0;
    let mut zone = None;
    if !reader.is_at_end() {
        reader.separator()?;
        micros = reader.time()?;
        zone = reader.zone()?;
        reader.at_end()?;
    }
    let shown =
        days.checked_mul(SECONDS_PER_DAY * MICROS_PER_SECOND)?.checked_add(micros).filter(|shown| *shown < i64::MAX)?;
    Some((shown, zone.map(|seconds| seconds * MICROS_PER_SECOND)))
}

/// Months, days and nanoseconds of a duration in ISO 8601: `P1Y2M3W4DT5H6M7.5S`.
pub fn iso_interval(text: &str) -> Option<(i32, i32, i64)> {
    const SECOND_NANOS: i64 = 1_000_000_000;
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let mut rest = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let mut months = 0_i64;
    let mut days = 0_i64;
    let mut nanos = 0_i64;
    let mut is_time = false;
    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix('T').filter(|_| !is_time) {
            rest = after;
            is_time = true;
        }
        let (number, after) = rest.split_at(rest.find(|c: char| c.is_ascii_alphabetic())?);
        let (unit, after) = after.split_at(1);
        let times = |factor: i64| number.parse::<i64>().ok()?.checked_mul(factor);
        match (unit, is_time) {
            ("Y", false) => months = months.checked_add(times(12)?)?,
            ("M", false) => months = months.checked_add(times(1)?)?,
            ("W", false) => days = days.checked_add(times(7)?)?,
            ("D", false) => days = days.checked_add(times(1)?)?,
            ("H", true) => nanos = nanos.checked_add(times(3600 * SECOND_NANOS)?)?,
            ("M", true) => nanos = nanos.checked_add(times(60 * SECOND_NANOS)?)?,
            ("S", true) => {
                let seconds = decimal128(number, 18, 9)?;
                nanos = nanos.checked_add(i64::try_from(seconds).ok()?)?;
            }
            _ => return None,
        }
        rest = after;
    }
    let signed = |part: i64| part.checked_mul(sign);
    Some((signed(months)?.try_into().ok()?, signed(days)?.try_into().ok()?, signed(nanos)?))
}

/// Months, days and microseconds of a duration in ISO 8601, or as PostgreSQL and the Avro decoder write it.
pub(crate) fn duration(text: &str) -> Option<(i64, i64, i64)> {
    if let Some((months, days, nanos)) = iso_interval(text) {
        return Some((months.into(), days.into(), nanos / 1000));
    }

    let micros_of = |seconds: &str| decimal128(seconds, 18, 6);
    let mut words = text.split(' ');
    let mut months = 0_i128;
    let mut days = 0_i128;
    let mut micros = 0_i128;
    while let Some(number) = words.next() {
        let whole = || number.parse::<i64>().ok().map(i128::from);
        match words.next().map(|unit| unit.trim_end_matches('s')) {
            Some("year") => months += whole()? * 12,
            Some("mon" | "month") => months += whole()?,
            Some("day") => days += whole()?,
            Some("second") => micros += micros_of(number)?,
            Some(_) => return None,
            None => {
                let (hours, rest) = number.split_once(':')?;
                let (minutes, seconds) = rest.split_once(':')?;
                let length = (micros_of(hours)?.abs() * 60 + micros_of(minutes)?) * 60 + micros_of(seconds)?;
                micros += if number.starts_with('-') { -length } else { length };
            }
        }
    }
    Some((months.try_into().ok()?, days.try_into().ok()?, micros.try_into().ok()?))
}

/// The number times `10^decimal_places`, rounded to an integer. With 3 places, it converts milliseconds into microseconds.
pub fn scaled(text: &str, decimal_places: i64) -> Option<i64> {
    if let (Ok(number), Ok(decimal_places)) = (text.parse::<i64>(), u32::try_from(decimal_places)) {
        return number.checked_mul(10_i64.checked_pow(decimal_places)?);
    }
    let (is_negative, digits) = Digits::read(text)?.at_scale(decimal_places)?;
    let value = digits.iter().try_fold(0_i64, |value, digit| value.checked_mul(10)?.checked_add((*digit).into()))?;
    Some(if is_negative { -value } else { value })
}

/// Bytes: `\x` and hexadecimal digits as PostgreSQL writes them, or base64 as Kafka's converters do.
pub fn bytes(text: &str) -> Option<Vec<u8>> {
    if let Some(digits) = text.strip_prefix("\\x") {
        let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
        let pair = |pair: &[u8]| match pair {
            [high, low] => Some(digit(*high)? << 4 | digit(*low)?),
            _ => None,
        };
        return digits.as_bytes().chunks(2).map(pair).collect();
    }
    STANDARD.decode(text).or_else(|_| STANDARD_NO_PAD.decode(text)).or_else(|_| URL_SAFE.decode(text)).ok()
}

struct TimeReader<'t> {
    bytes: &'t [u8],
    at: usize,
    is_bc: bool,
}

impl<'t> TimeReader<'t> {
    #[inline(always)]
    fn new(text: &'t str) -> Self {
        let text =
            if matches!(text.as_bytes(), [b'0'..=b'9', .., b'0'..=b'Z']) { text } else { text.trim_matches(is_space) };
        let without_era = text.strip_suffix(" BC");
        Self { bytes: without_era.unwrap_or(text).as_bytes(), at: 0, is_bc: without_era.is_some() }
    }

    #[inline(always)]
    fn date(&mut self) -> Option<i64> {
        let year = self.digits(4, 7).filter(|year| (1..=YEAR_MAX).contains(year))?;
        let year = if self.is_bc { 1 - year } else { year };
        self.take(b'-')?;
        let month = self.digits(2, 2)?;
        self.take(b'-')?;
        let day = self.digits(2, 2)?;
        ((1..=12).contains(&month) && (1..=days_of_month(year, month)).contains(&day))
            .then(|| days_since_1970(year, month, day))
    }

    #[inline(always)]
    fn separator(&mut self) -> Option<()> {
        self.take(b'T').or_else(|| self.take(b't')).or_else(|| self.take(b' '))
    }

    #[inline(always)]
    fn time(&mut self) -> Option<i64> {
        let hour = self.digits(2, 2)?;
        self.take(b':')?;
        let minute = self.digits(2, 2)?;
        let second = if self.take(b':').is_some() { self.digits(2, 2)? } else { 0 };
        let micros = if self.take(b'.').is_some() { self.fraction()? } else { 0 };
        let is_end_of_day = hour == 24 && minute + second + micros == 0;
        // A leap second is the next minute's first, as in PostgreSQL.
        (hour < 24 && minute < 60 && second <= 60 || is_end_of_day)
            .then_some((hour * 3600 + minute * 60 + second) * MICROS_PER_SECOND + micros)
    }

    /// The offset in seconds east of UTC, or `Some(None)` if there is no offset.
    fn zone(&mut self) -> Option<Option<i64>> {
        self.take(b' ');
        if self.is_at_end() {
            return Some(None);
        }
        if self.take(b'Z').or_else(|| self.take(b'z')).is_some() {
            return Some(Some(0));
        }
        let sign = if self.take(b'+').is_some() { 1 } else { self.take(b'-').map(|()| -1)? };
        let hours = self.digits(2, 2)?;
        let minutes = if self.is_at_end() {
            0
        } else {
            self.take(b':');
            self.digits(2, 2)?
        };
        (hours < 16 && minutes < 60).then_some(Some(sign * (hours * 3600 + minutes * 60)))
    }

    /// Microseconds; further digits are rounded.
    #[inline(always)]
    fn fraction(&mut self) -> Option<i64> {
        let start = self.at;
        let micros = self.digits(1, 6)? * [100_000, 10_000, 1000, 100, 10, 1][self.at - start - 1];
        let rounds_up = matches!(self.bytes.get(self.at), Some(b'5'..=b'9'));
        while self.bytes.get(self.at).is_some_and(u8::is_ascii_digit) {
            self.at += 1;
        }
        Some(micros + i64::from(rounds_up))
    }

    #[inline(always)]
    fn digits(&mut self, min: usize, max: usize) -> Option<i64> {
        let mut value = 0;
        let mut count = 0;
        while count < max && self.bytes.get(self.at).is_some_and(u8::is_ascii_digit) {
            value = value * 10 + i64::from(self.bytes[self.at] - b'0');
            self.at += 1;
            count += 1;
        }
        (count >= min).then_some(value)
    }

    #[inline(always)]
    fn take(&mut self, byte: u8) -> Option<()> {
        (self.bytes.get(self.at) == Some(&byte)).then(|| self.at += 1)
    }

    fn is_at_end(&self) -> bool {
        self.at == self.bytes.len()
    }

    fn at_end(&self) -> Option<()> {
        self.is_at_end().then_some(())
    }
}

#[cfg(test)]
mod tests;
