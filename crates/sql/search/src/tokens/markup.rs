//! Recognizes the tags, comments and entities of HTML and XML, which are not indexed. Neither are scripts and styles.

use super::{Found, Kind, Text, is_letter_or_digit};

/// A `<` that begins no tag can be found out only far ahead. After this many times the length of the text has been read
/// in vain, no further tag is recognized.
const PASSES_MAX: usize = 16;

pub(super) struct Markup<'t> {
    text: Text<'t>,
    is_in_script: bool,
    spare_bytes: usize,
}

impl<'t> Markup<'t> {
    pub fn new(text: Text<'t>) -> Self {
        Self { text, is_in_script: false, spare_bytes: PASSES_MAX * text.0.len() }
    }

    pub fn token(&mut self, at: usize) -> Option<Found> {
        let tag = (self.text.byte(at) == b'<' && self.spare_bytes > 0).then(|| self.tag(at));
        match tag {
            Some(Ok(end)) => return Some((Kind::Tag, end)),
            Some(Err(end)) => self.spare_bytes = self.spare_bytes.saturating_sub(end - at),
            None => {}
        }

        if self.is_in_script {
            return Some((Kind::Blank, self.text.skip(self.text.0.ceil_char_boundary(at + 1), |char| char != '<')));
        }
        (self.text.byte(at) == b'&').then(|| self.entity(at + 1)).flatten().map(|end| (Kind::Ignored, end))
    }

    fn entity(&self, at: usize) -> Option<usize> {
        let text = self.text;
        let end = match [text.byte(at), text.byte(at + 1)] {
            [b'#', b'x' | b'X'] if text.byte(at + 2).is_ascii_hexdigit() => {
                text.skip(at + 2, |char| char.is_ascii_hexdigit())
            }
            [b'#', _] => text.digits(at + 1)?,
            [first, _] => begins_name(first).then(|| text.skip(at, is_in_name))?,
        };
        (text.byte(end) == b';').then_some(end + 1)
    }

    /// The end of the tag, or as an error where it has turned out to be none.
    fn tag(&mut self, at: usize) -> Result<usize, usize> {
        let text = self.text;
        let name = match [text.byte(at + 1), text.byte(at + 2)] {
            [b'!', b'-'] if text.byte(at + 3) == b'-' => {
                return text.0[at + 4..].find("-->").map(|length| at + 4 + length + 3).ok_or(text.0.len());
            }
            [b'!', b'D' | b'd'] | [b'?', b'x'] => return self.attributes(at + 3),
            [b'/', first] if first.is_ascii_alphabetic() => at + 2,
            [first, _] if begins_name(first) => at + 1,
            _ => return Err(at),
        };

        let end = text.skip(name, is_in_name);
        if text.0[end..].starts_with("/>") {
            return Ok(end + 2);
        }
        if !text.is(end, |char| char == '>' || char.is_whitespace()) {
            return Err(end);
        }
        if ["script", "style"].iter().any(|special| text.0[name..end].eq_ignore_ascii_case(special)) {
            self.is_in_script = name == at + 1;
        }
        self.attributes(end)
    }

    fn attributes(&self, at: usize) -> Result<usize, usize> {
        let mut quote = None;
        let mut chars = self.text.0[at..].char_indices();
        while let Some((offset, char)) = chars.next() {
            match (quote, char) {
                (Some(_), '\\') => _ = chars.next(),
                (Some(open), _) => quote = quote.filter(|_| char != open),
                (None, '>') => return Ok(at + offset + 1),
                (None, '"' | '\'') => quote = Some(char),
                _ if char.is_ascii_alphanumeric() || char.is_whitespace() || "=-_#/:.&?%~".contains(char) => {}
                _ => return Err(at + offset),
            }
        }
        Err(self.text.0.len())
    }
}

fn begins_name(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b':' || byte == b'_'
}

fn is_in_name(char: char) -> bool {
    is_letter_or_digit(char) || ":_.-".contains(char)
}
