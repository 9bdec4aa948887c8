//! Divides a text into tokens, as PostgreSQL's default parser does.
//!
//! At each position, the first character decides which kinds of token are tried, and in which order. A compound token is
//! followed by its parts: `e-mail` gives itself, `e`, `-` and `mail`, and a URL gives itself, its host and its path. The other
//! tokens cover the text without gaps.

mod addresses;
mod markup;

use std::ops::Range;

use self::markup::Markup;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Only letters. It is stemmed.
    Word,
    HyphenatedWord,
    /// Letters and digits.
    Code,
    HyphenatedCode,
    /// An integer, a decimal or a version.
    Number,
    /// An email address, a host or a path.
    Address,
    Url,
    /// A protocol such as `https://`, or an entity such as `&amp;`.
    Ignored,
    Tag,
    Blank,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'t> {
    pub kind: Kind,
    pub text: &'t str,
}

/// The kind of a token, and where it ends.
type Found = (Kind, usize);

/// A text with the tests for its characters. Positions are bytes, and may be at its end.
#[derive(Clone, Copy)]
struct Text<'t>(&'t str);

impl Kind {
    pub fn is_compound(self) -> bool {
        matches!(self, Self::HyphenatedWord | Self::HyphenatedCode | Self::Url)
    }

    pub fn is_indexed(self) -> bool {
        !matches!(self, Self::Blank | Self::Ignored | Self::Tag)
    }

    pub fn is_stemmed(self) -> bool {
        matches!(self, Self::Word | Self::HyphenatedWord)
    }
}

pub(crate) fn tokens(text: &str) -> Vec<Token<'_>> {
    let mut all = Vec::with_capacity(text.len() / 2);
    let mut add = |kind, bytes: Range<usize>| all.push(Token { kind, text: &text[bytes] });
    let text = Text(text);
    let mut markup = Markup::new(text);
    let mut at = 0;
    while at < text.0.len() {
        let (kind, end) = markup.token(at).or_else(|| text.token(at)).unwrap_or_else(|| text.blank(at));
        add(kind, at..end);
        at = match kind {
            Kind::Url => {
                let path = text.skip(at, |char| char != '/');
                add(Kind::Address, at..path);
                add(Kind::Address, path..end);
                end
            }
            Kind::HyphenatedWord | Kind::HyphenatedCode => text.parts(at..end, &mut add),
            _ => end,
        };
    }
    all
}

