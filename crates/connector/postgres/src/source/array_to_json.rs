//! Converts the text form of a PostgreSQL array to a JSON array, for the records of the source.
//!
//! For example, the integer array `{{1,2},{3,NULL}}` becomes `[[1,2],[3,null]]`. An element can be in quotes, inside
//! which a backslash escapes the next character.

use daybook_database::Shape;

use crate::source::value_to_json::{DIMENSIONS_MAX, write_value};

/// Returns `false` if JSON cannot represent the array because it has an explicit lower bound. The caller must then
/// discard the output.
pub(crate) fn write(element: &Shape, delimiter: u8, text: &[u8], out: &mut Vec<u8>) -> bool {
    let mut reader = Reader { text, at: 0, delimiter };
    text.first() == Some(&b'{') && reader.array(element, 1, out).is_some() && reader.at == text.len()
}

struct Reader<'t> {
    text: &'t [u8],
    at: usize,
    delimiter: u8,
}

impl Reader<'_> {
    fn array(&mut self, element: &Shape, dimension: usize, out: &mut Vec<u8>) -> Option<()> {
        let mut item = Vec::new();
        self.at += 1;
        out.push(b'[');
        if self.text.get(self.at) == Some(&b'}') {
            self.at += 1;
            out.push(b']');
            return Some(());
        }
        loop {
            match self.text.get(self.at)? {
                b'{' if dimension == DIMENSIONS_MAX => return None,
                b'{' => self.array(element, dimension + 1, out)?,
                b'"' => {
                    self.quoted(&mut item)?;
                    write_value(element, &item, out);
                }
                _ => {
                    let rest = &self.text[self.at..];
                    let length = rest.iter().position(|byte| *byte == self.delimiter || *byte == b'}')?;
                    self.at += length;
                    match &rest[..length] {
                        b"NULL" => out.extend_from_slice(b"null"),
                        bare => write_value(element, bare, out),
                    }
                }
            }
            let next = *self.text.get(self.at)?;
            self.at += 1;
            if next == b'}' {
                out.push(b']');
                return Some(());
            }
            out.push(b',');
        }
    }

    fn quoted(&mut self, item: &mut Vec<u8>) -> Option<()> {
        item.clear();
        loop {
            self.at += 1;
            match *self.text.get(self.at)? {
                b'"' => break,
                b'\\' => {
                    self.at += 1;
                    item.push(*self.text.get(self.at)?);
                }
                byte => item.push(byte),
            }
        }
        self.at += 1;
        Some(())
    }
}
