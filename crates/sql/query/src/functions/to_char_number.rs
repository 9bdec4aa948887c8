//! `to_char(number, pattern)` with PostgreSQL's patterns.

use datafusion::common::{Result, plan_err};

/// A parsed number pattern.
#[derive(Debug, Default)]
pub(super) struct Numerals {
    marks: Vec<Mark>,
    /// The number of digits before and after the decimal point.
    whole: usize,
    pub scale: usize,
    /// Leading zeros are written starting at this digit.
    zeros_from: Option<usize>,
    /// Whether FM is set. Without it, unused positions are padded with spaces.
    is_bare: bool,
    sign: Sign,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Mark {
    Digit {
        is_zero: bool,
    },
    Group,
    Point,
    /// The position of `S`, `MI`, `PL` or `SG`.
    Sign,
    Text(char),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sign {
    /// A minus sign before the first digit of a negative number.
    #[default]
    Minus,
    /// A minus or plus sign before the first digit.
    Either,
    Anchored,
    OnlyMinus,
    OnlyPlus,
    Brackets,
}

impl Numerals {
    pub fn parse(pattern: &str) -> Result<Self> {
        let mut numerals = Self::default();
        let mut rest = pattern;
        while let Some(first) = rest.chars().next() {
            let begins = |word: &str| rest.get(..word.len()).is_some_and(|begin| begin.eq_ignore_ascii_case(word));
            let (length, mark) = match first {
                '9' | '0' => (1, Some(Mark::Digit { is_zero: first == '0' })),
                '.' | 'D' | 'd' => (1, Some(Mark::Point)),
                ',' | 'G' | 'g' => (1, Some(Mark::Group)),
                '"' => {
                    let text = rest[1..].split('"').next().unwrap_or_default();
                    numerals.marks.extend(text.chars().map(Mark::Text));
                    ((text.len() + 2).min(rest.len()), None)
                }
                _ if begins("FM") => {
                    numerals.is_bare = true;
                    (2, None)
                }
                _ if begins("PR") => {
                    numerals.sign = Sign::Brackets;
                    (2, None)
                }
                _ if begins("MI") => (2, Some(numerals.signed(Sign::OnlyMinus))),
                _ if begins("PL") => (2, Some(numerals.signed(Sign::OnlyPlus))),
                _ if begins("SG") => (2, Some(numerals.signed(Sign::Anchored))),
                'S' | 's' if numerals.whole + numerals.scale == 0 => {
                    numerals.sign = Sign::Either;
                    (1, None)
                }
                'S' | 's' => (1, Some(numerals.signed(Sign::Anchored))),
                _ if ["TH", "RN", "EEEE", "V"].into_iter().any(begins) => {
                    return plan_err!("to_char cannot format numbers with the pattern \"{rest}\"");
                }
                'L' | 'l' => (1, None),
                other => (other.len_utf8(), Some(Mark::Text(other))),
            };
            match mark {
                Some(Mark::Point) if numerals.marks.contains(&Mark::Point) => {
                    return plan_err!("multiple decimal points in \"{pattern}\"");
                }
                Some(Mark::Digit { .. }) if numerals.marks.contains(&Mark::Point) => numerals.scale += 1,
                Some(Mark::Digit { is_zero }) => {
                    if is_zero {
                        numerals.zeros_from.get_or_insert(numerals.whole);
                    }
                    numerals.whole += 1;
                }
                _ => {}
            }
            numerals.marks.extend(mark);
            rest = &rest[length..];
        }
        Ok(numerals)
    }

    fn signed(&mut self, sign: Sign) -> Mark {
        self.sign = sign;
        Mark::Sign
    }

    /// `value` is in units of the last digit; `None` means overflow.
    pub fn write(&self, value: Option<i128>) -> String {
        let is_negative = value.is_some_and(|value| value < 0);
        let digits = value.map(|value| format!("{:0>width$}", value.unsigned_abs(), width = self.scale + 1));
        let (whole, fraction) = digits.as_deref().map_or(("", ""), |digits| digits.split_at(digits.len() - self.scale));
        let whole = whole.trim_start_matches('0');
        let fits = value.is_some() && whole.len() <= self.whole;
        let first = self.whole - whole.len().min(self.whole);
        // A single zero is written unless fractional digits follow.
        let first = if first == self.whole && self.scale == 0 { self.whole.saturating_sub(1) } else { first };
        let from = first.min(self.zeros_from.unwrap_or(self.whole));
        let kept = if self.is_bare { self.kept(fraction) } else { self.scale };

        let mut text = String::new();
        let (mut at, mut number_at, mut is_behind) = (0, None, false);
        for mark in &self.marks {
            match mark {
                Mark::Digit { .. } if is_behind => {
                    if !fits {
                        text.push('#');
                    } else if at - self.whole < kept {
                        text.push_str(&fraction[at - self.whole..=at - self.whole]);
                    }
                    at += 1;
                }
                Mark::Digit { .. } => {
                    if !fits || at >= from {
                        number_at.get_or_insert(text.len());
                        let digit = (at + whole.len())
                            .checked_sub(self.whole)
                            .map_or("0", |place| whole.get(place..=place).unwrap_or("0"));
                        text.push_str(if fits { digit } else { "#" });
                    } else {
                        self.pad(&mut text);
                    }
                    at += 1;
                }
                Mark::Group if number_at.is_some() => text.push(','),
                Mark::Group => self.pad(&mut text),
                Mark::Point => {
                    number_at.get_or_insert(text.len());
                    is_behind = true;
                    text.push('.');
                }
                Mark::Sign => match (self.sign, is_negative) {
                    (Sign::Anchored | Sign::OnlyMinus, true) => text.push('-'),
                    (Sign::Anchored | Sign::OnlyPlus, false) => text.push('+'),
                    _ => self.pad(&mut text),
                },
                Mark::Text(character) => text.push(*character),
            }
        }
        let number_at = number_at.unwrap_or(text.len());
        match (self.sign, is_negative) {
            (Sign::Minus | Sign::Either | Sign::OnlyPlus, true) => text.insert(number_at, '-'),
            (Sign::Either, false) => text.insert(number_at, '+'),
            (Sign::Brackets, true) => {
                text.insert(number_at, '<');
                text.push('>');
            }
            (Sign::Minus | Sign::OnlyPlus, false) if !self.is_bare => text.insert(number_at, ' '),
            (Sign::Brackets, false) if !self.is_bare => {
                text.insert(number_at, ' ');
                text.push(' ');
            }
            _ => {}
        }
        text
    }

    fn pad(&self, text: &mut String) {
        if !self.is_bare {
            text.push(' ');
        }
    }

    /// The number of fractional digits that FM keeps: up to the last that is nonzero or has `0` in the pattern.
    fn kept(&self, fraction: &str) -> usize {
        let behind = self.marks.iter().skip_while(|mark| **mark != Mark::Point);
        let zeros = behind.filter_map(|mark| match mark {
            Mark::Digit { is_zero } => Some(*is_zero),
            _ => None,
        });
        let wanted = zeros.enumerate().filter(|(_, is_zero)| *is_zero).map(|(at, _)| at + 1).last().unwrap_or(0);
        wanted.max(fraction.trim_end_matches('0').len())
    }
}