impl Text<'_> {
    fn byte(self, at: usize) -> u8 {
        self.0.as_bytes().get(at).copied().unwrap_or(0)
    }

    fn is(self, at: usize, test: impl Fn(char) -> bool) -> bool {
        self.0.get(at..).and_then(|rest| rest.chars().next()).is_some_and(test)
    }

    /// The end of the characters from `at` on that pass the test.
    fn skip(self, at: usize, test: impl Fn(char) -> bool) -> usize {
        self.0[at..].find(|char| !test(char)).map_or(self.0.len(), |length| at + length)
    }

    /// The end of at least one digit.
    fn digits(self, at: usize) -> Option<usize> {
        self.byte(at).is_ascii_digit().then(|| self.skip(at, |char| char.is_ascii_digit()))
    }

    fn token(self, at: usize) -> Option<Found> {
        match self.byte(at) {
            b'0'..=b'9' => Some(self.after_digit(at)),
            b'+' | b'-' => self.signed(at),
            b'~' | b'/' | b'.' => self.path(at, at),
            _ => self.is(at, is_letter).then(|| self.after_letter(at)),
        }
    }

    fn blank(self, at: usize) -> Found {
        let second = self.0.ceil_char_boundary(at + 1);
        (Kind::Blank, self.skip(second, |char| !is_letter_or_digit(char) && !"<-+&/".contains(char)))
    }

    fn after_letter(self, at: usize) -> Found {
        let ascii_end = self.skip(at, |char| char.is_ascii_alphabetic());
        let end = self.skip(ascii_end, is_in_word);
        let is_ascii = end == ascii_end;
        let address = is_ascii.then(|| self.address(at)).flatten();

        address.unwrap_or_else(|| {
            let longer = match self.byte(end) {
                b'0'..=b'9' => Some(self.code(at)),
                b'-' => self.hyphenated(at, end),
                b'.' | b'/' if is_ascii => self.path(at, end),
                b':' if is_ascii && self.0[end..].starts_with("://") => Some((Kind::Ignored, end + 3)),
                _ => None,
            };
            longer.unwrap_or((Kind::Word, end))
        })
    }

    fn after_digit(self, at: usize) -> Found {
        let end = self.skip(at, |char| char.is_ascii_digit());
        let longer = self.exponent(end).or_else(|| self.address(at)).or_else(|| match self.byte(end) {
            b'.' => self.fraction(end),
            b'/' => self.path(at, end),
            _ => self.is(end, is_in_word).then(|| self.code(at)),
        });
        longer.unwrap_or((Kind::Number, end))
    }

    fn signed(self, at: usize) -> Option<Found> {
        let end = self.digits(at + 1)?;
        let decimals = self.digits(end + 1).filter(|_| self.byte(end) == b'.');
        Some(match decimals {
            // A version has no sign.
            Some(end) if self.byte(end) == b'.' && self.digits(end + 1).is_some() => (Kind::Blank, at + 1),
            _ => self.exponent(decimals.unwrap_or(end)).unwrap_or((Kind::Number, decimals.unwrap_or(end))),
        })
    }

    /// The rest of a decimal or a version, from its first point.
    fn fraction(self, point: usize) -> Option<Found> {
        let next = |end: &usize| self.digits(end + 1).filter(|_| self.byte(*end) == b'.');
        let end = next(&point)?;
        let version = std::iter::successors(next(&end), next).last();
        Some(version.map(|end| (Kind::Number, end)).or_else(|| self.exponent(end)).unwrap_or((Kind::Number, end)))
    }

    fn exponent(self, at: usize) -> Option<Found> {
        let sign = usize::from(matches!(self.byte(at + 1), b'+' | b'-'));
        let end = matches!(self.byte(at), b'e' | b'E').then(|| self.digits(at + 1 + sign))??;
        Some((Kind::Number, end))
    }

    fn code(self, at: usize) -> Found {
        let end = self.skip(at, is_in_code);
        let longer = match self.byte(end) {
            b'@' => self.email(end),
            b'.' | b'/' => self.path(at, end),
            b'-' => self.hyphenated(at, end),
            _ => None,
        };
        longer.unwrap_or((Kind::Code, end))
    }

    /// The end of a part of a hyphenated word, which must have a letter.
    fn part(self, at: usize) -> Option<usize> {
        let letter = self.skip(at, |char| char.is_ascii_digit());
        self.is(letter, is_letter).then(|| self.skip(letter, is_in_code))
    }

    fn hyphenated(self, at: usize, hyphen: usize) -> Option<Found> {
        let next = |end: &usize| (self.byte(*end) == b'-').then(|| self.part(end + 1))?;
        let end = std::iter::successors(next(&hyphen), next).last()?;
        Some((if self.has_digit(at..end) { Kind::HyphenatedCode } else { Kind::HyphenatedWord }, end))
    }

    /// Adds the parts of a hyphenated word, and returns where they end. A hyphen after the last one is not a sign.
    fn parts(self, Range { mut start, end }: Range<usize>, add: &mut impl FnMut(Kind, Range<usize>)) -> usize {
        while start < end {
            let part = start..self.skip(start, is_in_code);
            add(if self.has_digit(part.clone()) { Kind::Code } else { Kind::Word }, part.clone());
            start = part.end;
            if self.byte(start) == b'-' && self.is(start + 1, is_in_code) {
                add(Kind::Blank, start..start + 1);
                start += 1;
            }
        }
        start
    }

    fn has_digit(self, bytes: Range<usize>) -> bool {
        self.0[bytes].bytes().any(|byte| byte.is_ascii_digit())
    }
}

/// As in the C library, the digits of other scripts count as letters.
fn is_letter(char: char) -> bool {
    char.is_alphabetic()
        || !char.is_ascii()
            && char.is_numeric()
            && !matches!(char, '²' | '³' | '¹' | '¼'..='¾' | '⁰'..='₉' | '⅐'..='⅟' | '①'..='⓿')
}

pub(crate) fn is_letter_or_digit(char: char) -> bool {
    char.is_ascii_digit() || is_letter(char)
}

/// A combining mark continues a word, but cannot begin one.
fn is_in_word(char: char) -> bool {
    is_letter(char) || !char.is_ascii() && crate::unaccent::is_combining(char)
}

fn is_in_code(char: char) -> bool {
    char.is_ascii_digit() || is_in_word(char)
}
