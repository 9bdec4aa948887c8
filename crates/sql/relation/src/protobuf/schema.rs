//! The messages and enums of a `.proto` text, and resolution of their names.

use std::collections::HashMap;

#[derive(Debug, Default)]
pub(super) struct Schema {
    pub messages: Vec<Message>,
    pub enums: Vec<HashMap<i32, String>>,
    /// By full name.
    pub names: HashMap<String, Named>,
}

pub(super) type MessageId = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Named {
    Message(MessageId),
    Enum(usize),
}

#[derive(Debug, Default)]
pub(super) struct Message {
    pub name: String,
    /// In declaration order.
    pub fields: Vec<Field>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub name: String,
    pub number: u32,
    pub kind: Kind,
    pub is_repeated: bool,
    /// Whether an absent field is null instead of zero.
    pub has_presence: bool,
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
    /// A name that isn't resolved yet.
    Unresolved(String),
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
    pub fn find(&self, name: &str) -> Option<MessageId> {
        let is_it = |message: &Message| message.name == name || message.name.ends_with(&format!(".{name}"));
        self.messages.iter().position(|message| message.name == name).or_else(|| self.messages.iter().position(is_it))
    }

    pub fn messages(&self) -> impl Iterator<Item = &str> {
        self.messages.iter().map(|message| message.name.as_str())
    }

    /// Resolves type names, from the innermost scope outwards.
    pub fn resolve(&mut self) -> Result<(), String> {
        let mut messages = std::mem::take(&mut self.messages);
        for message in &mut messages {
            for field in &mut message.fields {
                self.resolve_kind(&mut field.kind, &message.name)?;
                if matches!(field.kind, Kind::Message(_) | Kind::Timestamp | Kind::Duration | Kind::Wrapper(_)) {
                    field.has_presence = true;
                }
            }
        }
        self.messages = messages;
        Ok(())
    }

    fn resolve_kind(&self, kind: &mut Kind, scope: &str) -> Result<(), String> {
        match kind {
            Kind::Unresolved(name) => *kind = self.lookup(name, scope)?,
            Kind::Map { value, .. } => self.resolve_kind(value, scope)?,
            _ => {}
        }
        Ok(())
    }

    fn lookup(&self, name: &str, scope: &str) -> Result<Kind, String> {
        let absolute = name.strip_prefix('.');
        let mut scope = if absolute.is_some() { "" } else { scope };
        let name = absolute.unwrap_or(name);
        loop {
            let full = if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") };
            match self.names.get(&full) {
                Some(Named::Message(id)) => return Ok(Kind::Message(*id)),
                Some(Named::Enum(id)) => return Ok(Kind::Enum(*id)),
                None if scope.is_empty() => break,
                None => scope = scope.rsplit_once('.').map_or("", |(outer, _)| outer),
            }
        }
        well_known(name).ok_or_else(|| {
            format!("the type \"{name}\" is not defined; include imported definitions in the schema text")
        })
    }
}

fn well_known(name: &str) -> Option<Kind> {
    Some(match name.strip_prefix("google.protobuf.")? {
        "Timestamp" => Kind::Timestamp,
        "Duration" => Kind::Duration,
        "DoubleValue" => Kind::Wrapper(Scalar::Double),
        "FloatValue" => Kind::Wrapper(Scalar::Float),
        "Int64Value" => Kind::Wrapper(Scalar::Int64),
        "UInt64Value" => Kind::Wrapper(Scalar::UInt64),
        "Int32Value" => Kind::Wrapper(Scalar::Int32),
        "UInt32Value" => Kind::Wrapper(Scalar::UInt32),
        "BoolValue" => Kind::Wrapper(Scalar::Bool),
        "StringValue" => Kind::Wrapper(Scalar::String),
        "BytesValue" => Kind::Wrapper(Scalar::Bytes),
        _ => return None,
    })
}

impl Scalar {
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "double" => Self::Double,
            "float" => Self::Float,
            "int32" => Self::Int32,
            "int64" => Self::Int64,
            "uint32" => Self::UInt32,
            "uint64" => Self::UInt64,
            "sint32" => Self::SInt32,
            "sint64" => Self::SInt64,
            "fixed32" => Self::Fixed32,
            "fixed64" => Self::Fixed64,
            "sfixed32" => Self::SFixed32,
            "sfixed64" => Self::SFixed64,
            "bool" => Self::Bool,
            "string" => Self::String,
            "bytes" => Self::Bytes,
            _ => return None,
        })
    }
}
