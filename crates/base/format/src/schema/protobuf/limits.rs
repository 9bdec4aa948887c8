//! Checks a `.proto` text from a client before the libraries protox and prost-reflect read it. They recurse for each
//! level of a definition or an option, and the lexer of protox can recurse for each character of a token. A crafted
//! schema could thus overflow the stack and end the server.

use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DynamicMessage, Value};

use super::tokens::{Token, Tokens};
use crate::schema::NAME_BYTES_MAX;

/// Leaves room for an enum or oneof inside the 31 levels of messages that the parser allows.
pub const DEPTH_MAX: usize = 34;
/// A longer string is split into adjacent strings, which mean the same.
const STRING_PART_BYTES: usize = 256;
/// Some checks of a message take quadratic time.
const DECLARATIONS_MAX: usize = 50_000;

/// Returns `text` without comments, indentation and long tokens. Line numbers do not change.
pub(super) fn checked_text(text: &str) -> Result<String, String> {
    let mut tokens = Tokens::new(text);
    let mut out = String::new();
    let mut open = Vec::new();
    let mut dots = 0;
    let mut declarations = 0;

    while let Some(Token { text: token, first, is_blank }) = tokens.read()? {
        if is_blank {
            out.extend(token.matches('\n'));
            out.extend((!out.ends_with([' ', '\n'])).then_some(' '));
            continue;
        }

        match (open.last(), first) {
            (_, '"' | '\'') => {
                copy_string(token, first, &mut out);
                continue;
            }
            (_, '{' | '[' | '<') => open.push(first),
            (Some('{'), '}') | (Some('['), ']') | (Some('<'), '>') => open.truncate(open.len() - 1),
            (_, ';' | ',' | ':') => {
                dots = 0;
                declarations += 1;
            }
            _ => dots += token.matches('.').count(),
        }
        limit(open.len().max(dots), DEPTH_MAX, "levels in a definition or a name")?;
        token.split('.').try_for_each(|part| limit(part.len(), NAME_BYTES_MAX, "bytes in a name"))?;
        limit(declarations, DECLARATIONS_MAX, "declarations")?;
        out.push_str(token);
    }
    Ok(out)
}

/// `string` has its quotes.
fn copy_string(string: &str, quote: char, out: &mut String) {
    /// `\U` and eight digits.
    const ESCAPE_BYTES_MAX: usize = 10;
    let mut run_start = 0;
    let mut is_escaped = false;
    out.push(quote);

    for (at, character) in string[..string.len() - 1].char_indices().skip(1) {
        out.push(character);
        is_escaped = character == '\\' && !is_escaped;
        if is_escaped {
            run_start = at;
        } else if at - run_start > STRING_PART_BYTES + ESCAPE_BYTES_MAX {
            out.extend([quote, ' ', quote]);
            run_start = at;
        }
    }
    out.push(quote);
}

/// Refuses options in text form, which have not passed [`checked_text`]. A compiler leaves none in a descriptor.
pub(super) fn check_descriptor(file: &DynamicMessage) -> Result<(), String> {
    let mut pending = vec![file];
    let mut declarations = 0;
    while let Some(message) = pending.pop() {
        for (field, value) in message.fields() {
            if field.name() == "uninterpreted_option" {
                return Err("the descriptor has an uninterpreted option".to_owned());
            }

            declarations += value.as_list().map_or(0, <[_]>::len);
            pending.extend(value.as_list().unwrap_or(std::slice::from_ref(value)).iter().filter_map(Value::as_message));
        }
    }
    limit(declarations, DECLARATIONS_MAX, "declarations")
}

pub(super) fn check_file(file: &FileDescriptorProto) -> Result<(), String> {
    if !matches!(file.syntax(), "" | "proto2" | "proto3") {
        return Err(format!("the syntax {:?} is not supported; use proto2 or proto3", file.syntax()));
    }

    let longest_service = file.service.iter().map(|service| service.name().len()).max().unwrap_or(0);
    let mut pending = vec![(file.package().len() + longest_service, 0, &file.message_type)];
    while let Some((scope_bytes, depth, messages)) = pending.pop() {
        limit(scope_bytes, NAME_BYTES_MAX, "bytes in a name")?;
        limit(depth, DEPTH_MAX, "levels of messages")?;
        pending
            .extend(messages.iter().map(|inner| (scope_bytes + 1 + inner.name().len(), depth + 1, &inner.nested_type)));
    }
    Ok(())
}

fn limit(count: usize, max: usize, what: &str) -> Result<(), String> {
    if count <= max { Ok(()) } else { Err(format!("it has more than {max} {what}")) }
}
