//! The lowest level of Protobuf's encoding, which needs no schema.
//!
//! A message is a sequence of fields. Each begins with a tag that has its number and its *wire type*: a variable-length
//! integer, 4 bytes, 8 bytes, or bytes with a length. This file splits a message into such fields, and writes them. The
//! input comes from producers, so every length is checked.

/// A field's value before its type is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Raw<'a> {
    Varint(u64),
    Fixed64([u8; 8]),
    Fixed32([u8; 4]),
    Bytes(&'a [u8]),
}

pub(super) struct Wire<'a> {
    rest: &'a [u8],
}

impl<'a> Wire<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// The next field's number and value, or `None` at the end.
    #[inline]
    pub fn field(&mut self) -> Result<Option<(u32, Raw<'a>)>, String> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let number = u32::try_from(tag >> 3).ok().filter(|number| *number > 0).ok_or("a field has no number")?;
        let raw = match tag & 7 {
            0 => Raw::Varint(self.varint()?),
            1 => Raw::Fixed64(self.array()?),
            2 => {
                let length = usize::try_from(self.varint()?).map_err(|_| "a length is too large")?;
                Raw::Bytes(self.take(length)?)
            }
            5 => Raw::Fixed32(self.array()?),
            kind => return Err(format!("a field has the unsupported wire type {kind}")),
        };
        Ok(Some((number, raw)))
    }

    #[inline]
    pub fn varint(&mut self) -> Result<u64, String> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err("a number is too long".to_owned())
    }

    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        Ok(self.take(N)?.try_into().expect("the length was checked"))
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], String> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or("unexpected end of data")?;
        self.rest = rest;
        Ok(taken)
    }
}

/// Decodes a zigzag-encoded integer.
pub(super) fn zigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

pub(super) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Avro writes its integers in the same way.
pub(crate) fn put_zigzag(out: &mut Vec<u8>, value: i64) {
    put_varint(out, to_zigzag(value));
}

pub(super) fn to_zigzag(value: i64) -> u64 {
    (value << 1 ^ value >> 63) as u64
}

pub(super) fn put_field(out: &mut Vec<u8>, number: u32, raw: Raw<'_>) {
    let (wire_type, varint, bytes): (u64, _, &[u8]) = match &raw {
        Raw::Varint(value) => (0, Some(*value), &[]),
        Raw::Fixed64(bytes) => (1, None, bytes),
        Raw::Bytes(bytes) => (2, Some(bytes.len() as u64), bytes),
        Raw::Fixed32(bytes) => (5, None, bytes),
    };

    put_varint(out, u64::from(number) << 3 | wire_type);
    if let Some(varint) = varint {
        put_varint(out, varint);
    }
    out.extend_from_slice(bytes);
}
