//! PostgreSQL's `to_char` for numbers, and its reverse `to_number`, in the locale C. For example,
//! `to_char(1234.5, 'FM9,999.00')` gives `1,234.50`.
//!
//! In a pattern, `9` and `0` stand for digits, and other keywords place the sign, the decimal point and the separators.
//! The pattern is analyzed once, and then writes or reads each value.

use daybook_text::{SqlError, sqlstate};
use daybook_value::{Json, Numeric, Rounding, take};

use crate::overloads::{Answer, Datum, FunctionTable, Row};
use crate::patterns::{Case, Piece, Recent, cached, ordinal_suffix, pieces, roman};

const KEYWORDS: &str = ", . 0 9 B C D EEEE FM G L MI PL PR RN SG SP S TH V";
/// Limits the digits of a result.
const PATTERN_BYTES_MAX: usize = 1000;

/// Each row has a signature, and a closure that computes one result from the arguments in `row`.
pub(super) const TABLE: FunctionTable = &[
    ("to_char(numeric, text) text", of_decimal),
    ("to_char(float8, text) text", |row| of_float(row, f64::DIGITS)),
    ("to_char(real, text) text", |row| of_float(row, f32::DIGITS)),
    // The planner casts the result to numeric.
    ("to_number_text(text, text) text", |row| cached(&PATTERN, row.text(1), Numerals::parse)?.read(row.text(0))),
];

thread_local! {
    static PATTERN: Recent<Numerals> = Recent::default();
}

fn of_decimal(row: &Row<'_>) -> Answer {
    let text = row.text(0);
    let pattern = cached(&PATTERN, row.text(1), Numerals::parse)?;
    let number =
        text.parse::<Numeric>().ok().filter(|number| number.scale().is_some()).ok_or_else(|| not_finite(text))?;
    let shifted =
        |power: i32| number.times(&Numeric::new(1, -power)).round(pattern.scale as i32, Rounding::Nearest).to_string();
    if pattern.has("EEEE") {
        let (sign, point, _) = Json::significant_digits(text);
        let exponent = if sign == 0 { 0 } else { point - 1 };
        return Ok(scientific(&shifted(-exponent as i32), exponent));
    }
    pattern.write(&shifted(pattern.shift))
}

/// The fraction ends with the `digits` significant digits of the type.
fn of_float(row: &Row<'_>, digits: u32) -> Answer {
    let pattern = cached(&PATTERN, row.text(1), Numerals::parse)?;
    let number = row.float(0) * 10_f64.powi(pattern.shift);
    if !number.is_finite() || pattern.shift > 0 && digits == f32::DIGITS {
        return Err(not_finite(&row.float(0).to_string()));
    }
    if pattern.has("EEEE")
        && let Some((mantissa, exponent)) = format!("{number:.0$e}", pattern.scale).split_once('e')
    {
        return Ok(scientific(mantissa, exponent.parse().unwrap_or(0)));
    }
    let scale = pattern.scale.min((digits as usize).saturating_sub(format!("{:.0}", number.abs()).len()));
    pattern.write(&format!("{number:.scale$}"))
}

fn not_finite(text: &str) -> SqlError {
    SqlError::unsupported(format!("to_char cannot format {text:.80}"))
        .with_hint("pass a finite numeric or double precision value")
}

fn scientific(mantissa: &str, exponent: i64) -> Datum {
    format!("{}{mantissa}e{exponent:+03}", if mantissa.starts_with('-') { "" } else { " " }).into()
}

#[derive(Default)]
struct Numerals {
    pieces: Vec<Piece>,
    /// The keywords in order, with `.` for `D` and `,` for `G`.
    keywords: Vec<&'static str>,
    /// The number of digits before and after the decimal point, and after `V`.
    whole: usize,
    scale: usize,
    shift: i32,
    /// Leading zeros are written starting at this digit.
    zeros_from: Option<usize>,
    /// `FM` keeps this many digits of the fraction.
    zeros_to: usize,
    /// Whether `S` comes before a digit of the whole part.
    is_sign_first: bool,
}

