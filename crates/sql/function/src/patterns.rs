//! Splits the patterns of `to_char`, `to_timestamp` and `to_number` into keywords and text. For example, `YYYY-MM` is
//! the keyword `YYYY`, the text `-` and the keyword `MM`.
//!
//! The file also has what these functions share besides: a cache for the last parsed pattern, ordinal suffixes and
//! Roman numerals.

use std::cell::RefCell;
use std::rc::Rc;
use std::thread::LocalKey;

use crate::overloads::Answer;

/// A keyword is listed before its prefixes.
pub(super) const TIME_KEYWORDS: &str = "A.D. A.M. AD AM B.C. BC CC DAY DDD DD DY D FF1 FF2 FF3 FF4 FF5 FF6 FM FX HH24 HH12 HH IDDD ID \
    IW IYYY IYY IY I J MI MM MONTH MON MS OF P.M. PM Q RM SSSSS SSSS SS TM TZH TZM TZ US WW W Y,YYY YYYY YYY YY Y";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Piece {
    /// In upper case, with the case in which it was written.
    Keyword(&'static str, Case),
    Plain(char),
    Quoted(char),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Case {
    Upper,
    Lower,
    Capitalized,
}

impl Case {
    pub fn apply(self, capitalized: &str) -> String {
        match self {
            Self::Upper => capitalized.to_uppercase(),
            Self::Lower => capitalized.to_lowercase(),
            Self::Capitalized => capitalized.to_owned(),
        }
    }
}

/// The most recent text with its parsed form. A pattern is usually the same in all rows.
pub(super) type Recent<T> = RefCell<Option<(String, Rc<T>)>>;

pub(super) fn cached<T>(
    recent: &'static LocalKey<Recent<T>>,
    text: &str,
    parse: fn(&str) -> Answer<T>,
) -> Answer<Rc<T>> {
    recent.with_borrow_mut(|recent| match recent {
        Some((known, parsed)) if known == text => Ok(Rc::clone(parsed)),
        _ => Ok(Rc::clone(&recent.insert((text.to_owned(), Rc::new(parse(text)?))).1)),
    })
}

/// `keywords` are separated by spaces. `TH` is also a keyword if it follows one.
pub(super) fn pieces(pattern: &str, keywords: &'static str) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut rest = pattern;
    let mut is_quoted = false;
    let mut suffix = None;
    loop {
        let written = |keyword: &'static str| match rest
            .get(..keyword.len())
            .filter(|here| here.eq_ignore_ascii_case(keyword))?
        {
            here if here == keyword => Some((keyword, Case::Upper)),
            "Month" | "Mon" | "Day" | "Dy" => Some((keyword, Case::Capitalized)),
            here => (here == keyword.to_lowercase()).then_some((keyword, Case::Lower)),
        };
        if !is_quoted && let Some((keyword, case)) = keywords.split(' ').chain(suffix.take()).find_map(written) {
            pieces.push(Piece::Keyword(keyword, case));
            rest = &rest[keyword.len()..];
            suffix = (!matches!(keyword, "TH" | "FM" | "TM")).then_some("TH");
            continue;
        }
        let mut characters = rest.chars();
        match characters.next() {
            None => return pieces,
            Some('"') => is_quoted = !is_quoted,
            Some('\\') if is_quoted || rest.starts_with("\\\"") => {
                pieces.push(Piece::Quoted(characters.next().unwrap_or('\\')))
            }
            Some(other) => pieces.push(if is_quoted { Piece::Quoted(other) } else { Piece::Plain(other) }),
        }
        rest = characters.as_str();
    }
}

pub(super) fn ordinal_suffix(number: &str) -> &'static str {
    match number.as_bytes() {
        [.., b'1', _] => "th",
        [.., b'1'] => "st",
        [.., b'2'] => "nd",
        [.., b'3'] => "rd",
        _ => "th",
    }
}

pub(super) fn roman(mut number: i64) -> String {
    let values = [1000, 900, 500, 400, 100, 90, 50, 40, 10, 9, 5, 4, 1];
    let mut text = String::new();
    for (value, letters) in values.into_iter().zip("M CM D CD C XC L XL X IX V IV I".split(' ')) {
        text += &letters.repeat((number / value) as usize);
        number %= value;
    }
    text
}
