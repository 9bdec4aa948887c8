//! Finds the parts of a JSON text without building its tree.
//!
//! `properties ->> 'plan'` needs a few bytes of a document that has hundreds. The text of a `jsonb` value is valid and
//! normalized, so each key occurs once in its object and has only one spelling. It is then enough to search for the bytes
//! `"plan"`. If no `{` lies between the start of the object and these bytes, they are a key of that object. Otherwise, the
//! members are skipped one by one until that brace is passed.
//!
//! A text that is not normalized, such as a `json` value, is validated first. All its members are then read, because
//! the last of equal keys counts.
//!
//! Invariant: no text causes a panic, even if it is not the JSON that the caller has promised.

use std::borrow::Cow;

use memchr::memmem::Finder;
use memchr::memrchr;

use super::Json;

/// The text of one valid JSON value, without spaces around it.
#[derive(Clone, Copy, Debug)]
pub struct JsonText<'a> {
    text: &'a str,
    is_normalized: bool,
}

/// A key that is prepared for searches in many documents.
#[derive(Debug)]
pub struct JsonKey<'a> {
    name: &'a str,
    /// Set if, in a normalized text, the name between two quotes is always a whole string or the end of one.
    finder: Option<Finder<'a>>,
}

impl<'a> JsonKey<'a> {
    pub fn new(name: &'a str) -> Self {
        let needs_escapes = name.bytes().any(|byte| matches!(byte, 0..0x20 | b'"' | b'\\'));
        // Such a name could also be the text between two strings.
        let can_follow_a_string = name.is_empty() || name.starts_with([',', ':', ']', '}']);
        Self { name, finder: (!needs_escapes && !can_follow_a_string).then(|| Finder::new(name)) }
    }

    pub fn name(&self) -> &'a str {
        self.name
    }
}

impl<'a> JsonText<'a> {
    /// `text` must be the result of [`Json::write`], as every `jsonb` value is.
    #[inline]
    pub fn of_jsonb(text: &'a str) -> Self {
        Self { text, is_normalized: true }
    }

    /// Returns `None` if the text is not valid JSON.
    pub fn checked(text: &'a str) -> Option<Self> {
        serde_json::from_str::<serde::de::IgnoredAny>(text).ok()?;
        Some(Self { text: text.trim_ascii(), is_normalized: false })
    }

    pub fn as_str(self) -> &'a str {
        self.text
    }

    /// The same as [`Json::kind`].
    #[inline]
    pub fn kind(self) -> &'static str {
        match self.text.as_bytes().first() {
            Some(b'{') => "object",
            Some(b'[') => "array",
            Some(b'"') => "string",
            Some(b't' | b'f') => "boolean",
            Some(b'n') => "null",
            _ => "number",
        }
    }

    /// The text of the value as `jsonb`. `None` if `jsonb` cannot represent it.
    #[inline]
    pub fn normalized(self) -> Option<Cow<'a, str>> {
        if self.is_normalized { Some(self.text.into()) } else { Some(Json::parse(self.text)?.to_string().into()) }
    }

    /// The characters of a string. `None` for any other value.
    #[inline]
    pub fn string(self) -> Option<Cow<'a, str>> {
        let inner = self.text.strip_prefix('"')?.strip_suffix('"')?;
        if inner.as_bytes().contains(&b'\\') {
            return serde_json::from_str(self.text).ok().map(Cow::Owned);
        }
        Some(inner.into())
    }

    /// The keys and values of an object, or the elements of an array, in their written order. A scalar has none.
    pub fn members(self) -> impl Iterator<Item = (Option<Self>, Self)> {
        Members::of(self)
    }

    /// The value of a key. `None` if this is not an object.
    pub fn field(self, key: &JsonKey<'_>) -> Option<Self> {
        if !self.text.starts_with('{') {
            return None;
        }
        if let Some(finder) = key.finder.as_ref().filter(|_| self.is_normalized) {
            return self.search(finder);
        }
        let has_key = |(own, _): &(Option<Self>, Self)| own.and_then(Self::string).is_some_and(|own| own == key.name);
        self.members().filter(has_key).last().map(|(_, value)| value)
    }

    /// The element of that index; negative ones count from the end. `None` if this is not an array.
    pub fn element(self, index: i64) -> Option<Self> {
        if !self.text.starts_with('[') {
            return None;
        }
        let index = if index < 0 { index + self.members().count() as i64 } else { index };
        self.members().nth(usize::try_from(index).ok()?).map(|(_, value)| value)
    }

    /// Follows one step of a path: a key or an index.
    pub fn step(self, step: &JsonKey<'_>) -> Option<Self> {
        if self.text.starts_with('[') { self.element(step.name.parse().ok()?) } else { self.field(step) }
    }

    /// Like [`Json::contains`]. Of an object, it parses only the fields that `part` names. The result is `None` if
    /// `jsonb` cannot represent those.
    pub fn contains<E>(self, part: &Json<'_>, check: &dyn Fn() -> Result<(), E>) -> Result<Option<bool>, E> {
        let (Json::Object(wanted), "object") = (part, self.kind()) else {
            return Json::parse(self.text).map(|whole| whole.contains(part, check)).transpose();
        };

        for (at, (key, wanted)) in wanted.iter().enumerate() {
            // Each search can read the whole text.
            if at > 0 {
                check()?;
            }
            let Some(found) = self.field(&JsonKey::new(key)) else { return Ok(Some(false)) };
            let Some(found) = Json::parse(found.text) else { return Ok(None) };
            if !found.contains_nested(wanted, check)? {
                return Ok(Some(false));
            }
        }
        Ok(Some(true))
    }

    fn search(self, name: &Finder<'_>) -> Option<Self> {
        let bytes = self.text.as_bytes();
        let mut members = Members::of(self);
        loop {
            let start = find_key(bytes, members.at, name)?;

            if let Some(brace) = memrchr(b'{', &bytes[members.at..start]) {
                let last_brace = members.at + brace;
                while members.at <= last_brace {
                    members.next()?;
                }
            }

            // If the key belongs to a nested object, it has been skipped with that object.
            if members.at <= start {
                members.at = start + name.needle().len() + "\"\":".len();
                return members.value();
            }
        }
    }
}

