//! Finds the values of a table's columns in a JSON record, in a single pass. Each column has a path, such as
//! `$.customer.name`, and a *slot* that receives the kind and the byte range of the value there. The rest of the text
//! is only validated.
//!
//! It builds no tree and converts no numbers, so no digits are lost.

use crate::path::{JsonPath, PathStep};
use crate::typed::Typed;

/// Maximum nesting depth, to prevent stack overflow.
const DEPTH_MAX: usize = 128;

/// The paths to extract, each with the slots that it fills.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WantedPaths {
    slots: Vec<usize>,
    /// Whether one of `slots` needs the text of an object or array, and not only its kind.
    pub needs_text: bool,
    fields: Vec<(String, WantedPaths)>,
    elements: Vec<(usize, WantedPaths)>,
}

impl WantedPaths {
    /// Whether all paths start with a field, so that the value must be an object.
    pub fn is_of_object(&self) -> bool {
        self.slots.is_empty() && self.elements.is_empty() && !self.fields.is_empty()
    }
}

/// The kind and byte range of the value found at a path. The range of a string excludes its quotes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Slot {
    pub kind: Kind,
    pub start: usize,
    pub end: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Kind {
    #[default]
    Missing,
    Null,
    True,
    False,
    Number,
    /// A string without escapes.
    Plain,
    /// A string with escapes in it.
    Escaped,
    Object,
    Array,
    /// A value of a binary format. Its range is empty.
    Typed(Typed),
}

/// The byte at which the text stops being valid JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidJson {
    pub at: usize,
}

impl WantedPaths {
    pub fn add(&mut self, path: &JsonPath, slot: usize) {
        self.add_kind(path, slot).needs_text = true;
    }

    /// Adds a slot of which only the kind is used. Returns the paths that begin with `path`.
    pub fn add_kind(&mut self, path: &JsonPath, slot: usize) -> &mut Self {
        let mut at = self;
        for step in &path.steps {
            at = match step {
                PathStep::Field(name) => child(&mut at.fields, name.clone()),
                PathStep::Element(index) => child(&mut at.elements, *index),
            };
        }
        at.slots.push(slot);
        at
    }

    /// The paths below a field of an object. A name that matches no path exactly can match one in another case, unless
    /// the object has the exact name too: that is either in `exact` already, or overwrites the slots later.
    #[inline]
    pub fn field(&self, name: &[u8], exact: &mut FieldSet) -> Option<&Self> {
        match self.fields.get(exact.next) {
            Some((field, below)) if is_same_name(field.as_bytes(), name) => {
                exact.insert(exact.next);
                Some(below)
            }
            _ => self.search(name, exact),
        }
    }

    fn search(&self, name: &[u8], exact: &mut FieldSet) -> Option<&Self> {
        let mut similar = None;
        for (index, (field, below)) in self.fields.iter().enumerate() {
            if is_same_name(field.as_bytes(), name) {
                exact.insert(index);
                return Some(below);
            }
            if similar.is_none() && eq_ignore_case(field, name) {
                similar = Some(index);
            }
        }
        similar.filter(|index| !exact.contains(*index)).map(|index| &self.fields[index].1)
    }

    pub fn element(&self, index: usize) -> Option<&Self> {
        self.elements.iter().find(|(element, _)| *element == index).map(|(_, wanted)| wanted)
    }

    #[inline]
    pub fn has_paths_below(&self) -> bool {
        !self.fields.is_empty() || !self.elements.is_empty()
    }

    #[inline]
    pub fn fill(&self, slots: &mut [Slot], slot: Slot) {
        self.slots.iter().for_each(|at| slots[*at] = slot);
    }

    /// Removes what an earlier field with the same name contained.
    #[inline]
    pub fn clear_below(&self, slots: &mut [Slot]) {
        if self.has_paths_below() {
            self.clear(slots);
        }
    }

    fn clear(&self, slots: &mut [Slot]) {
        self.fill(slots, Slot::default());
        self.fields.iter().for_each(|(_, below)| below.clear(slots));
        self.elements.iter().for_each(|(_, below)| below.clear(slots));
    }
}

/// Indexes into `WantedPaths::fields`, as bits. Only very wide tables need an allocation.
#[derive(Default)]
pub struct FieldSet {
    first: u64,
    more: Vec<usize>,
    /// The index after the last one inserted. Fields usually have the order of the columns.
    next: usize,
}

