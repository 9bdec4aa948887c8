//! A view of a JSON text, from which the encoders of Avro and Protobuf read.
//!
//! SQL writes a row as JSON first, and an encoder then converts that to the format of the topic. An `Input` is one part
//! of that text. It is not parsed into a tree, so numbers keep all their digits. This file also has the messages for
//! values that do not fit the schema.
//!
//! A `Slot` has the kind of a part and its byte range in the text, for a string without the quotes. `Kind::Plain` is a
//! string without escapes, and `Kind::Escaped` is one with them.

use std::borrow::Cow;

use crate::error::Mismatch;
use crate::json::{self, Kind, Slot};

/// Maximum bytes of a value in an error.
const SHOWN_BYTES_MAX: usize = 80;

/// A part of a valid JSON text.
#[derive(Clone, Copy)]
pub(crate) struct Input<'t> {
    text: &'t str,
    slot: Slot,
}

impl<'t> Input<'t> {
    pub fn parse(text: &'t str) -> Result<Self, Mismatch> {
        Ok(Self { text, slot: json::whole(text).ok_or("the value is not valid JSON")? })
    }

    pub fn kind(self) -> Kind {
        self.slot.kind
    }

    pub fn is_null(self) -> bool {
        self.kind() == Kind::Null
    }

    pub fn is_string(self) -> bool {
        matches!(self.kind(), Kind::Plain | Kind::Escaped)
    }

    /// The value as it was written.
    pub fn json(self) -> &'t str {
        let quote = usize::from(self.is_string());
        &self.text[self.slot.start - quote..self.slot.end + quote]
    }

    /// The characters of a string, or the text of a number.
    pub fn text(self) -> Result<Cow<'t, str>, Mismatch> {
        match self.kind() {
            Kind::Plain | Kind::Number => Ok(self.slot.of(self.text).into()),
            Kind::Escaped => Ok(json::unescaped(self.slot.of(self.text)).into()),
            _ => Err(self.is_not("a string")),
        }
    }

    /// Converts the text of a string or number.
    pub fn parsed<T>(self, what: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, Mismatch> {
        self.text().ok().and_then(|text| parse(&text)).ok_or_else(|| self.is_not(what))
    }

    pub fn boolean(self) -> Result<bool, Mismatch> {
        match self.kind() {
            Kind::True => Ok(true),
            Kind::False => Ok(false),
            _ => Err(self.is_not("a boolean")),
        }
    }

    pub fn elements(self) -> Result<Vec<Self>, Mismatch> {
        if self.kind() != Kind::Array {
            return Err(self.is_not("an array"));
        }

        let text = self.json();
        let mut elements = Vec::new();
        json::for_each_element::<Mismatch>(text, |slot| {
            elements.push(Self { text, slot });
            Ok(())
        })?;
        Ok(elements)
    }

    pub fn entries(self) -> Result<Vec<(String, Self)>, Mismatch> {
        if self.kind() != Kind::Object {
            return Err(self.is_not("an object"));
        }

        Ok(json::fields(self.text, self.slot).map(|(name, slot)| (name, Self { slot, ..self })).collect())
    }

    pub fn get(self, name: &str) -> Option<Self> {
        self.entries().ok()?.into_iter().find_map(|(field, value)| (field == name).then_some(value))
    }

    /// The value for each of `fields`. Fails if the object has another field that is not null, since that would be lost.
    pub fn arranged<F>(self, fields: &[F], name_of: fn(&F) -> &str) -> Result<Vec<Option<Self>>, Mismatch> {
        let mut values = vec![None; fields.len()];
        for (at, (name, value)) in self.entries()?.into_iter().enumerate() {
            match find(fields, name_of, &name, at) {
                Some(index) => values[index] = Some(value),
                None if value.is_null() => {}
                None => return Err(unknown_field(&name)),
            }
        }
        Ok(values)
    }

    pub fn is_not(self, what: &str) -> Mismatch {
        let json = self.json();
        let shown = &json[..json.floor_char_boundary(SHOWN_BYTES_MAX)];
        format!("{shown}{} is not {what}", if shown.len() < json.len() { "…" } else { "" })
    }
}

/// The field with this name, which is usually at `expected`. As for columns, the case matters only if names are ambiguous.
pub(crate) fn find<F>(fields: &[F], name_of: fn(&F) -> &str, name: &str, expected: usize) -> Option<usize> {
    if fields.get(expected).is_some_and(|field| name_of(field) == name) {
        return Some(expected);
    }

    let exact = fields.iter().position(|field| name_of(field) == name);
    exact.or_else(|| fields.iter().position(|field| json::eq_ignore_case(name_of(field), name.as_bytes())))
}

pub(crate) fn unknown_field(name: &str) -> Mismatch {
    format!("the schema has no field \"{name}\"")
}

pub(crate) fn missing_field(name: &str) -> Mismatch {
    format!("field \"{name}\" needs a value")
}

pub(crate) fn in_field(name: &str) -> impl FnOnce(Mismatch) -> Mismatch {
    move |what| format!("field \"{name}\": {what}")
}
