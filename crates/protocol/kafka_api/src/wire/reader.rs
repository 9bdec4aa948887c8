//! Decodes flexible requests that the message library does not know. Like [`crate::layout`], it limits the number of items.

use std::sync::Arc;

use super::BodyError;
use crate::layout::{ITEMS_MAX, LayoutError};

/// Kafka's limit for strings.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;

pub(crate) type Read<T> = Result<T, BodyError>;

pub(crate) struct Reader<'a> {
    left: &'a [u8],
    items: usize,
}

impl<'a> Reader<'a> {
    pub fn new(body: &'a [u8]) -> Self {
        Self { left: body, items: 0 }
    }

    pub fn bool(&mut self) -> Read<bool> {
        self.array().map(|[byte]| byte != 0)
    }

    pub fn i16(&mut self) -> Read<i16> {
        self.array().map(i16::from_be_bytes)
    }

    pub fn i32(&mut self) -> Read<i32> {
        self.array().map(i32::from_be_bytes)
    }

    pub fn i64(&mut self) -> Read<i64> {
        self.array().map(i64::from_be_bytes)
    }

    pub fn text(&mut self) -> Read<Arc<str>> {
        Ok(self.optional_text()?.ok_or(LayoutError::Negative { field: "a string" })?)
    }

    pub fn optional_text(&mut self) -> Read<Option<Arc<str>>> {
        let Some(length) = self.varint()?.checked_sub(1) else { return Ok(None) };
        if length > TEXT_BYTES_MAX {
            return Err(BodyError::Content(format!("a string has {length} bytes; the maximum is {TEXT_BYTES_MAX}")));
        }
        let bytes = self.left.split_off(..length).ok_or(LayoutError::Short { field: "a string" })?;
        str::from_utf8(bytes).map(|text| Some(text.into())).map_err(|error| BodyError::Content(error.to_string()))
    }

    pub fn list<T>(&mut self, item: impl FnMut(&mut Self) -> Read<T>) -> Read<Vec<T>> {
        Ok(self.optional_list(item)?.ok_or(LayoutError::Negative { field: "a list" })?)
    }

    pub fn structs<T>(&mut self, mut fields: impl FnMut(&mut Self) -> Read<T>) -> Read<Vec<T>> {
        self.list(|from| from.fields(&mut fields))
    }

    pub fn optional_structs<T>(&mut self, mut fields: impl FnMut(&mut Self) -> Read<T>) -> Read<Option<Vec<T>>> {
        self.optional_list(|from| from.fields(&mut fields))
    }

    pub fn optional_struct<T>(&mut self, fields: impl FnOnce(&mut Self) -> Read<T>) -> Read<Option<T>> {
        (i8::from_be_bytes(self.array()?) >= 0).then(|| self.fields(fields)).transpose()
    }

    /// Reads a struct and skips its tagged fields.
    pub fn fields<T>(&mut self, fields: impl FnOnce(&mut Self) -> Read<T>) -> Read<T> {
        let value = fields(self)?;
        for _ in 0..self.varint()? {
            let _tag = self.varint()?;
            let size = self.varint()?;
            self.left.split_off(..size).ok_or(LayoutError::Short { field: "the tagged fields" })?;
        }
        Ok(value)
    }

    fn optional_list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Read<T>) -> Read<Option<Vec<T>>> {
        let Some(length) = self.varint()?.checked_sub(1) else { return Ok(None) };
        self.items = self.items.saturating_add(length);
        if self.items > ITEMS_MAX {
            return Err(LayoutError::Items { items_max: ITEMS_MAX }.into());
        }
        (0..length).map(|_| item(self)).collect::<Read<_>>().map(Some)
    }

    fn varint(&mut self) -> Read<usize> {
        let mut value = 0;
        for index in 0..5 {
            let [byte] = self.array()?;
            value |= usize::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(LayoutError::Varint { field: "a length" }.into())
    }

    fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        let (bytes, rest) = self.left.split_first_chunk().ok_or(LayoutError::Short { field: "a number" })?;
        self.left = rest;
        Ok(*bytes)
    }
}
