//! Compiles a `.proto` text that has no references, such as one in the definition of a table.
//!
//! Imports, options, services and extensions are removed first: they do not affect decoding, and they refer to files that
//! are not available.

use std::collections::HashSet;

use daybook_types::SchemaSource;
use prost_reflect::FileDescriptor;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto};

use super::tokens::{Tokens, is_word};
use super::{Compiler, FILE_NAME, read_text};

/// The files in `google/protobuf` whose types the text can use.
const WELL_KNOWN: [&str; 3] = ["timestamp", "duration", "wrappers"];

#[derive(Debug)]
pub struct StandaloneProtobuf {
    /// It declares no syntax, so that only the checks that apply to every syntax are made.
    pub file: FileDescriptor,
    /// Whether the text is in syntax 3.
    pub is_proto3: bool,
}

pub(crate) fn compile_standalone(source: &SchemaSource) -> Result<StandaloneProtobuf, String> {
    let Reduced { text, is_proto3 } = reduce(&source.schema.text)?;
    let mut declared = read_text(FILE_NAME, &text)?;
    declared.syntax = None;
    remove_conflicts(&mut declared.message_type, &mut declared.enum_type);

    // The schema's own definitions take precedence over the well-known ones.
    let compiled = Compiler::new(source).add_encoded(FILE_NAME, &declared.encode_to_vec()).or_else(|_| {
        declared.dependency = WELL_KNOWN.map(|name| format!("google/protobuf/{name}.proto")).into();
        Compiler::new(source).add_encoded(FILE_NAME, &declared.encode_to_vec())
    });

    match compiled {
        Ok(file) => Ok(StandaloneProtobuf { file, is_proto3 }),
        Err(what) if what.ends_with("is not defined") => {
            Err(format!("{what}; include imported definitions in the schema text"))
        }
        Err(what) => Err(what),
    }
}

/// Without its options, a valid schema can have conflicts between enum aliases and between generated names.
fn remove_conflicts(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto]) {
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
        remove_conflicts(&mut message.nested_type, &mut message.enum_type);
    }
}

struct Reduced {
    /// It has the line numbers of the original. It is in syntax 3, because protox does not support editions.
    text: String,
    /// Whether the original is in syntax 3.
    is_proto3: bool,
}

/// Keeps the package, the messages and the enums.
fn reduce(original: &str) -> Result<Reduced, String> {
    let mut tokens = WithoutBlanks { tokens: Tokens::new(original), newlines: 0 };
    let mut text = String::from("syntax = \"proto3\";");
    let mut depth = 0_usize;
    let mut is_proto3 = false;

    while let Some(mut token) = tokens.next()? {
        // An enum value can have the name of a keyword.
        let is_keyword = text.ends_with([';', '{', '}'])
            && token.starts_with(is_word)
            && (depth == 0 || tokens.clone().next()? != Some("="));
        let is_unused = match depth {
            0 => !matches!(token, "package" | "message" | "enum"),
            _ => matches!(token, "option" | "reserved" | "extensions" | "extend"),
        };
        if token == "[" || is_keyword && is_unused {
            let last = tokens.skip(token)?;
            is_proto3 |= token == "syntax" && last.trim_matches(['"', '\'']) == "proto3";
            continue;
        }

        match token {
            "{" => depth += 1,
            "}" => depth = depth.saturating_sub(1),
            "required" if is_keyword => token = "optional",
            _ if token.starts_with(is_word) || ";=<>,-".contains(token) => {}
            _ => return Err(format!("unexpected {token} in a definition")),
        }

        text.extend(std::iter::repeat_n('\n', std::mem::take(&mut tokens.newlines)));
        text.extend([" ", token]);
    }
    Ok(Reduced { text, is_proto3 })
}

#[derive(Clone)]
struct WithoutBlanks<'t> {
    tokens: Tokens<'t>,
    /// The line ends that were read but not yet written.
    newlines: usize,
}

impl<'t> WithoutBlanks<'t> {
    /// Skips the statement or list of options that `first` began. Returns the token before its end.
    fn skip(&mut self, first: &'t str) -> Result<&'t str, String> {
        let mut open = usize::from(first == "[");
        let mut last = first;
        loop {
            let token = self.next()?.ok_or("unexpected end of input in a statement")?;
            match (token, open) {
                (";", 0) | ("}" | "]", 1) => return Ok(last),
                ("{" | "[", _) => open += 1,
                ("}" | "]", 2..) => open -= 1,
                _ => {}
            }
            last = token;
        }
    }

    /// The next word, string or symbol.
    fn next(&mut self) -> Result<Option<&'t str>, String> {
        while let Some(token) = self.tokens.read()? {
            if !token.is_blank {
                return Ok(Some(token.text));
            }
            self.newlines += token.text.matches('\n').count();
        }
        Ok(None)
    }
}
