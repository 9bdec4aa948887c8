//! A `.proto` file in the form that decoding and encoding use: plain lists of messages, fields and enums, which refer
//! to each other by index. `convert.rs` builds it.
//!
//! This file also adapts the schema of an old record to that of a table, by the numbers of the fields, and describes a
//! message as column types.

use std::collections::HashMap;

use crate::error::SchemaError;
use crate::shape::{FIELDS_MAX, RECORD_DEPTH_MAX, Shape};

#[derive(Debug)]
pub(super) struct Schema {
    /// The messages of the file itself come before the imported ones.
    pub messages: Vec<Message>,
    pub enums: Vec<HashMap<i32, String>>,
}

pub(super) type MessageId = usize;

#[derive(Debug)]
pub(super) struct Message {
    pub name: String,
    /// Its position among the messages of the file, and of each message around it. Empty if it is imported.
    pub indexes: Vec<i64>,
    /// In declaration order.
    pub fields: Vec<Field>,
    /// The field numbers of each `oneof` that has several members.
    pub oneofs: Vec<Vec<u32>>,
}

impl Message {
    /// Removes the fields that a later member of the same `oneof` has replaced. `found` has the fields of an encoded
    /// message in their order, each with its number. If 1 and 2 are members, only the last two of `1, 2, 1, 1` remain.
    pub fn remove_replaced<T>(&self, found: &mut Vec<(u32, T)>) {
        for members in &self.oneofs {
            let mut from_end = found.iter().map(|(number, _)| *number).enumerate().rev();
            let Some((_, last)) = from_end.find(|(_, number)| members.contains(number)) else { continue };
            let rival = from_end.find(|(_, number)| *number != last && members.contains(number));
            let Some((last_replaced, _)) = rival else { continue };

            let later = found.split_off(last_replaced + 1);
            found.retain(|(number, _)| !members.contains(number));
            found.extend(later);
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub name: String,
    pub number: u32,
    pub kind: Kind,
    pub is_repeated: bool,
    /// Whether an absent field is null instead of zero.
    pub has_presence: bool,
    pub is_required: bool,
    pub oneof: Option<i32>,
    /// Whether [`Schema::resolve`] has added it. Other readers of the value would not find it.
    pub is_only_in_reader: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Scalar(Scalar),
    Message(MessageId),
    Enum(usize),
    Map {
        key: Scalar,
        value: Box<Kind>,
    },
    /// `google.protobuf.Timestamp`, `Duration` and the scalar wrapper types.
    Timestamp,
    Duration,
    Wrapper(Scalar),
    /// The message that wraps JSON text, in the schemas that Daybook generates from columns.
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scalar {
    Double,
    Float,
    Int32,
    Int64,
    UInt32,
    UInt64,
    SInt32,
    SInt64,
    Fixed32,
    Fixed64,
    SFixed32,
    SFixed64,
    Bool,
    String,
    Bytes,
}

impl Schema {
    /// The message of the file itself that has this full name, or else this name.
    pub fn find(&self, name: &str) -> Result<MessageId, SchemaError> {
        let own =
            || self.messages.iter().take_while(|message| !message.indexes.is_empty()).map(|message| &message.name);
        let suffix = format!(".{name}");

        let found = own().position(|full| full == name).or_else(|| own().position(|full| full.ends_with(&suffix)));
        found.ok_or_else(|| SchemaError::UnknownMessage { name: name.to_owned(), defined: own().cloned().collect() })
    }

    pub fn at(&self, indexes: &[i64]) -> Option<MessageId> {
        self.messages.iter().position(|message| message.indexes == indexes)
    }

    /// Adapts this writer's schema to the fields of `reader`. A field is identified by its number. One that the writer
    /// does not have is absent, and so has its zero value.
    pub fn resolve(&mut self, reader: &Self) {
        let by_name: HashMap<_, _> = reader.messages.iter().map(|message| (&message.name, message)).collect();
        let first_enum = self.enums.len();
        self.enums.extend(reader.enums.iter().cloned());

        for written in &mut self.messages {
            let mut missing = Vec::new();
            for wanted in by_name.get(&written.name).into_iter().flat_map(|message| &message.fields) {
                match (written.fields.iter_mut().find(|field| field.number == wanted.number), &wanted.kind) {
                    (Some(field), _) => field.name.clone_from(&wanted.name),
                    (None, Kind::Scalar(_)) => missing.push(wanted.clone()),
                    (None, Kind::Enum(id)) => {
                        missing.push(Field { kind: Kind::Enum(first_enum + id), ..wanted.clone() })
                    }
                    (None, _) => {}
                }
            }

            missing.retain(|wanted| written.fields.iter().all(|field| field.name != wanted.name));
            written.fields.extend(missing.into_iter().map(|field| Field { is_only_in_reader: true, ..field }));
        }
    }

    /// Converts a Protobuf type to its format-independent shape. `depth` counts the messages around the type.
    pub fn shape(&self, kind: &Kind, depth: usize) -> Shape {
        let of_field = |field: &Field| match field.is_repeated {
            true => (field.name.clone(), Shape::List(Box::new(self.shape(&field.kind, RECORD_DEPTH_MAX)))),
            false => (field.name.clone(), self.shape(&field.kind, depth + 1)),
        };

        match kind {
            Kind::Scalar(scalar) | Kind::Wrapper(scalar) => match scalar {
                Scalar::Double => Shape::Double,
                Scalar::Float => Shape::Float,
                Scalar::Int32 | Scalar::SInt32 | Scalar::SFixed32 => Shape::Int,
                Scalar::Int64 | Scalar::SInt64 | Scalar::SFixed64 | Scalar::UInt32 | Scalar::Fixed32 => Shape::Long,
                Scalar::UInt64 | Scalar::Fixed64 => Shape::Decimal { precision: 20, scale: 0 },
                Scalar::Bool => Shape::Boolean,
                Scalar::String => Shape::Text,
                Scalar::Bytes => Shape::Bytes,
            },
            Kind::Enum(_) => Shape::Text,
            Kind::Timestamp => Shape::TimestampTz,
            Kind::Duration => Shape::Interval,
            Kind::Message(id) if depth < RECORD_DEPTH_MAX => {
                Shape::Record(self.messages[*id].fields.iter().take(FIELDS_MAX).map(of_field).collect())
            }
            Kind::Message(_) | Kind::Map { .. } | Kind::Json => Shape::Json,
        }
    }
}
