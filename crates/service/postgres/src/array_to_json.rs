//! PostgreSQL's text of an array as a JSON array.
//!
//! `{1,NULL,"a \"b\"",{2}}`: elements stand bare or in quotes, in which a backslash takes the next character as it is.

use crate::value_to_json::Shape;

/// `false`: it isn't one that JSON can show, because its first element has a number of its own. What was written is of no use then.
pub(crate) fn write(element: &Shape, delimiter: u8, text: &[u8], out: &mut Vec<u8>) -> bool {
    let mut reader = Reader { text, at: 0, delimiter };
    text.first() == Some(&b'{') && reader.array(element, out).is_some() && reader.at == text.len()
}

struct Reader<'t> {
    text: &'t [u8],
    at: usize,
    delimiter: u8,
}

impl Reader<'_> {
    fn array(&mut self, element: &Shape, out: &mut Vec<u8>) -> Option<()> {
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
                b'{' => self.array(element, out)?,
                b'"' => {
                    self.quoted(&mut item)?;
                    element.write(&item, out);
                }
                _ => {
                    let rest = &self.text[self.at..];
                    let length = rest.iter().position(|byte| *byte == self.delimiter || *byte == b'}')?;
                    self.at += length;
                    match &rest[..length] {
                        b"NULL" => out.extend_from_slice(b"null"),
                        bare => element.write(bare, out),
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
