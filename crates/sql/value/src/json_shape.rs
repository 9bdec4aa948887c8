//! [`JsonShape`] describes what is known about all values of a JSON column: their keys, and whether each is a number, a
//! time or a text.
//!
//! For example, the result of `jsonb_build_object('total', total)` is always an object with the number `total`. The
//! planner derives such shapes from a query, so that a sink can give a search index a field of the right type for each
//! part.

use std::collections::BTreeMap;

use crate::Json;

/// A larger object counts as unknown. Without this limit, a short query could have a shape of exponential size.
const FIELDS_MAX: usize = 1000;
/// A constant that is nested more deeply counts as unknown.
const CONSTANT_DEPTH_MAX: usize = 20;

/// The shape of JSON values. Each shape also includes null, and arrays of its values at any depth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JsonShape {
    /// Only null and empty arrays.
    Empty,
    Bool,
    Integer,
    /// Numbers, and the strings for NaN and infinity.
    Number,
    /// Strings with a date or a timestamp.
    Time,
    /// Any strings, numbers or booleans.
    Text,
    /// Objects that have no other keys than these.
    Object(BTreeMap<String, JsonShape>),
    Unknown,
}

impl JsonShape {
    pub fn object(fields: impl IntoIterator<Item = (String, Self)>) -> Self {
        let mut merged: BTreeMap<String, Self> = BTreeMap::new();
        for (key, shape) in fields {
            let earlier = merged.remove(&key).unwrap_or(Self::Empty);
            merged.insert(key, earlier.or(shape));
        }

        let object = Self::Object(merged);
        if object.field_count() <= FIELDS_MAX { object } else { Self::Unknown }
    }

    /// The shape of the values that have any of these shapes.
    pub fn any_of(shapes: impl IntoIterator<Item = Self>) -> Self {
        shapes.into_iter().fold(Self::Empty, Self::or)
    }

    pub fn of_constant(text: &str) -> Self {
        Json::parse(text).map_or(Self::Unknown, |value| Self::of_value(&value, 0))
    }

    fn of_value(value: &Json<'_>, depth: usize) -> Self {
        match value {
            _ if depth > CONSTANT_DEPTH_MAX => Self::Unknown,
            Json::Null => Self::Empty,
            Json::Bool(_) => Self::Bool,
            Json::Number(_) => Self::Number,
            Json::String(_) => Self::Text,
            Json::Array(items) => Self::any_of(items.iter().map(|item| Self::of_value(item, depth + 1))),
            Json::Object(fields) => {
                Self::object(fields.iter().map(|(key, value)| (key.to_string(), Self::of_value(value, depth + 1))))
            }
        }
    }

    fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Empty, shape) | (shape, Self::Empty) => shape,
            (Self::Object(left), Self::Object(right)) => Self::object(left.into_iter().chain(right)),
            (Self::Object(_) | Self::Unknown, _) | (_, Self::Object(_) | Self::Unknown) => Self::Unknown,
            (Self::Integer, Self::Number) | (Self::Number, Self::Integer) => Self::Number,
            (left, right) if left == right => left,
            _ => Self::Text,
        }
    }

    fn field_count(&self) -> usize {
        match self {
            Self::Object(fields) => fields.values().map(|shape| 1 + shape.field_count()).sum(),
            _ => 0,
        }
    }
}
