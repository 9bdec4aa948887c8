//! Converts a compiled `.proto` file into the [`Schema`] with which values are decoded and encoded.
//!
//! The descriptors of the Protobuf library are general, and slow to search for each field. So this file collects the
//! messages and enums into plain lists, once for each schema. Well-known types such as `google.protobuf.Timestamp`
//! become single values, so that a column sees a timestamp and not a message.

use std::collections::HashMap;

use prost_reflect::{
    Cardinality, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind as Declared, MessageDescriptor,
};

use super::schema::{Field, Kind, Message, Scalar, Schema};
use crate::schema_for_rows::{JSON_MESSAGE, NAMESPACE, column_name};

/// The types in `google.protobuf` that are read as single values.
const WELL_KNOWN: [(&str, Kind); 11] = [
    ("Timestamp", Kind::Timestamp),
    ("Duration", Kind::Duration),
    ("DoubleValue", Kind::Wrapper(Scalar::Double)),
    ("FloatValue", Kind::Wrapper(Scalar::Float)),
    ("Int64Value", Kind::Wrapper(Scalar::Int64)),
    ("UInt64Value", Kind::Wrapper(Scalar::UInt64)),
    ("Int32Value", Kind::Wrapper(Scalar::Int32)),
    ("UInt32Value", Kind::Wrapper(Scalar::UInt32)),
    ("BoolValue", Kind::Wrapper(Scalar::Bool)),
    ("StringValue", Kind::Wrapper(Scalar::String)),
    ("BytesValue", Kind::Wrapper(Scalar::Bytes)),
];

/// `is_proto3` replaces the syntax that the file declares. A text from the definition of a table is compiled without
/// its syntax, which decides whether an absent field is null or zero.
pub(super) fn convert(file: &FileDescriptor, is_proto3: Option<bool>) -> Result<Schema, String> {
    let pool = file.parent_pool();
    let is_plain = |message: &MessageDescriptor| {
        !message.is_map_entry()
            && !is_json_text(message)
            && (message.parent_file() == *file || well_known(message).is_none())
    };
    let mut messages: Vec<_> = pool.all_messages().filter(is_plain).collect();
    messages.sort_by_key(|message| message.parent_file() != *file);

    let enums: Vec<_> = pool.all_enums().collect();
    let message_kinds = messages.iter().enumerate().map(|(id, message)| (message.full_name(), Kind::Message(id)));
    let enum_kinds = enums.iter().enumerate().map(|(id, declared)| (declared.full_name(), Kind::Enum(id)));
    let types = Types { by_name: message_kinds.chain(enum_kinds).collect(), file, is_proto3 };

    Ok(Schema {
        messages: messages.iter().map(|message| types.message(message)).collect::<Result<_, _>>()?,
        enums: enums.iter().map(symbols).collect(),
    })
}

fn well_known(message: &MessageDescriptor) -> Option<Kind> {
    let name = message.full_name().strip_prefix("google.protobuf.")?;
    WELL_KNOWN.into_iter().find_map(|(known, kind)| (known == name).then_some(kind))
}

fn is_json_text(message: &MessageDescriptor) -> bool {
    message.name() == JSON_MESSAGE && message.package_name().starts_with(NAMESPACE)
}

fn symbols(declared: &EnumDescriptor) -> HashMap<i32, String> {
    declared.values().map(|value| (value.number(), value.name().to_owned())).collect()
}

struct Types<'p> {
    by_name: HashMap<&'p str, Kind>,
    file: &'p FileDescriptor,
    is_proto3: Option<bool>,
}

impl Types<'_> {
    fn message(&self, message: &MessageDescriptor) -> Result<Message, String> {
        // `MessageDescriptor::fields` is ordered by number, not by declaration.
        let declared = message.descriptor_proto().field.iter();
        let fields = declared.filter_map(|field| message.get_field_by_name(field.name())).map(|field| {
            self.field(&field).ok_or_else(|| format!("the type of field \"{}\" is not supported", field.full_name()))
        });

        // A path alternates between the kind of a definition and its index.
        let path = if message.parent_file() == *self.file { message.path() } else { &[] };
        let indexes = path.iter().skip(1).step_by(2).map(|index| i64::from(*index)).collect();
        let oneofs = message.oneofs().map(|oneof| Vec::from_iter(oneof.fields().map(|field| field.number())));
        let oneofs = oneofs.filter(|members| members.len() > 1).collect();
        Ok(Message { name: message.full_name().to_owned(), indexes, fields: fields.collect::<Result<_, _>>()?, oneofs })
    }

    fn field(&self, field: &FieldDescriptor) -> Option<Field> {
        let kind = match field.kind() {
            Declared::Message(entry) if field.is_map() => {
                let Kind::Scalar(key) = self.kind(&entry.get_field(1)?)? else { return None };
                Kind::Map { key, value: Box::new(self.kind(&entry.get_field(2)?)?) }
            }
            _ => self.kind(field)?,
        };

        // An `optional` field is in a oneof of its own.
        let has_presence = match self.is_proto3 {
            Some(is_proto3) => !is_proto3 || field.containing_oneof().is_some() || field.kind().as_message().is_some(),
            None => field.supports_presence(),
        };

        Some(Field {
            name: column_name(field.full_name(), field.name()),
            number: field.number(),
            kind,
            is_repeated: field.is_list() || field.is_map(),
            has_presence,
            is_required: field.cardinality() == Cardinality::Required,
            oneof: field.field_descriptor_proto().oneof_index,
            is_only_in_reader: false,
        })
    }

    fn kind(&self, field: &FieldDescriptor) -> Option<Kind> {
        let scalar = match field.kind() {
            Declared::Enum(declared) => return self.by_name.get(declared.full_name()).cloned(),
            Declared::Message(message) if is_json_text(&message) => return Some(Kind::Json),
            Declared::Message(message) => {
                return self.by_name.get(message.full_name()).cloned().or_else(|| well_known(&message));
            }
            Declared::Double => Scalar::Double,
            Declared::Float => Scalar::Float,
            Declared::Int32 => Scalar::Int32,
            Declared::Int64 => Scalar::Int64,
            Declared::Uint32 => Scalar::UInt32,
            Declared::Uint64 => Scalar::UInt64,
            Declared::Sint32 => Scalar::SInt32,
            Declared::Sint64 => Scalar::SInt64,
            Declared::Fixed32 => Scalar::Fixed32,
            Declared::Fixed64 => Scalar::Fixed64,
            Declared::Sfixed32 => Scalar::SFixed32,
            Declared::Sfixed64 => Scalar::SFixed64,
            Declared::Bool => Scalar::Bool,
            Declared::String => Scalar::String,
            Declared::Bytes => Scalar::Bytes,
        };
        Some(Kind::Scalar(scalar))
    }
}
