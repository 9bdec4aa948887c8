//! Reads the rows of a JSON file for `daybook load`. Each object is a row, and its fields are the columns, so later
//! objects can add columns.
//!
//! The objects can follow each other or be the elements of one array. Only one is in memory at a time, so the file can
//! have any size.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;
use std::io::BufRead;

use anyhow::{Context, anyhow, bail, ensure};
use daybook_value::files::Text;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::row::{COLUMNS_MAX, Notation, ROW_BYTES_MAX, Row, RowReader};

pub struct JsonRows {
    text: Text,
    array_position: ArrayPosition,
    line: u64,
    object: Vec<u8>,
    names: Vec<String>,
    columns: HashMap<String, usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ArrayPosition {
    OutsideArray,
    BeforeElement,
    AfterElement,
}

impl JsonRows {
    pub fn new(text: Text) -> Self {
        Self {
            text,
            array_position: ArrayPosition::OutsideArray,
            line: 1,
            object: Vec::new(),
            names: Vec::new(),
            columns: HashMap::new(),
        }
    }

    /// Moves to the next opening brace. Returns false at the end.
    fn find_object(&mut self) -> anyhow::Result<bool> {
        loop {
            match (self.text.fill_buf()?.first(), self.array_position) {
                (None, ArrayPosition::OutsideArray) => return Ok(false),
                (None, _) => bail!("the array is not closed"),
                (Some(b'{'), ArrayPosition::OutsideArray) => return Ok(true),
                (Some(b'{'), ArrayPosition::BeforeElement) => {
                    self.array_position = ArrayPosition::AfterElement;
                    return Ok(true);
                }
                (Some(b'\n'), _) => self.line += 1,
                (Some(b' ' | b'\t' | b'\r'), _) => {}
                (Some(b'['), ArrayPosition::OutsideArray) | (Some(b','), ArrayPosition::AfterElement) => {
                    self.array_position = ArrayPosition::BeforeElement
                }
                (Some(b']'), ArrayPosition::BeforeElement | ArrayPosition::AfterElement) => {
                    self.array_position = ArrayPosition::OutsideArray
                }
                (Some(other), ArrayPosition::AfterElement) => {
                    bail!("expected a comma, but found `{}`", other.escape_ascii())
                }
                (Some(other), _) => bail!("expected a JSON object, but found `{}`", other.escape_ascii()),
            }
            self.text.consume(1);
        }
    }

    /// Reads up to the matching brace, without validating the text.
    fn take_object(&mut self) -> anyhow::Result<()> {
        let mut depth = 0_usize;
        let mut is_string = false;
        let mut is_escaped = false;
        self.object.clear();

        while depth > 0 || self.object.is_empty() {
            let buffer = self.text.fill_buf()?;
            ensure!(!buffer.is_empty(), "the object is not closed");
            ensure!(self.object.len() < ROW_BYTES_MAX, "the object is not closed within {ROW_BYTES_MAX} bytes");

            let last = buffer.iter().position(|byte| {
                match byte {
                    _ if is_escaped => is_escaped = false,
                    b'\\' => is_escaped = true,
                    b'"' => is_string = !is_string,
                    b'\n' => self.line += 1,
                    b'{' if !is_string => depth += 1,
                    b'}' if !is_string => depth -= 1,
                    _ => {}
                }
                depth == 0
            });

            let length = last.map_or(buffer.len(), |last| last + 1);
            self.object.extend_from_slice(&buffer[..length]);
            self.text.consume(length);
        }
        Ok(())
    }

    /// As in a table, names that differ only in case are the same.
    fn column_of(&self, name: &str) -> Option<usize> {
        self.columns.get(name).copied().or_else(|| self.names.iter().position(|known| known.eq_ignore_ascii_case(name)))
    }

    fn split_object(&mut self, row: &mut Row) -> anyhow::Result<()> {
        let text = str::from_utf8(&self.object).map_err(|_| anyhow!("the text is not UTF-8"))?;
        let members = serde_json::Deserializer::from_str(text).deserialize_map(Members).map_err(invalid)?;

        for (at, (JsonText(name), value)) in members.into_iter().enumerate() {
            // Most objects have their fields in the same order.
            let is_in_order = self.names.get(at).is_some_and(|known| *known == name);
            let column = is_in_order.then_some(at).or_else(|| self.column_of(&name)).unwrap_or(self.names.len());
            if column == self.names.len() {
                ensure!(column < COLUMNS_MAX, "the objects have more than {COLUMNS_MAX} different fields");
                self.columns.insert(name.to_string(), column);
                self.names.push(name.to_string());
            }

            // No field points to the name, or to the flag for NULL below. They are added so that the checksum of the
            // row, by which a repeated load recognizes it, covers them.
            row.append(name.as_bytes());
            row.fields.resize(self.names.len(), None);
            ensure!(row.fields[column].is_none(), "the object has \"{name}\" twice; rename one of them");
            row.fields[column] = match value.get() {
                "null" => None,
                string if string.starts_with('"') => {
                    let JsonText(contents) = serde_json::from_str(string).map_err(invalid)?;
                    Some((Notation::JsonString, row.append(contents.as_bytes())))
                }
                other => Some((Notation::Json, row.append(other.as_bytes()))),
            };
            row.bytes.push(row.fields[column].is_some().into());
        }
        Ok(())
    }
}

impl RowReader for JsonRows {
    fn read(&mut self, row: &mut Row) -> anyhow::Result<bool> {
        row.clear();
        if !self.find_object().with_context(|| format!("line {}", self.line))? {
            return Ok(false);
        }

        row.line = self.line;
        self.take_object().and_then(|()| self.split_object(row)).with_context(|| format!("line {}", row.line))?;
        Ok(true)
    }

    fn names(&self) -> &[String] {
        &self.names
    }
}

/// The position in the message would be relative to the object.
fn invalid(error: serde_json::Error) -> anyhow::Error {
    let message = error.to_string();
    anyhow!("invalid JSON: {}", message.split(" at line ").next().unwrap_or_default())
}

/// A string that is copied only if it has escapes.
#[derive(Deserialize)]
struct JsonText<'a>(#[serde(borrow)] Cow<'a, str>);

/// Reads the members of an object in their order.
struct Members;

impl<'a> Visitor<'a> for Members {
    type Value = Vec<(JsonText<'a>, &'a RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}