impl FieldSet {
    #[inline]
    fn insert(&mut self, index: usize) {
        self.next = index + 1;
        if index < u64::BITS as usize { self.first |= 1 << index } else { self.more.push(index) }
    }

    fn contains(&self, index: usize) -> bool {
        if index < u64::BITS as usize { self.first & (1 << index) != 0 } else { self.more.contains(&index) }
    }
}

/// Names are short, so a call of `memcmp` would take longer than the comparison.
#[inline]
fn is_same_name(a: &[u8], b: &[u8]) -> bool {
    fn ends<const N: usize>(a: &[u8], b: &[u8]) -> bool {
        a.first_chunk::<N>() == b.first_chunk::<N>() && a.last_chunk::<N>() == b.last_chunk::<N>()
    }
    a.len() == b.len()
        && match a.len() {
            2..4 => ends::<2>(a, b),
            4..=8 => ends::<4>(a, b),
            9..=16 => ends::<8>(a, b),
            _ => a == b,
        }
}

/// Whether two names of the same length in bytes differ only in case.
#[inline]
pub fn eq_ignore_case(field: &str, name: &[u8]) -> bool {
    field.len() == name.len()
        && (field.as_bytes().eq_ignore_ascii_case(name)
            || !name.is_ascii()
                && std::str::from_utf8(name).is_ok_and(|name| name.to_lowercase() == field.to_lowercase()))
}

fn child<K: PartialEq>(children: &mut Vec<(K, WantedPaths)>, key: K) -> &mut WantedPaths {
    let at = children.iter().position(|(known, _)| *known == key).unwrap_or_else(|| {
        children.push((key, WantedPaths::default()));
        children.len() - 1
    });
    &mut children[at].1
}

impl Slot {
    #[inline]
    pub fn of<'t>(&self, text: &'t str) -> &'t str {
        &text[self.start..self.end]
    }
}

/// Reads `text`, one JSON value, and fills the slots. Where an object names a field twice, the last one counts.
pub fn scan(text: &str, wanted: &WantedPaths, slots: &mut [Slot]) -> Result<(), InvalidJson> {
    slots.fill(Slot::default());
    scan_from(text, 0, wanted, slots)
}

/// Like [`scan`], for the end of `text` from the byte `at`. The slots of other paths are unchanged.
pub fn scan_from(text: &str, at: usize, wanted: &WantedPaths, slots: &mut [Slot]) -> Result<(), InvalidJson> {
    let mut scanner = Scanner { bytes: text.as_bytes(), at, depth: 0 };
    scanner.blank();
    scanner.value(Some(wanted), slots)?;
    scanner.blank();
    if scanner.at == text.len() { Ok(()) } else { Err(scanner.fault()) }
}

/// The whole of `text`, if it is one JSON value.
pub fn whole(text: &str) -> Option<Slot> {
    let mut slots = [Slot::default()];
    scan(text, &WantedPaths { slots: vec![0], ..WantedPaths::default() }, &mut slots).ok().map(|()| slots[0])
}

/// Calls `each` with every element of `text`, a JSON array that was scanned before.
pub fn for_each_element<E>(text: &str, mut each: impl FnMut(Slot) -> Result<(), E>) -> Result<(), E> {
    let wanted = WantedPaths { slots: vec![0], ..WantedPaths::default() };
    let mut scanner = Scanner { bytes: text.as_bytes(), at: 1, depth: 1 };
    let mut slot = [Slot::default()];
    scanner.blank();
    while scanner.peek() != Some(b']') {
        if scanner.value(Some(&wanted), &mut slot).is_err() {
            break;
        }
        each(slot[0])?;
        scanner.blank();
        if scanner.peek() == Some(b',') {
            scanner.at += 1;
        }
        scanner.blank();
    }
    Ok(())
}

