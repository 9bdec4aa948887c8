//! [`Json`], a parsed JSON value with the rules of PostgreSQL's `jsonb`: the last of equal keys counts, and keys are
//! ordered by length and then by bytes.
//!
//! Daybook stores `jsonb` as normalized text. This file parses a text into a tree, and implements operations such as
//! `||` and `@>` on it. `write` prints the normalized text, and `text` finds a part of a document without building the
//! tree.

#[cfg(test)]
mod tests;
mod text;
mod write;

use std::borrow::Cow;
use std::cmp::Ordering;

pub use daybook_types::codec::write_json_string;
pub use text::{JsonKey, JsonText};

/// Maximum nesting depth, to prevent stack overflow.
pub const JSON_NESTING_MAX: usize = 128;

/// A value, borrowing from its text.
#[derive(Clone, Debug, PartialEq)]
pub enum Json<'a> {
    Null,
    Bool(bool),
    Number(Cow<'a, str>),
    String(Cow<'a, str>),
    Array(Vec<Json<'a>>),
    /// In the order of jsonb; each key once.
    Object(Vec<(Cow<'a, str>, Json<'a>)>),
}

impl<'a> Json<'a> {
    /// Parses a JSON text. Returns `None` if it is invalid.
    pub fn parse(text: &'a str) -> Option<Self> {
        Self::parse_with(text, |string| serde_json::from_str(string).ok())
    }

    /// Like [`Self::parse`], but `unescape` decodes the strings that contain escape sequences. It receives a string with its quotes
    /// and returns `None` to reject it.
    pub fn parse_with(text: &'a str, unescape: fn(&str) -> Option<String>) -> Option<Self> {
        let mut parser = Parser { text, at: 0, depth: 0, unescape };
        let value = parser.value()?;
        parser.space();
        (parser.at == text.len()).then_some(value)
    }

    /// The keys and the unchanged texts of an object's or array's members, in their written order. The keys of an array are
    /// empty. Returns `None` for any other text.
    pub fn members(text: &'a str) -> Option<Vec<(Cow<'a, str>, &'a str)>> {
        let mut parser = Parser { text, at: 0, depth: 1, unescape: |string| serde_json::from_str(string).ok() };
        let [_, end] = [*b"{}", *b"[]"].into_iter().find(|[start, _]| parser.accept(*start))?;
        let mut members = Vec::new();
        while !parser.accept(end) {
            (members.is_empty() || parser.accept(b',')).then(|| parser.space())?;
            let key = if end == b'}' { parser.string().filter(|_| parser.accept(b':'))? } else { Cow::default() };
            let start = parser.at;
            parser.value()?;
            members.push((key, text[start..parser.at].trim_start()));
        }
        Some(members)
    }

    /// The sign, the position of the point, and the digits without leading and trailing zeros. Equal numbers have equal parts.
    pub fn significant_digits(number: &str) -> (i8, i64, String) {
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let decimal_places = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        let digits: String = mantissa.chars().filter(char::is_ascii_digit).skip_while(|digit| *digit == '0').collect();
        if digits.is_empty() {
            return (0, 0, digits);
        }
        let point =
            (exponent.parse().unwrap_or(0.0_f64) as i64).saturating_add(digits.len() as i64 - decimal_places as i64);
        (if number.starts_with('-') { -1 } else { 1 }, point, digits.trim_end_matches('0').to_owned())
    }

    pub fn object(mut fields: Vec<(Cow<'a, str>, Json<'a>)>) -> Self {
        fields.reverse();
        fields.sort_by(|(a, _), (b, _)| key_order(a, b));
        fields.dedup_by(|(later, _), (first, _)| later == first);
        Self::Object(fields)
    }

    /// The field of that name.
    pub fn field(&self, name: &str) -> Option<&Self> {
        match self {
            Self::Object(fields) => {
                let at = fields.binary_search_by(|(key, _)| key_order(key, name)).ok()?;
                Some(&fields[at].1)
            }
            _ => None,
        }
    }

    /// Converts the value to text as `->>` does: a string loses its quotes, and null becomes `None`.
    pub fn as_text(&self) -> Option<String> {
        match self {
            Self::Null => None,
            Self::String(text) => Some(text.to_string()),
            other => Some(other.to_string()),
        }
    }

    /// PostgreSQL's `||`: merges two objects (`other` wins) or concatenates two arrays. Other values are treated as
    /// one-element arrays.
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Object(mut fields), Self::Object(others)) => {
                fields.extend(others);
                Self::object(fields)
            }
            (own, other) => {
                let mut items = own.into_items();
                items.extend(other.into_items());
                Self::Array(items)
            }
        }
    }

    fn into_items(self) -> Vec<Self> {
        match self {
            Self::Array(items) => items,
            value => vec![value],
        }
    }

    pub fn into_owned(self) -> Json<'static> {
        match self {
            Self::Null => Json::Null,
            Self::Bool(value) => Json::Bool(value),
            Self::Number(text) => Json::Number(text.into_owned().into()),
            Self::String(text) => Json::String(text.into_owned().into()),
            Self::Array(items) => Json::Array(items.into_iter().map(Json::into_owned).collect()),
            Self::Object(fields) => {
                let owned = |(key, value): (Cow<'a, str>, Json<'a>)| (Cow::Owned(key.into_owned()), value.into_owned());
                Json::Object(fields.into_iter().map(owned).collect())
            }
        }
    }

    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
        }
    }

    /// PostgreSQL's `@>`: whether this value contains `other`. At the top level, an array also contains its scalar
    /// elements. Arrays take quadratic time, so `check` is called regularly, and its error ends the search.
    pub fn contains<E>(&self, other: &Self, check: &dyn Fn() -> Result<(), E>) -> Result<bool, E> {
        match (self, other) {
            (Self::Array(items), other) if !matches!(other, Self::Array(_) | Self::Object(_)) => {
                Ok(items.iter().any(|item| item.equals(other)))
            }
            _ => self.contains_nested(other, check),
        }
    }

    fn contains_nested<E>(&self, other: &Self, check: &dyn Fn() -> Result<(), E>) -> Result<bool, E> {
        match (self, other) {
            (Self::Object(_), Self::Object(wanted)) => {
                for (key, wanted) in wanted {
                    if !self.field(key).map_or(Ok(false), |found| found.contains_nested(wanted, check))? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (Self::Array(items), Self::Array(wanted)) => {
                for wanted in wanted {
                    check()?;
                    let mut results = items.iter().map(|item| item.contains_nested(wanted, check));
                    if !results.find(|result| !matches!(result, Ok(false))).unwrap_or(Ok(false))? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (own, other) => Ok(own.equals(other)),
        }
    }

    fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Number(a), Self::Number(b)) => a == b || Self::significant_digits(a) == Self::significant_digits(b),
            (own, other) => own == other,
        }
    }
}

