//! Builds a [`Schema`] from a `.proto` text: protox parses it, and prost-reflect checks it and resolves its names.
//!
//! protox's compiler and file resolvers are not used, so no schema can cause a file to be read.

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use prost_reflect::{
    Cardinality, DescriptorPool, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind as Declared, MessageDescriptor,
};

use super::reduce::reduce;
use super::schema::{Field, Kind, Message, Scalar, Schema};
use crate::NAME_BYTES_MAX;
use crate::derive::{JSON_MESSAGE, NAMESPACE, column_name};

const FILE_NAME: &str = "schema";
/// The types in `google.protobuf` that a schema can use without defining them.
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

pub(super) fn compile(text: &str) -> Result<Schema, String> {
    let reduced = reduce(text)?;
    let file = protox::file::File::from_source(FILE_NAME, &reduced.text).map_err(|error| syntax_error(&error))?;
    let pool = resolve(file.into())?;
    convert(&pool.get_file_by_name(FILE_NAME).ok_or("the schema is empty")?, Some(reduced.is_proto3))
}

/// `is_proto3` replaces the syntax that the file declares.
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

/// protox shows the position only in `Debug`, as `file:line:column`. The column is not that of the original text.
fn syntax_error(error: &protox::Error) -> String {
    let line = format!("{error:?}").split(':').nth(1).and_then(|line| line.parse::<usize>().ok());
    line.map_or_else(|| error.to_string(), |line| format!("line {line}: {error}"))
}

fn resolve(mut file: FileDescriptorProto) -> Result<DescriptorPool, String> {
    // Only the checks that apply to every syntax are wanted. Each error would search all source locations.
    (file.syntax, file.source_code_info) = (None, None);
    prepare(file.package().len(), &mut file.message_type, &mut file.enum_type)?;

    // The schema's own definitions take precedence over the well-known ones.
    let mut pool = DescriptorPool::new();
    if pool.add_file_descriptor_proto(file.clone()).is_ok() {
        return Ok(pool);
    }

    let declare = |(name, _): (&str, Kind)| DescriptorProto { name: Some(name.to_owned()), ..Default::default() };
    let well_known = FileDescriptorProto {
        name: Some("well-known types".to_owned()),
        package: Some("google.protobuf".to_owned()),
        message_type: WELL_KNOWN.map(declare).into(),
        ..Default::default()
    };
    file.dependency = vec![well_known.name().to_owned()];

    pool.add_file_descriptor_protos([well_known, file]).map_err(|error| match error.to_string() {
        what if what.ends_with("is not defined") => format!("{what}; include imported definitions in the schema text"),
        what => what,
    })?;
    Ok(pool)
}

/// Limits full names, and removes conflicts that a valid schema can have: enum aliases and generated names.
fn prepare(
    scope_bytes: usize,
    messages: &mut [DescriptorProto],
    enums: &mut [EnumDescriptorProto],
) -> Result<(), String> {
    if scope_bytes > NAME_BYTES_MAX {
        return Err(format!("a full name is longer than {NAME_BYTES_MAX} bytes"));
    }

    for declared in enums {
        let mut numbers = HashSet::new();
        declared.value.retain(|value| numbers.insert(value.number));
    }

    for message in messages {
        for field in &mut message.field {
            field.json_name.clone_from(&field.name);
        }
        for (index, oneof) in message.oneof_decl.iter_mut().enumerate() {
            oneof.name = Some(index.to_string());
        }
        prepare(scope_bytes + 1 + message.name().len(), &mut message.nested_type, &mut message.enum_type)?;
    }
    Ok(())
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
        Ok(Message { name: message.full_name().to_owned(), indexes, fields: fields.collect::<Result<_, _>>()? })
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
