//! Reads the few structs of Parquet that must be checked before the decoder sees them, in Thrift's compact protocol.
//!
//! The decoder reads a known field with the type that it expects, whichever type the file declares. A layout therefore has all
//! known fields, and another type is refused. Otherwise the two readers could find different values in the same bytes.

/// Unknown fields can have further structs.
const DEPTH_MAX: usize = 8;

/// The type of a field. The index in a layout is the id of the field minus one.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Bool,
    Byte,
    Int,
    Binary,
    Struct(&'static [Kind]),
}

#[derive(Clone)]
pub(super) enum Value {
    Other,
    /// An integer, or the length of a binary value.
    Number(i64),
    Struct(Vec<Value>),
}

/// The bytes that were not read yet. Each method returns `None` if they are invalid.
pub(super) struct Input<'a>(pub &'a [u8]);

impl Value {
    pub fn field(&self, id: usize) -> Option<&Self> {
        let Self::Struct(fields) = self else { return None };
        fields.get(id - 1).filter(|field| !matches!(field, Self::Other))
    }

    /// The field `id` as a count. Returns `None` if it is missing, negative, or not a 32-bit integer.
    pub fn count(&self, id: usize) -> Option<u64> {
        let Self::Number(number) = self.field(id)? else { return None };
        u64::try_from(i32::try_from(*number).ok()?).ok()
    }
}

impl<'a> Input<'a> {
    pub fn take(&mut self, length: u64) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(usize::try_from(length).ok()?)?;
        self.0 = rest;
        Some(taken)
    }

    pub fn byte(&mut self) -> Option<u8> {
        self.take(1).map(|bytes| bytes[0])
    }

    pub fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    pub fn read_struct(&mut self, layout: &[Kind]) -> Option<Value> {
        self.nested_struct(layout, 0)
    }

    fn nested_struct(&mut self, layout: &[Kind], depth: usize) -> Option<Value> {
        let mut fields = vec![Value::Other; layout.len()];
        let mut id = 0_i16;
        loop {
            let header = self.byte().filter(|_| depth < DEPTH_MAX)?;
            id = match header >> 4 {
                _ if header == 0 => return Some(Value::Struct(fields)),
                0 => i16::try_from(self.signed()?).ok()?,
                delta => id.checked_add(delta.into())?,
            };

            let index = usize::try_from(id).ok()?.checked_sub(1)?;
            let value = match (header & 0xf, layout.get(index)) {
                (1 | 2, None | Some(Kind::Bool)) => Value::Other,
                (3, None | Some(Kind::Byte)) => self.byte().map(|_| Value::Other)?,
                (4..=6, None | Some(Kind::Int)) => Value::Number(self.signed()?),
                (7, None) => self.take(8).map(|_| Value::Other)?,
                (8, None | Some(Kind::Binary)) => {
                    let length = self.varint()?;
                    Value::Number(self.take(length)?.len() as i64)
                }
                (12, None) => self.nested_struct(&[], depth + 1)?,
                (12, Some(Kind::Struct(inner))) => self.nested_struct(inner, depth + 1)?,
                _ => return None,
            };
            if let Some(field) = fields.get_mut(index) {
                *field = value;
            }
        }
    }

    fn signed(&mut self) -> Option<i64> {
        self.varint().map(|zigzag| (zigzag >> 1).cast_signed() ^ -((zigzag & 1).cast_signed()))
    }
}