/// A position between two members of an object or an array.
struct Members<'a> {
    whole: JsonText<'a>,
    at: usize,
}

impl<'a> Members<'a> {
    fn of(whole: JsonText<'a>) -> Self {
        Self { whole, at: if whole.text.starts_with(['{', '[']) { 1 } else { whole.text.len() } }
    }

    /// Reads the next key or value. `None` at the closing bracket.
    #[inline]
    fn value(&mut self) -> Option<JsonText<'a>> {
        let bytes = self.whole.text.as_bytes();
        while matches!(bytes.get(self.at)?, b',' | b':' | ..=b' ') {
            self.at += 1;
        }

        let start = self.at;
        self.at = match bytes[start] {
            b'}' | b']' => return None,
            b'"' => end_of_string(bytes, start)?,
            b'{' | b'[' => end_of_nested(bytes, start)?,
            _ => start + bytes[start..].iter().position(|byte| matches!(byte, b',' | b'}' | b']' | ..=b' '))?,
        };
        Some(JsonText { text: self.whole.text.get(start..self.at)?, ..self.whole })
    }
}

impl<'a> Iterator for Members<'a> {
    type Item = (Option<JsonText<'a>>, JsonText<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let key = if self.whole.text.starts_with('{') { Some(self.value()?) } else { None };
        Some((key, self.value()?))
    }
}

/// The position of the first `"name":` from `from` on, at any depth. `from` is at least 1.
fn find_key(bytes: &[u8], from: usize, name: &Finder<'_>) -> Option<usize> {
    let mut at = from + 1;
    loop {
        let start = at + name.find(bytes.get(at..)?)?;
        at = start + name.needle().len();
        if bytes[start - 1] == b'"' && bytes[start - 2] != b'\\' && bytes[at..].starts_with(b"\":") {
            return Some(start - 1);
        }
    }
}

/// The position after the object or the array that begins at `start`.
fn end_of_nested(bytes: &[u8], start: usize) -> Option<usize> {
    let mut depth = 0_usize;
    let mut at = start;
    loop {
        match bytes.get(at)? {
            b'"' => at = end_of_string(bytes, at)? - 1,
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 1 => return Some(at + 1),
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}

/// The position after the string that begins at `start`.
#[inline]
fn end_of_string(bytes: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        at += find_quote_or_backslash(bytes.get(at..)?)?;
        if bytes[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// Examines eight bytes at a time.
#[inline]
fn find_quote_or_backslash(bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // The lowest bit of the result is in the first byte that equals `wanted`.
    let find = |word: u64, wanted: u8| {
        let differences = word ^ (ONES * u64::from(wanted));
        differences.wrapping_sub(ONES) & !differences & (ONES << 7)
    };

    let (words, rest) = bytes.as_chunks::<8>();
    for (at, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let found = find(word, b'"') | find(word, b'\\');
        if found != 0 {
            return Some(at * 8 + found.trailing_zeros() as usize / 8);
        }
    }
    Some(words.len() * 8 + rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?)
}
