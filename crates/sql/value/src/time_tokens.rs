//! Splits the text of a date, a time or an interval into tokens, as the first step of the parsers in `time_input.rs`
//! and `interval_input.rs`. For example, `1999-jan-08 04:05 pm` has a joined token, a clock and a word. Spaces and
//! other punctuation only separate tokens.

use daybook_types::is_space;

use crate::calendar::{MONTHS, WEEKDAYS};

/// No valid date, time or interval has more tokens than this.
const TOKENS_MAX: usize = 25;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Token<'a> {
    /// Digits with at most one point.
    Number(&'a str),
    /// `04:05:06.7`.
    Clock(&'a str),
    /// Parts joined by punctuation: `1999-jan-08`, `040506-08`, `europe/berlin`.
    Joined(&'a str),
    /// A sign, and the digits and punctuation after it.
    Signed(char, &'a str),
    Word(&'a str),
}

/// `text` must be in lower case.
pub(crate) fn tokens(text: &str) -> Option<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    let mut rest = text;
    loop {
        take(&mut rest, |c| is_space(c) || c.is_ascii_punctuation() && !"+-.".contains(c));
        let token = match rest.chars().next() {
            None => return Some(tokens),
            _ if tokens.len() == TOKENS_MAX => return None,
            Some('0'..='9' | '.') => numeric(&mut rest),
            Some('a'..='z') => alphabetic(&mut rest),
            Some(sign @ ('+' | '-')) => {
                rest = Some(rest[1..].trim_start_matches(is_space)).filter(|rest| rest.starts_with(is_digit))?;
                Token::Signed(sign, take(&mut rest, |c| is_digit(c) || ":.-".contains(c)))
            }
            Some(_) => return None,
        };
        tokens.push(token);
    }
}

fn numeric<'a>(rest: &mut &'a str) -> Token<'a> {
    let mut after = rest.trim_start_matches(is_digit).chars();
    match (after.next(), after.next()) {
        (Some(':'), _) => Token::Clock(take(rest, |c| is_digit(c) || c == ':' || c == '.')),
        (Some(joint @ ('-' | '/' | '.')), Some('0'..='9')) => {
            let text = take(rest, |c| is_digit(c) || c == joint);
            if text.matches('.').count() == 1 { Token::Number(text) } else { Token::Joined(text) }
        }
        (Some(joint @ ('-' | '/' | '.')), _) => Token::Joined(take(rest, |c| c.is_ascii_alphanumeric() || c == joint)),
        _ => Token::Number(take(rest, is_digit)),
    }
}

fn alphabetic<'a>(rest: &mut &'a str) -> Token<'a> {
    let mut after = *rest;
    let word = take(&mut after, |c| c.is_ascii_lowercase());
    let is_keyword = || {
        matches!(word, "t" | "j" | "jd" | "julian" | "y" | "d" | "h" | "m" | "s" | "am" | "pm" | "ad" | "bc")
            || month(word).is_some()
            || is_weekday(word)
    };
    if after.starts_with(['-', '/', '.']) || after.starts_with(|c| c == '+' || is_digit(c)) && !is_keyword() {
        return Token::Joined(take(rest, |c| c.is_ascii_alphanumeric() || "+-/_.:".contains(c)));
    }
    *rest = after;
    Token::Word(word)
}

pub(crate) fn month(word: &str) -> Option<i64> {
    let word = if word == "sept" { "sep" } else { word };
    MONTHS.iter().zip(1..).find(|(name, _)| is_name(name, word)).map(|(_, month)| month)
}

pub(crate) fn is_weekday(word: &str) -> bool {
    matches!(word, "tues" | "weds" | "thur" | "thurs") || WEEKDAYS.iter().any(|name| is_name(name, word))
}

fn is_name(name: &str, word: &str) -> bool {
    name.eq_ignore_ascii_case(word) || name[..3].eq_ignore_ascii_case(word)
}

pub(crate) fn is_digit(character: char) -> bool {
    character.is_ascii_digit()
}

/// Removes and returns the leading characters that pass the test.
pub fn take<'a>(rest: &mut &'a str, test: impl Fn(char) -> bool) -> &'a str {
    let (taken, after) = rest.split_at(rest.find(|c| !test(c)).unwrap_or(rest.len()));
    *rest = after;
    taken
}