/// The names and values of the fields of `object`, a scanned object of `text`, in their order.
pub fn fields(text: &str, object: Slot) -> impl Iterator<Item = (String, Slot)> {
    let wanted = WantedPaths { slots: vec![0], ..WantedPaths::default() };
    let mut scanner = Scanner { bytes: &text.as_bytes()[..object.end], at: object.start, depth: 1 };
    let mut next = move || {
        let mut slot = [Slot::default()];
        // Skips the brace, colon or comma.
        scanner.at += 1;
        scanner.blank();
        scanner.value(Some(&wanted), &mut slot).ok()?;
        scanner.blank();
        Some(slot[0])
    };
    std::iter::from_fn(move || Some((unescaped(next()?.of(text)), next()?)))
}

/// A string's characters, its escapes resolved. Half surrogate pairs become U+FFFD.
pub fn unescaped(raw: &str) -> String {
    let mut out = String::with_capacity(raw.len());
    let mut rest = raw;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let (character, length) = escape(&rest[at..]);
        out.push(character);
        rest = &rest[at + length..];
    }
    out.push_str(rest);
    out
}

/// The character for an escape sequence, and the sequence's length. The sequence is already validated.
fn escape(text: &str) -> (char, usize) {
    let character = match text.as_bytes().get(1) {
        Some(b'n') => '\n',
        Some(b't') => '\t',
        Some(b'r') => '\r',
        Some(b'b') => '\u{8}',
        Some(b'f') => '\u{c}',
        Some(b'u') => return unicode(text),
        Some(other) => char::from(*other),
        None => char::REPLACEMENT_CHARACTER,
    };
    (character, 2)
}

fn unicode(text: &str) -> (char, usize) {
    let unit = |at: usize| text.get(at..at + 4).and_then(|digits| u16::from_str_radix(digits, 16).ok());
    let Some(first) = unit(2) else { return (char::REPLACEMENT_CHARACTER, 2) };
    if let Some(character) = char::from_u32(first.into()) {
        return (character, 6);
    }
    if text.get(6..8) == Some("\\u")
        && let Some(second) = unit(8)
        && let Some(Ok(character)) = char::decode_utf16([first, second]).next()
    {
        return (character, 12);
    }
    (char::REPLACEMENT_CHARACTER, 6)
}

