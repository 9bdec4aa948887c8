//! Validates messages before pgwire decodes them, because its decoder trusts the lengths inside a message.

use thiserror::Error;

/// The reason why a message is malformed.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum MalformedMessage {
    #[error("unknown message type {0:?}")]
    Unknown(char),
    #[error("a message of type {0:?} is truncated")]
    Short(char),
    #[error("a message of type {0:?} has trailing bytes")]
    Long(char),
    #[error("a message of type {0:?} has text that is not UTF-8")]
    NotUtf8(char),
    #[error("a message of type {0:?} has a negative length in it")]
    Negative(char),
}

/// Checks the structure of a client's message of the type `kind`. `body` is the part after the length field.
pub fn check(kind: u8, body: &[u8]) -> Result<(), MalformedMessage> {
    let mut rest = Rest { kind: kind.into(), body };
    match kind {
        b'Q' | b'f' => rest.text()?,
        b'P' => {
            rest.text()?;
            rest.text()?;
            let types = rest.count()?;
            rest.skip(types * 4)?;
        }
        b'B' => bind(&mut rest)?,
        b'D' | b'C' => {
            rest.skip(1)?;
            rest.text()?;
        }
        b'E' => {
            rest.text()?;
            rest.skip(4)?;
        }
        b'H' | b'S' | b'X' | b'c' => {}
        b'd' | b'p' => return Ok(()),
        _ => return Err(MalformedMessage::Unknown(kind.into())),
    }
    if rest.body.is_empty() { Ok(()) } else { Err(MalformedMessage::Long(kind.into())) }
}

fn bind(rest: &mut Rest<'_>) -> Result<(), MalformedMessage> {
    rest.text()?;
    rest.text()?;
    let formats = rest.count()?;
    rest.skip(formats * 2)?;
    for _ in 0..rest.count()? {
        match i32::from_be_bytes(rest.take()?) {
            -1 => {}
            length => rest.skip(usize::try_from(length).map_err(|_| MalformedMessage::Negative(rest.kind))?)?,
        }
    }
    let formats = rest.count()?;
    rest.skip(formats * 2)
}

struct Rest<'a> {
    kind: char,
    body: &'a [u8],
}

impl Rest<'_> {
    /// Text up to a zero byte.
    fn text(&mut self) -> Result<(), MalformedMessage> {
        let end = self.body.iter().position(|byte| *byte == 0).ok_or(MalformedMessage::Short(self.kind))?;
        std::str::from_utf8(&self.body[..end]).map_err(|_| MalformedMessage::NotUtf8(self.kind))?;
        self.skip(end + 1)
    }

    fn count(&mut self) -> Result<usize, MalformedMessage> {
        Ok(u16::from_be_bytes(self.take()?).into())
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], MalformedMessage> {
        let (taken, rest) = self.body.split_first_chunk::<N>().ok_or(MalformedMessage::Short(self.kind))?;
        self.body = rest;
        Ok(*taken)
    }

    fn skip(&mut self, bytes: usize) -> Result<(), MalformedMessage> {
        self.body = self.body.get(bytes..).ok_or(MalformedMessage::Short(self.kind))?;
        Ok(())
    }
}
