//! Replaces `${NAME}` and `${NAME:-default}` in the files of a project by the values of environment variables.
//!
//! A name has only capital letters, digits and underscores. Any other text after `${` stays as it is.
//!
//! A *project* is a folder of SQL files that `daybook apply` sends to the server.

use anyhow::bail;

/// What a variable means that is not set and has no default.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unset {
    Fails,
    /// The name of the variable becomes its value. Tests omit sources and sinks, so they need neither their addresses
    /// nor their secrets.
    IsPlaceholder,
}

/// One use of a variable.
struct Reference<'t> {
    before: &'t str,
    name: &'t str,
    default: Option<&'t str>,
    after: &'t str,
}

/// The line with the values. A quote in a value is doubled, so that the value cannot end the string that contains it.
pub(super) fn substitute(
    line: &str,
    unset: Unset,
    value_of: &dyn Fn(&str) -> Option<String>,
) -> anyhow::Result<String> {
    if line.trim_start().starts_with("--") {
        return Ok(line.to_owned());
    }

    let mut done = String::new();
    let mut rest = line;
    while let Some(Reference { before, name, default, after }) = first_reference(rest) {
        done.push_str(before);
        match (value_of(name), default) {
            (Some(value), _) => done.push_str(&value.replace('\'', "''")),
            (None, Some(default)) => done.push_str(default),
            (None, None) if unset == Unset::IsPlaceholder => done.push_str(name),
            (None, None) => {
                bail!("the variable {name} is not set; set it in the environment, or write ${{{name}:-default}}")
            }
        }
        rest = after;
    }
    Ok(done + rest)
}

/// The variables that `text` uses.
pub(super) fn names_in(text: &str) -> Vec<&str> {
    let references = std::iter::successors(first_reference(text), |previous| first_reference(previous.after));
    references.map(|reference| reference.name).collect()
}

fn first_reference(text: &str) -> Option<Reference<'_>> {
    text.match_indices("${").find_map(|(start, _)| {
        let (inner, after) = text[start + 2..].split_once('}')?;
        let (name, default) = inner.split_once(":-").map_or((inner, None), |(name, default)| (name, Some(default)));
        let is_name = name.starts_with(|first: char| first.is_ascii_uppercase())
            && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_');
        is_name.then_some(Reference { before: &text[..start], name, default, after })
    })
}