/// The position of the first quote, backslash or control character from `at`, or the end. Tests eight bytes at once.
#[inline(always)]
fn plain_end(bytes: &[u8], mut at: usize) -> usize {
    const EACH: u64 = u64::from_le_bytes([1; 8]);
    // Sets the high bit of the first byte below `limit`, and of no byte before that one.
    let below = |word: u64, limit: u64| word.wrapping_sub(EACH * limit) & !word & (EACH << 7);
    while let Some(word) = bytes.get(at..).and_then(<[u8]>::first_chunk::<8>) {
        let word = u64::from_le_bytes(*word);
        let equal = |byte: u8| below(word ^ (EACH * u64::from(byte)), 1);
        let found = below(word, 0x20) | equal(b'"') | equal(b'\\');
        if found != 0 {
            return at + found.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    while bytes.get(at).is_some_and(|byte| !matches!(byte, ..0x20 | b'"' | b'\\')) {
        at += 1;
    }
    at
}

struct Scanner<'t> {
    bytes: &'t [u8],
    at: usize,
    depth: usize,
}

impl Scanner<'_> {
    #[inline(always)]
    fn value(&mut self, wanted: Option<&WantedPaths>, slots: &mut [Slot]) -> Result<(), InvalidJson> {
        let mut start = self.at;
        let mut end = None;
        let kind = match self.peek() {
            Some(b'{') => self.nested(|scanner| scanner.object(wanted, slots)).map(|()| Kind::Object)?,
            Some(b'[') => self.nested(|scanner| scanner.array(wanted, slots)).map(|()| Kind::Array)?,
            Some(b'"') => {
                let is_plain = self.string()?;
                start += 1;
                end = Some(self.at - 1);
                if is_plain { Kind::Plain } else { Kind::Escaped }
            }
            Some(b't') => self.word(b"true").map(|()| Kind::True)?,
            Some(b'f') => self.word(b"false").map(|()| Kind::False)?,
            Some(b'n') => self.word(b"null").map(|()| Kind::Null)?,
            Some(b'-' | b'0'..=b'9') => self.number().map(|()| Kind::Number)?,
            _ => return Err(self.fault()),
        };
        if let Some(wanted) = wanted {
            wanted.fill(slots, Slot { kind, start, end: end.unwrap_or(self.at) });
        }
        Ok(())
    }

    fn nested(&mut self, read: impl FnOnce(&mut Self) -> Result<(), InvalidJson>) -> Result<(), InvalidJson> {
        if self.depth == DEPTH_MAX {
            return Err(self.fault());
        }
        self.depth += 1;
        self.at += 1;
        read(self)?;
        self.depth -= 1;
        Ok(())
    }

    fn object(&mut self, wanted: Option<&WantedPaths>, slots: &mut [Slot]) -> Result<(), InvalidJson> {
        self.blank();
        if self.take(b'}') {
            return Ok(());
        }
        let mut exact = FieldSet::default();
        loop {
            let start = self.at + 1;
            if self.peek() != Some(b'"') {
                return Err(self.fault());
            }
            let is_plain = self.string()?;
            let name = &self.bytes[start..self.at - 1];
            let below = match wanted {
                None => None,
                Some(wanted) if is_plain => wanted.field(name, &mut exact),
                Some(wanted) => {
                    std::str::from_utf8(name).ok().and_then(|name| wanted.field(unescaped(name).as_bytes(), &mut exact))
                }
            };
            self.blank();
            self.expect(b':')?;
            self.blank();
            if let Some(below) = below {
                below.clear_below(slots);
            }
            self.value(below, slots)?;
            self.blank();
            if self.take(b'}') {
                return Ok(());
            }
            self.expect(b',')?;
            self.blank();
        }
    }

    fn array(&mut self, wanted: Option<&WantedPaths>, slots: &mut [Slot]) -> Result<(), InvalidJson> {
        self.blank();
        if self.take(b']') {
            return Ok(());
        }
        for index in 0.. {
            self.value(wanted.and_then(|wanted| wanted.element(index)), slots)?;
            self.blank();
            if self.take(b']') {
                break;
            }
            self.expect(b',')?;
            self.blank();
        }
        Ok(())
    }

    /// Skips a string. Returns true if it has no escapes.
    #[inline(always)]
    fn string(&mut self) -> Result<bool, InvalidJson> {
        self.at = plain_end(self.bytes, self.at + 1);
        if self.take(b'"') { Ok(true) } else { self.escaped_string().map(|()| false) }
    }

    /// Skips the rest of a string from its first escape.
    fn escaped_string(&mut self) -> Result<(), InvalidJson> {
        loop {
            match self.peek() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(());
                }
                Some(b'\\') => {
                    self.at += 1;
                    match self.peek() {
                        Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => self.at += 1,
                        Some(b'u') => {
                            let digits = self.bytes.get(self.at + 1..self.at + 5);
                            if !digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)) {
                                return Err(self.fault());
                            }
                            self.at += 5;
                        }
                        _ => return Err(self.fault()),
                    }
                }
                Some(0x20..) => self.at = plain_end(self.bytes, self.at),
                _ => return Err(self.fault()),
            }
        }
    }

    #[inline(always)]
    fn number(&mut self) -> Result<(), InvalidJson> {
        self.take(b'-');
        if !self.take(b'0') {
            self.digits()?;
        }
        if self.take(b'.') {
            self.digits()?;
        }
        if self.take(b'e') || self.take(b'E') {
            let _ = self.take(b'+') || self.take(b'-');
            self.digits()?;
        }
        Ok(())
    }

    #[inline(always)]
    fn digits(&mut self) -> Result<(), InvalidJson> {
        let start = self.at;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        if self.at > start { Ok(()) } else { Err(self.fault()) }
    }

    fn word(&mut self, word: &[u8]) -> Result<(), InvalidJson> {
        if !self.bytes[self.at..].starts_with(word) {
            return Err(self.fault());
        }
        self.at += word.len();
        Ok(())
    }

    #[inline(always)]
    fn blank(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    #[inline(always)]
    fn expect(&mut self, byte: u8) -> Result<(), InvalidJson> {
        if self.take(byte) { Ok(()) } else { Err(self.fault()) }
    }

    #[inline(always)]
    fn take(&mut self, byte: u8) -> bool {
        if self.peek() != Some(byte) {
            return false;
        }
        self.at += 1;
        true
    }

    #[inline(always)]
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    fn fault(&self) -> InvalidJson {
        InvalidJson { at: self.at }
    }
}

#[cfg(test)]
mod tests;