fn key_order(a: &str, b: &str) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| a.as_bytes().cmp(b.as_bytes()))
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    depth: usize,
    unescape: fn(&str) -> Option<String>,
}

impl<'a> Parser<'a> {
    fn space(&mut self) {
        let rest = &self.text.as_bytes()[self.at..];
        self.at += rest.iter().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r')).count();
    }

    fn accept(&mut self, byte: u8) -> bool {
        self.space();
        let is_next = self.text.as_bytes().get(self.at) == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn word(&mut self, word: &str, value: Json<'a>) -> Option<Json<'a>> {
        self.text[self.at..].starts_with(word).then(|| {
            self.at += word.len();
            value
        })
    }

    fn value(&mut self) -> Option<Json<'a>> {
        self.space();
        match self.text.as_bytes().get(self.at)? {
            b'n' => self.word("null", Json::Null),
            b't' => self.word("true", Json::Bool(true)),
            b'f' => self.word("false", Json::Bool(false)),
            b'"' => self.string().map(Json::String),
            b'[' => self.nested(Self::array),
            b'{' => self.nested(Self::object),
            _ => self.number(),
        }
    }

    fn nested(&mut self, parse: fn(&mut Self) -> Option<Json<'a>>) -> Option<Json<'a>> {
        self.depth += 1;
        self.at += 1;
        let value = (self.depth <= JSON_NESTING_MAX).then(|| parse(self)).flatten();
        self.depth -= 1;
        value
    }

    fn array(&mut self) -> Option<Json<'a>> {
        let mut items = Vec::new();
        if self.accept(b']') {
            return Some(Json::Array(items));
        }
        loop {
            items.push(self.value()?);
            if self.accept(b']') {
                return Some(Json::Array(items));
            }
            if !self.accept(b',') {
                return None;
            }
        }
    }

    fn object(&mut self) -> Option<Json<'a>> {
        let mut fields = Vec::new();
        if self.accept(b'}') {
            return Some(Json::Object(fields));
        }
        loop {
            self.space();
            let key = self.string()?;
            if !self.accept(b':') {
                return None;
            }
            fields.push((key, self.value()?));
            if self.accept(b'}') {
                return Some(Json::object(fields));
            }
            if !self.accept(b',') {
                return None;
            }
        }
    }

    fn string(&mut self) -> Option<Cow<'a, str>> {
        let bytes = self.text.as_bytes();
        if bytes.get(self.at) != Some(&b'"') {
            return None;
        }
        let start = self.at + 1;
        let mut end = start;
        let mut is_plain = true;
        while *bytes.get(end)? != b'"' {
            match bytes[end] {
                b'\\' => {
                    is_plain = false;
                    end += 1;
                }
                0..0x20 => return None,
                _ => {}
            }
            end += 1;
        }
        self.at = end + 1;
        if is_plain {
            Some(Cow::Borrowed(&self.text[start..end]))
        } else {
            (self.unescape)(&self.text[start - 1..=end]).map(Cow::Owned)
        }
    }

    fn number(&mut self) -> Option<Json<'a>> {
        let bytes = &self.text.as_bytes()[self.at..];
        let digits =
            |from: usize| bytes[from.min(bytes.len())..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let sign = usize::from(bytes.first() == Some(&b'-'));
        let whole = digits(sign);
        if whole == 0 || (whole > 1 && bytes[sign] == b'0') {
            return None;
        }
        let mut end = sign + whole;
        if bytes.get(end) == Some(&b'.') {
            let fraction = digits(end + 1);
            if fraction == 0 {
                return None;
            }
            end += 1 + fraction;
        }
        if matches!(bytes.get(end), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(bytes.get(end + 1), Some(b'+' | b'-')));
            let exponent = digits(end + 1 + sign);
            if exponent == 0 {
                return None;
            }
            end += 1 + sign + exponent;
        }
        let text = &self.text[self.at..self.at + end];
        self.at += end;
        Some(Json::Number(Cow::Borrowed(text)))
    }
}
