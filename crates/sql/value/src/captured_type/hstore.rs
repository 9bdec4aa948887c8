//! Parses and prints values of PostgreSQL's type `hstore`, which maps texts to texts: `"plan"=>"gold", "trial"=>NULL`.
//! If a source copies such a column from PostgreSQL, Daybook stores it as text. The SQL functions and operators for
//! this type use [`Hstore`].

use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

use daybook_text::SqlError;
use daybook_types::is_space;

use super::CapturedType;

type Characters<'a> = Peekable<Chars<'a>>;

/// A value of `hstore`. Its keys are distinct, and in PostgreSQL's order: by their length, and then by their bytes.
#[derive(Clone, Debug)]
pub struct Hstore(Vec<(String, Option<String>)>);

impl Hstore {
    /// Sorts `pairs` into a value. Of equal keys, it keeps the first.
    pub fn new(mut pairs: Vec<(String, Option<String>)>) -> Self {
        pairs.sort_by(|(one, _), (other, _)| (one.len(), one).cmp(&(other.len(), other)));
        pairs.dedup_by(|later, earlier| later.0 == earlier.0);
        Self(pairs)
    }

    pub fn parse(text: &str) -> Result<Self, SqlError> {
        read_pairs(&mut text.chars().peekable()).map(Self::new).ok_or_else(|| CapturedType::Hstore.invalid(text))
    }

    pub fn pairs(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_deref()))
    }

    /// `None` if the key is missing, and `Some(None)` if its value is NULL.
    pub fn get(&self, key: &str) -> Option<Option<&str>> {
        let at = self.0.binary_search_by(|(own, _)| (own.len(), own.as_str()).cmp(&(key.len(), key))).ok()?;
        Some(self.0[at].1.as_deref())
    }

    /// Whether it has all pairs of `other`.
    pub fn contains(&self, other: &Self) -> bool {
        other.pairs().all(|(key, value)| self.get(key) == Some(value))
    }
}

impl fmt::Display for Hstore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        for (at, (key, value)) in self.pairs().enumerate() {
            let separator = if at == 0 { "" } else { ", " };
            write!(f, "{separator}{}=>{}", quoted(key), value.map_or_else(|| "NULL".to_owned(), quoted))?;
        }
        Ok(())
    }
}

fn read_pairs(rest: &mut Characters<'_>) -> Option<Vec<(String, Option<String>)>> {
    let mut pairs = Vec::new();
    while next_visible(rest).is_some() {
        let key = read_word(rest, '=')?;
        next_visible(rest);
        rest.next_if_eq(&'=')?;
        rest.next_if_eq(&'>')?;

        let is_quoted = next_visible(rest)? == '"';
        let value = read_word(rest, ',')?;
        pairs.push((key, Some(value).filter(|value| is_quoted || !value.eq_ignore_ascii_case("null"))));

        if next_visible(rest).is_some() {
            rest.next_if_eq(&',')?;
        }
    }
    Some(pairs)
}

/// Skips white space, and returns the next character without taking it.
fn next_visible(rest: &mut Characters<'_>) -> Option<char> {
    while rest.next_if(|next| is_space(*next)).is_some() {}
    rest.peek().copied()
}

/// Without quotes, a word ends before white space or `end`.
fn read_word(rest: &mut Characters<'_>, end: char) -> Option<String> {
    let is_quoted = rest.next_if_eq(&'"').is_some();
    let is_inside = |next: &char| if is_quoted { *next != '"' } else { *next != end && !is_space(*next) };

    let mut word = String::new();
    while let Some(next) = rest.next_if(is_inside) {
        word.push(if next == '\\' { rest.next()? } else { next });
    }
    let is_complete = if is_quoted { rest.next().is_some() } else { !word.is_empty() };
    is_complete.then_some(word)
}
