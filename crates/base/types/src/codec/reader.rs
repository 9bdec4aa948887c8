//! Decodes the commands of the log and the values of checkpoints, field by field. `writer.rs` encodes them.
//!
//! The bytes can be damaged or come from another member, so no input causes a panic, and no length is trusted for an
//! allocation. Byte strings are returned as slices of the input, so record batches are not copied.

use bytes::{Buf, Bytes};

use crate::codec::{Codec, DecodeError};

/// Decodes values from a buffer, in order. Byte strings are returned as slices of the input. Reading past the end fails
/// with [`DecodeError::Short`].
#[derive(Debug)]
pub struct Reader {
    bytes: Bytes,
}

impl Reader {
    pub fn new(bytes: Bytes) -> Self {
        Self { bytes }
    }

    /// A value in the encoding of its type.
    pub fn get<T: Codec>(&mut self) -> Result<T, DecodeError> {
        T::read(self)
    }

    /// One byte, which must not be above `known`.
    pub fn format_version(&mut self, known: u8) -> Result<u8, DecodeError> {
        let found = self.u8()?;
        if found > known { Err(DecodeError::NewerFormat { found, known }) } else { Ok(found) }
    }

    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        self.bytes.try_get_u8().map_err(|_| DecodeError::Short)
    }

    /// One byte, which must be 0 or 1.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Malformed),
        }
    }

    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        self.bytes.try_get_u16().map_err(|_| DecodeError::Short)
    }

    pub fn i16(&mut self) -> Result<i16, DecodeError> {
        self.bytes.try_get_i16().map_err(|_| DecodeError::Short)
    }

    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        self.bytes.try_get_u32().map_err(|_| DecodeError::Short)
    }

    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        self.bytes.try_get_i32().map_err(|_| DecodeError::Short)
    }

    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        self.bytes.try_get_i64().map_err(|_| DecodeError::Short)
    }

    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        self.bytes.try_get_u64().map_err(|_| DecodeError::Short)
    }

    /// A length, then that many bytes.
    pub fn slice(&mut self) -> Result<Bytes, DecodeError> {
        let length = self.u32()? as usize;
        self.take(length)
    }

    /// The next `length` bytes.
    pub fn take(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        if length > self.bytes.len() {
            return Err(DecodeError::Short);
        }
        Ok(self.bytes.split_to(length))
    }

    /// The next `N` bytes.
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let mut array = [0; N];
        self.bytes.try_copy_to_slice(&mut array).map_err(|_| DecodeError::Short)?;
        Ok(array)
    }

    /// A length, then UTF-8.
    pub fn text(&mut self) -> Result<String, DecodeError> {
        let bytes = self.slice()?;
        String::from_utf8(bytes.into()).map_err(|_| DecodeError::Malformed)
    }

    /// A `bool`, then the text if there is one.
    pub fn optional_text(&mut self) -> Result<Option<String>, DecodeError> {
        self.bool()?.then(|| self.text()).transpose()
    }

    /// A count, then that many items. The count is not trusted: memory grows only with the items actually read.
    pub fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, DecodeError>) -> Result<Vec<T>, DecodeError> {
        let count = self.u32()?;
        let mut items = Vec::new();
        for _ in 0..count {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Items without a count, up to the end of the input. `item` must read at least one byte.
    pub fn list_to_end<T>(
        &mut self,
        item: impl Fn(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let mut items = Vec::new();
        while !self.is_at_end() {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// All remaining bytes.
    pub fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.bytes)
    }

    /// Fails if bytes are left unread.
    pub fn expect_end(&self) -> Result<(), DecodeError> {
        if self.is_at_end() { Ok(()) } else { Err(DecodeError::Malformed) }
    }

    pub fn is_at_end(&self) -> bool {
        self.bytes.is_empty()
    }
}
