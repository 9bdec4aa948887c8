//! Writes an Arrow list as a PostgreSQL array, for the rows that a client receives. The text form is `{1,NULL,"a b"}`.
//! The binary form has the dimensions, followed by all elements. `text.rs` and `binary.rs` call this for a cell that is
//! an array.
//!
//! `Cells` is an Arrow column that is downcast to its PostgreSQL type, and a *cell* is one of its values.

use arrow::array::{Array, ListArray};
use bytes::{BufMut, BytesMut};
use postgres_types::{Kind, Type};

use crate::binary::{put_sized, write_binary};
use crate::text::write_text;
use crate::{Cells, EncodeError, Zone};

/// PostgreSQL's own limit.
const DIMENSIONS_MAX: usize = 6;

pub(crate) fn write_array_text(
    out: &mut BytesMut,
    lists: &ListArray,
    items: &Cells,
    row: usize,
    zone: Zone,
) -> Result<(), EncodeError> {
    let mut scratch = BytesMut::new();
    out.put_u8(b'{');
    for (at, item) in range(lists, row).enumerate() {
        if at > 0 {
            out.put_u8(b',');
        }
        match items {
            _ if items.is_null(item) => out.put_slice(b"NULL"),
            Cells::Array(lists, items, _) => write_array_text(out, lists, items, item, zone)?,
            _ => {
                scratch.clear();
                write_text(&mut scratch, items, item, zone)?;
                put_quoted(out, &scratch);
            }
        }
    }
    out.put_u8(b'}');
    Ok(())
}

fn range(lists: &ListArray, row: usize) -> std::ops::Range<usize> {
    let offsets = lists.value_offsets();
    offsets[row] as usize..offsets[row + 1] as usize
}

/// Quotes the element only if it would otherwise be ambiguous.
fn put_quoted(out: &mut BytesMut, text: &[u8]) {
    let is_special = |byte: &u8| matches!(byte, b'{' | b'}' | b'"' | b',' | b'\\' | b' ' | b'\t'..=b'\r');
    if !text.is_empty() && !text.eq_ignore_ascii_case(b"null") && !text.iter().any(is_special) {
        out.put_slice(text);
        return;
    }
    out.put_u8(b'"');
    for byte in text {
        if matches!(byte, b'"' | b'\\') {
            out.put_u8(b'\\');
        }
        out.put_u8(*byte);
    }
    out.put_u8(b'"');
}

/// Number of dimensions, whether there are NULLs, type of the elements, length and first index of each dimension, elements.
pub(crate) fn write_array_binary(
    out: &mut BytesMut,
    lists: &ListArray,
    items: &Cells,
    pg_type: &Type,
    row: usize,
    zone: Zone,
) -> Result<(), EncodeError> {
    let mut dimensions = Vec::new();
    let mut elements = Vec::new();
    let leaf = gather(lists, items, row, 0, &mut dimensions, &mut elements)?;
    let has_null = elements.iter().any(|element| leaf.is_null(*element));
    let element_type = match pg_type.kind() {
        Kind::Array(element) => element.oid(),
        _ => Type::TEXT.oid(),
    };
    let is_empty = dimensions.contains(&0);
    out.put_i32(if is_empty { 0 } else { dimensions.len() as i32 });
    out.put_i32(has_null.into());
    out.put_u32(element_type);
    if is_empty {
        return Ok(());
    }
    for length in dimensions {
        out.put_i32(length as i32);
        out.put_i32(1);
    }
    for element in elements {
        if leaf.is_null(element) {
            out.put_i32(-1);
        } else {
            put_sized(out, |out| write_binary(out, leaf, element, zone))?;
        }
    }
    Ok(())
}

/// Collects the elements of all dimensions in order. Returns the cells that contain them.
fn gather<'a>(
    lists: &ListArray,
    items: &'a Cells,
    row: usize,
    depth: usize,
    dimensions: &mut Vec<usize>,
    elements: &mut Vec<usize>,
) -> Result<&'a Cells, EncodeError> {
    let range = range(lists, row);
    match dimensions.get(depth) {
        None if depth >= DIMENSIONS_MAX => return Err(EncodeError::Ragged),
        None => dimensions.push(range.len()),
        Some(length) if *length != range.len() => return Err(EncodeError::Ragged),
        Some(_) => {}
    }
    let Cells::Array(inner, inner_items, _) = items else {
        elements.extend(range);
        return Ok(items);
    };
    let mut leaf = items;
    for item in range.clone() {
        if inner.is_null(item) {
            return Err(EncodeError::Ragged);
        }
        leaf = gather(inner, inner_items, item, depth + 1, dimensions, elements)?;
    }
    Ok(leaf)
}
