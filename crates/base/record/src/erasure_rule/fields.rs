//! Erases fields of a JSON value by replacing them with null. For example, erasing `$.email` turns
//! `{"id":7,"email":"a@b.c"}` into `{"id":7,"email":null}`.
//!
//! All other bytes stay, so numbers keep their digits and fields their order.

use std::ops::Range;

use bytes::Bytes;
use serde::de::IgnoredAny;

/// The steps of one path.
pub const FIELD_STEPS_MAX: usize = 32;
/// Limits the recursion. Arrays that are nested more deeply along a path become null as a whole.
const DEPTH_MAX: usize = 2 * FIELD_STEPS_MAX;
/// A zero and the id of a registered schema.
const SCHEMA_PREFIX_BYTES: usize = 5;
const NULL: &[u8] = b"null";

/// A value is not a JSON object, an array or null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotJson;

/// Returns the JSON `value` with the fields at `paths` set to null, or `None` if each field is missing or already null.
/// In an array, a step that is a number selects that element, and any other step applies to all elements. Case is
/// ignored, because tables read a column from any spelling of its name.
pub fn with_null_fields(value: &[u8], paths: &[&[String]]) -> Result<Option<Bytes>, NotJson> {
    let scan = Scan::of(value, paths)?;
    if scan.found.is_empty() {
        return Ok(None);
    }

    let mut changed = Vec::with_capacity(value.len());
    let mut copied = 0;
    for range in scan.found {
        changed.extend_from_slice(&value[copied..range.start]);
        changed.extend_from_slice(NULL);
        copied = range.end;
    }
    changed.extend_from_slice(&value[copied..]);
    Ok(Some(changed.into()))
}

/// Whether the JSON `value` has a field at one of the `paths`, even if it is null.
pub(super) fn has_any_field(value: &[u8], paths: &[&[String]]) -> bool {
    Scan::of(value, paths).is_ok_and(|scan| scan.has_field)
}

/// Walks through valid JSON.
struct Scan<'a> {
    text: &'a [u8],
    at: usize,
    /// The values to replace, ascending.
    found: Vec<Range<usize>>,
    /// Whether a path has led to a value, which can be null.
    has_field: bool,
}

impl<'a> Scan<'a> {
    fn of(value: &'a [u8], paths: &[&[String]]) -> Result<Self, NotJson> {
        let at = if value.first() == Some(&0) { SCHEMA_PREFIX_BYTES } else { 0 };
        let mut scan = Self { text: value, at, found: Vec::new(), has_field: false };
        match scan.next_token() {
            Some(b'{' | b'[' | b'n') if serde_json::from_slice::<IgnoredAny>(&value[at..]).is_ok() => {
                scan.value(paths, 0)?
            }
            None if value.is_empty() => {}
            _ => return Err(NotJson),
        }
        Ok(scan)
    }

    fn value(&mut self, paths: &[&[String]], depth: usize) -> Result<(), NotJson> {
        let is_selected = paths.iter().any(|path| path.is_empty() || depth == DEPTH_MAX);
        self.has_field |= is_selected;
        let first = self.next_token();
        if is_selected || paths.is_empty() || !matches!(first, Some(b'{' | b'[')) {
            let range = self.skip_value()?;
            self.found.extend((is_selected && first != Some(b'n')).then_some(range));
            return Ok(());
        }

        self.at += 1;
        let mut index = 0;
        while !matches!(self.next_token(), Some(b'}' | b']')) {
            let below: Vec<&[String]> = if first == Some(b'{') {
                let range = self.skip_value()?;
                let name = serde_json::from_slice::<String>(&self.text[range]).ok().map(|name| name.to_lowercase());
                paths.iter().filter(|path| Some(path[0].to_lowercase()) == name).map(|path| &path[1..]).collect()
            } else {
                paths.iter().filter_map(|path| within_element(path, index)).collect()
            };
            self.value(&below, depth + 1)?;
            index += 1;
        }
        self.at += 1;
        Ok(())
    }

    /// Skips white space and separators.
    fn next_token(&mut self) -> Option<u8> {
        while self.text.get(self.at).is_some_and(|byte| b" \t\r\n,:".contains(byte)) {
            self.at += 1;
        }
        self.text.get(self.at).copied()
    }

    fn skip_value(&mut self) -> Result<Range<usize>, NotJson> {
        let start = self.at;
        let mut values = serde_json::Deserializer::from_slice(&self.text[start..]).into_iter::<IgnoredAny>();
        values.next().and_then(Result::ok).ok_or(NotJson)?;
        self.at += values.byte_offset();
        Ok(start..self.at)
    }
}

fn within_element(path: &[String], index: usize) -> Option<&[String]> {
    let (step, rest) = path.split_first()?;
    step.parse::<usize>().map_or(Some(path), |wanted| (wanted == index).then_some(rest))
}
