//! The messages and enums of a `.proto` text, in the form that the value reader uses.

use std::collections::HashMap;

#[derive(Debug)]
pub(super) struct Schema {
    pub messages: Vec<Message>,
    pub enums: Vec<HashMap<i32, String>>,
}

pub(super) type MessageId = usize;

#[derive(Debug)]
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
}