impl Numerals {
    fn parse(pattern: &str) -> Answer<Self> {
        let unsupported = || SqlError::unsupported(format!("the number pattern \"{pattern:.80}\" is not supported"));
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(unsupported());
        }
        let mut own = Self::default();
        for mut piece in pieces(pattern, KEYWORDS) {
            if let Piece::Keyword(keyword, _) = &mut piece {
                *keyword = match *keyword {
                    "D" => ".",
                    "G" => ",",
                    other => other,
                };
                own.add(keyword)?;
            }
            own.pieces.push(piece);
        }
        let has_digits = own.whole + own.scale > 0;
        if own.has("RN") == has_digits && !own.keywords.is_empty()
            || own.keywords.iter().skip_while(|each| **each != "V").any(|each| matches!(*each, "0" | "S"))
        {
            return Err(unsupported());
        }
        Ok(own)
    }

    fn add(&mut self, keyword: &'static str) -> Answer<()> {
        let excluded: &[&str] = match keyword {
            "9" | "0" => &["PR"],
            "." => &[".", "V"],
            "V" => &["."],
            "S" | "PR" => &["S", "PR", "MI", "PL", "SG"],
            "MI" | "PL" | "SG" => &["S", "PR"],
            "EEEE" => &["S", "PR", "MI", "PL", "SG", "FM", "B", "RN", "V"],
            _ => &[],
        };
        if let Some(other) = excluded.iter().chain(&["EEEE"]).find(|other| self.has(other)) {
            return Err(SqlError::syntax(format!("\"{keyword}\" cannot follow \"{other}\" in a number pattern")));
        }
        if matches!(keyword, "9" | "0") && self.has(".") {
            self.scale += 1;
            self.zeros_to = if keyword == "0" { self.scale } else { self.zeros_to };
        } else if matches!(keyword, "9" | "0") {
            self.zeros_from = self.zeros_from.or((keyword == "0").then_some(self.whole));
            self.whole += 1;
            self.shift += i32::from(self.has("V"));
            self.is_sign_first = self.has("S");
        }
        self.keywords.push(keyword);
        Ok(())
    }

    fn has(&self, keyword: &str) -> bool {
        self.keywords.contains(&keyword)
    }

    /// The texts directly before the first digit and after the last one.
    fn signs(&self, is_negative: bool, space: &'static str) -> (&'static str, &'static str) {
        let sign = if is_negative { "-" } else { "+" };
        match is_negative {
            _ if self.is_sign_first => (sign, ""),
            _ if self.has("S") => ("", sign),
            _ if self.has("MI") || self.has("SG") => ("", ""),
            true if self.has("PR") => ("<", ">"),
            true => (sign, ""),
            false => (space, if self.has("PR") { space } else { "" }),
        }
    }

    /// What each digit and the point of the pattern show, with `None` for leading spaces. Shorter than the pattern if the
    /// number has fewer decimal places.
    fn shown_digits(&self, number: &str) -> Vec<Option<String>> {
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let shown = |digit: char| Some(digit.to_string());
        if whole.len() > self.whole {
            return format!("{}.{}", "#".repeat(self.whole), "#".repeat(fraction.len())).chars().map(shown).collect();
        }
        let kept = if self.has("FM") { fraction.trim_end_matches('0').len().max(self.zeros_to) } else { self.scale };
        let whole = if whole == "0" && kept > 0 && !fraction.is_empty() { "" } else { whole };
        let leading = (0..self.whole - whole.len())
            .map(|at| shown('0').filter(|_| self.zeros_from.is_some_and(|from| at >= from)));
        let point = (!fraction.is_empty()).then_some('.');
        let fraction =
            fraction.char_indices().map(|(at, digit)| if at < kept { shown(digit) } else { Some(String::new()) });
        leading.chain(whole.chars().chain(point).map(shown)).chain(fraction).collect()
    }

    /// `number` is already rounded.
    fn write(&self, number: &str) -> Answer {
        let is_negative = number.starts_with('-');
        let digits = number.trim_start_matches('-');
        let space = if self.has("FM") { "" } else { " " };
        let (mut before, after) = self.signs(is_negative, space);
        let shown_digits = self.shown_digits(digits);
        let count = shown_digits.len().min(self.whole + self.scale + usize::from(self.has(".")));
        let mut text = String::new();
        let mut at = 0;
        let mut follows_digit = false;
        for piece in &self.pieces {
            match *piece {
                Piece::Plain(character) | Piece::Quoted(character) => text.push(character),
                Piece::Keyword("9" | "0" | ".", _) => {
                    match shown_digits.get(at) {
                        // PostgreSQL omits the rest of the pattern, and with it a sign.
                        None if after.is_empty() => break,
                        None => {
                            return Err(SqlError::unsupported(format!(
                                "the pattern has more decimal places than {number}"
                            ))
                            .with_hint("cast it to numeric"));
                        }
                        Some(None) => text += space,
                        Some(Some(digit)) => {
                            text.extend([std::mem::take(&mut before), digit]);
                            follows_digit = !matches!(&**digit, "" | ".");
                        }
                    }
                    at += 1;
                    text += if at == count { after } else { "" };
                }
                Piece::Keyword(",", _) if follows_digit => text.push(','),
                Piece::Keyword("MI" | "SG", _) if is_negative => text.push('-'),
                Piece::Keyword("PL" | "SG", _) if !is_negative => text.push('+'),
                Piece::Keyword("," | "MI" | "PL", _) => text += space,
                Piece::Keyword("L", _) => text.push(' '),
                Piece::Keyword("TH", case) if !is_negative && !self.has(".") && digits.len() <= self.whole => {
                    text += &case.apply(ordinal_suffix(digits))
                }
                Piece::Keyword("RN", case) => text += &roman_numeral(number, case, 15 * space.len()),
                Piece::Keyword(..) => {}
            }
        }
        Ok(text.into())
    }

    /// Each digit position of the pattern reads one character, after an optional space and, before the first digit, a sign.
    fn read(&self, text: &str) -> Answer {
        if ["RN", "EEEE", "V"].iter().any(|keyword| self.has(keyword)) {
            return Err(SqlError::unsupported("to_number does not support RN, EEEE and V"));
        }
        let mut rest = text;
        let mut number = String::new();
        let mut sign = None;
        let next_if = |rest: &mut &str, test: &dyn Fn(char) -> bool| {
            rest.chars().next().filter(|next| test(*next)).inspect(|next| *rest = &rest[next.len_utf8()..])
        };
        let is_other = |c: char| !"0123456789.,+-".contains(c);
        for piece in &self.pieces {
            let keyword = if let Piece::Keyword(keyword, _) = piece { *keyword } else { "" };
            match keyword {
                "9" | "0" | "." => {
                    next_if(&mut rest, &|c| c == ' ');
                    if keyword != "." && sign.is_none() && matches!(&*number, "" | ".") {
                        sign = next_if(&mut rest, &|c| c == '-' || c == '+' || c == '<' && self.has("PR"));
                    }
                    let decimal_places = number.split_once('.').map(|(_, fraction)| fraction.len());
                    match next_if(&mut rest, &|_| true) {
                        Some('0'..='9') if decimal_places == Some(self.scale) => {}
                        Some(next)
                            if next.is_ascii_digit() || next == '.' && decimal_places.is_none() && self.has(".") =>
                        {
                            number.push(next);
                            sign = sign.or_else(|| next_if(&mut rest, &|c| self.has("S") && "+-".contains(c)));
                        }
                        Some(next @ ('+' | '-'))
                            if !number.is_empty() && ["MI", "PL", "SG"].iter().any(|each| self.has(each)) =>
                        {
                            sign = sign.or(Some(next))
                        }
                        _ => {}
                    }
                }
                "MI" | "PL" | "SG" => {
                    let next = next_if(&mut rest, &|c| {
                        is_other(c) || c == '-' && keyword != "PL" || c == '+' && keyword != "MI"
                    });
                    sign = next.filter(|next| !is_other(*next)).or(sign);
                }
                "," if !self.has("FM") => _ = next_if(&mut rest, &|c| c == ','),
                "L" => _ = next_if(&mut rest, &is_other),
                "TH" if !self.has(".") => _ = [(); 2].map(|()| next_if(&mut rest, &is_other)),
                "" => _ = next_if(&mut rest, &|_| true),
                _ => {}
            }
        }
        match number.trim_end_matches('.') {
            _ if self.pieces.is_empty() => Ok(Datum::Null),
            "" => Err(SqlError::new(
                sqlstate::INVALID_TEXT_REPRESENTATION,
                format!("\"{text:.80}\" has no digits where the pattern has them"),
            )),
            digits if take(&mut digits.trim_start_matches('0'), |c| c != '.').len() > self.whole => Err(SqlError::new(
                sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("\"{text:.80}\" has more digits than the pattern"),
            )),
            digits => Ok(format!("{}0{digits}", if matches!(sign, Some('-' | '<')) { "-" } else { "" }).into()),
        }
    }
}

fn roman_numeral(number: &str, case: Case, width: usize) -> String {
    let letters = number.parse().ok().filter(|number| (1..4000).contains(number)).map_or_else(|| "#".repeat(15), roman);
    format!("{:>width$}", case.apply(&letters))
}
