//! Validates a request before it is decoded: every declared length and list item must be present.
//!
//! The decoders of `kafka-protocol` allocate as many items as a list declares, up to one for each remaining byte. An item
//! can need a hundred bytes of memory, so a large request could allocate gigabytes. This check prevents that: it visits
//! each item and allows at most [`ITEMS_MAX`] in total. It also checks the declared size of known tagged fields, which the
//! decoders do not.

use thiserror::Error;

use crate::wire::ApiKey;

pub(crate) use self::Kind::{Blob, Fixed, List, MaybeStruct, Struct, Text, TextUpTo};

/// Items of all lists of a request together. A fetch of every partition of a large cluster stays far below.
pub(crate) const ITEMS_MAX: usize = 256 * 1024;

/// Why a request is malformed.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum LayoutError {
    #[error("the request ends within {field}")]
    Short { field: &'static str },
    #[error("{field} has a negative length")]
    Negative { field: &'static str },
    #[error("{field} has {bytes} bytes; the maximum is {bytes_max}")]
    Long { field: &'static str, bytes: usize, bytes_max: usize },
    #[error("a varint of {field} is too long")]
    Varint { field: &'static str },
    #[error("the lists have more than {items_max} items")]
    Items { items_max: usize },
    #[error("tagged field {field} does not have its declared length")]
    TaggedSize { field: &'static str },
}

/// The encoding of a field, as far as it determines the size.
pub(crate) enum Kind {
    /// A fixed number of bytes.
    Fixed(usize),
    /// A string, perhaps null: its length has two bytes, or is a varint in flexible versions.
    Text,
    /// A string of at most this many bytes.
    TextUpTo(usize),
    /// Bytes, perhaps null: the length has four bytes, or is a varint.
    Blob,
    List(&'static Kind),
    Struct(&'static [Field]),
    /// A struct preceded by a byte that is 1. After any other byte, the message library reads the struct as null.
    MaybeStruct(&'static [Field]),
}

/// A field of a request or of a struct in it.
pub(crate) struct Field {
    name: &'static str,
    kind: Kind,
    first_version: i16,
    last_version: i16,
    /// The tag, if this is a tagged field.
    tag: Option<u32>,
}

/// The fields of a request body in wire order. Each handler declares one as `LAYOUT`.
///
/// Names and versions follow the message definitions of Apache Kafka (`clients/src/main/resources/common/message`).
pub(crate) type Layout = &'static [Field];

/// A string within Kafka's size limit, which the message library does not check in flexible versions.
pub(crate) const LIMITED_TEXT: Kind = TextUpTo(i16::MAX as usize);

/// A list of topic names, each with a list of partition indexes.
pub(crate) const TOPIC_PARTITIONS: Kind = List(&Struct(&[always("name", Text), always("partitions", List(&Fixed(4)))]));

pub(crate) const fn always(name: &'static str, kind: Kind) -> Field {
    between(0, i16::MAX, name, kind)
}

pub(crate) const fn since(first_version: i16, name: &'static str, kind: Kind) -> Field {
    between(first_version, i16::MAX, name, kind)
}

pub(crate) const fn between(first_version: i16, last_version: i16, name: &'static str, kind: Kind) -> Field {
    Field { name, kind, first_version, last_version, tag: None }
}

pub(crate) const fn tagged(first_version: i16, name: &'static str, tag: u32, kind: Kind) -> Field {
    Field { name, kind, first_version, last_version: i16::MAX, tag: Some(tag) }
}

/// Checks the body of a request. Returns the number of trailing bytes, which Kafka ignores.
pub(crate) fn check(fields: Layout, api: ApiKey, version: i16, body: &[u8]) -> Result<usize, LayoutError> {
    let flexible = api.request_header_version(version) >= 2;
    let mut walk = Walk { left: body, version, flexible, items: 0 };
    walk.fields(fields)?;
    Ok(walk.left.len())
}

struct Walk<'a> {
    left: &'a [u8],
    version: i16,
    flexible: bool,
    items: usize,
}

impl Walk<'_> {
    fn fields(&mut self, fields: &'static [Field]) -> Result<(), LayoutError> {
        let version = self.version;
        let here = |field: &&Field| (field.first_version..=field.last_version).contains(&version);
        for field in fields.iter().filter(here).filter(|field| field.tag.is_none()) {
            self.kind(&field.kind, field.name)?;
        }
        if self.flexible { self.tagged_fields(fields) } else { Ok(()) }
    }

    fn tagged_fields(&mut self, fields: &'static [Field]) -> Result<(), LayoutError> {
        const SECTION: &str = "the tagged fields";
        for _ in 0..self.varint(SECTION)? {
            let tag = self.varint(SECTION)?;
            let size = self.varint(SECTION)? as usize;
            let known = fields.iter().find(|field| {
                field.tag == Some(tag) && (field.first_version..=field.last_version).contains(&self.version)
            });
            if size > self.left.len() {
                return Err(LayoutError::Short { field: known.map_or(SECTION, |field| field.name) });
            }

            let after = self.left.len() - size;
            match known {
                Some(field) => {
                    self.kind(&field.kind, field.name)?;
                    if self.left.len() != after {
                        return Err(LayoutError::TaggedSize { field: field.name });
                    }
                }
                None => {
                    // Unknown ones are kept in a map by the decoder, so they count.
                    self.count(1)?;
                    self.skip(size, SECTION)?;
                }
            }
        }
        Ok(())
    }

    fn kind(&mut self, kind: &'static Kind, field: &'static str) -> Result<(), LayoutError> {
        match kind {
            Kind::Fixed(bytes) => self.skip(*bytes, field),
            Kind::Text => {
                let bytes = if self.flexible { self.compact_length(field)? } else { self.short_length(field)? };
                self.skip(bytes, field)
            }
            Kind::TextUpTo(bytes_max) => {
                let bytes = if self.flexible { self.compact_length(field)? } else { self.short_length(field)? };
                if bytes > *bytes_max {
                    return Err(LayoutError::Long { field, bytes, bytes_max: *bytes_max });
                }
                self.skip(bytes, field)
            }
            Kind::Blob => {
                let bytes = if self.flexible { self.compact_length(field)? } else { self.long_length(field)? };
                self.skip(bytes, field)
            }
            Kind::List(item) => {
                let items = if self.flexible { self.compact_length(field)? } else { self.long_length(field)? };
                self.count(items)?;
                (0..items).try_for_each(|_| self.kind(item, field))
            }
            Kind::Struct(fields) => self.fields(fields),
            Kind::MaybeStruct(fields) => {
                let (&byte, rest) = self.left.split_first().ok_or(LayoutError::Short { field })?;
                self.left = rest;
                if byte == 1 { self.fields(fields) } else { Ok(()) }
            }
        }
    }

    fn count(&mut self, items: usize) -> Result<(), LayoutError> {
        self.items = self.items.saturating_add(items);
        if self.items > ITEMS_MAX { Err(LayoutError::Items { items_max: ITEMS_MAX }) } else { Ok(()) }
    }

    fn skip(&mut self, bytes: usize, field: &'static str) -> Result<(), LayoutError> {
        self.left = self.left.get(bytes..).ok_or(LayoutError::Short { field })?;
        Ok(())
    }

    /// A length encoded as length + 1, so that 0 means null.
    fn compact_length(&mut self, field: &'static str) -> Result<usize, LayoutError> {
        Ok(self.varint(field)?.saturating_sub(1) as usize)
    }

    fn short_length(&mut self, field: &'static str) -> Result<usize, LayoutError> {
        let (bytes, rest) = self.left.split_first_chunk().ok_or(LayoutError::Short { field })?;
        self.left = rest;
        length(i16::from_be_bytes(*bytes).into(), field)
    }

    fn long_length(&mut self, field: &'static str) -> Result<usize, LayoutError> {
        let (bytes, rest) = self.left.split_first_chunk().ok_or(LayoutError::Short { field })?;
        self.left = rest;
        length(i32::from_be_bytes(*bytes), field)
    }

    fn varint(&mut self, field: &'static str) -> Result<u32, LayoutError> {
        let mut value = 0;
        for index in 0..5 {
            let (&byte, rest) = self.left.split_first().ok_or(LayoutError::Short { field })?;
            self.left = rest;
            if index == 4 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(LayoutError::Varint { field })
    }
}

/// -1 is null.
fn length(claimed: i32, field: &'static str) -> Result<usize, LayoutError> {
    match claimed {
        -1 => Ok(0),
        _ => usize::try_from(claimed).map_err(|_| LayoutError::Negative { field }),
    }
}

#[cfg(test)]
mod tests;
