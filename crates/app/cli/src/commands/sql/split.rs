//! Splits the input of `daybook sql` into statements, so that each can be sent and reported separately.
//!
//! A semicolon ends a statement, unless it is in a string, a quoted name, a dollar quote or a comment. The input
//! arrives line by line, so an incomplete statement waits for more text.

/// Buffers text and returns it one statement at a time.
#[derive(Debug, Default)]
pub struct Splitter {
    text: String,
}

impl Splitter {
    pub fn push(&mut self, text: &str) {
        self.text.push_str(text);
    }

    /// The next complete statement, without its semicolon. A line that begins with a backslash is a separate statement.
    pub fn next_statement(&mut self) -> Option<String> {
        let start = self.text.len() - skip_blank(&self.text).len();
        let rest = &self.text[start..];
        let (end, after) = match rest.starts_with('\\') {
            true => rest.find('\n').map(|end| (end, end + 1))?,
            false => end_of_statement(rest).map(|end| (end, end + 1))?,
        };
        // Keep leading comments with the statement, so that error positions match.
        let from = if rest.starts_with('\\') { start } else { 0 };
        let statement = self.text[from..start + end].to_owned();
        self.text.drain(..start + after);
        Some(statement)
    }

    /// The remaining text, which has no terminating semicolon.
    pub fn rest(&mut self) -> String {
        let rest = std::mem::take(&mut self.text);
        if skip_blank(&rest).is_empty() { String::new() } else { rest }
    }

    pub fn is_blank(&self) -> bool {
        skip_blank(&self.text).is_empty()
    }
}

/// The byte of the first semicolon that ends a statement.
fn end_of_statement(text: &str) -> Option<usize> {
    let mut at = 0;
    while let Some(c) = text[at..].chars().next() {
        let rest = &text[at..];
        if c == ';' {
            return Some(at);
        }
        at += if rest.starts_with("--") || rest.starts_with("/*") {
            comment(rest)?
        } else if c == '\'' || c == '"' {
            1 + text[at + 1..].find(c)? + 1
        } else if rest.starts_with("E'") || rest.starts_with("e'") {
            escaped_string(rest)?
        } else if c == '$' {
            dollar_quoted(rest)?
        } else if is_name_character(c) && !c.is_ascii_digit() {
            rest.find(|c: char| !is_name_character(c) && c != '$')?
        } else {
            c.len_utf8()
        };
    }
    None
}

/// As in PostgreSQL, all characters beyond ASCII count as letters.
fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || !c.is_ascii()
}

/// Length in bytes of the leading `E'…'`; `None` if it is unterminated.
fn escaped_string(text: &str) -> Option<usize> {
    let mut at = 2;
    loop {
        match text.as_bytes().get(at..)? {
            [b'\\', ..] | [b'\'', b'\'', ..] => at += 2,
            [b'\'', ..] => return Some(at + 1),
            _ => at += 1,
        }
    }
}

/// Length in bytes of the leading comment; `None` if it is unterminated.
fn comment(text: &str) -> Option<usize> {
    if text.starts_with("--") {
        return text.find(['\n', '\r']).map(|end| end + 1);
    }
    let mut at = 2;
    let mut depth = 1;
    while depth > 0 {
        let rest = text.get(at..)?;
        let next = rest.find(['*', '/'])?;
        at += next;
        let rest = &text[at..];
        if rest.starts_with("*/") {
            at += 2;
            depth -= 1;
        } else if rest.starts_with("/*") {
            at += 2;
            depth += 1;
        } else {
            at += 1;
        }
    }
    Some(at)
}

/// Length in bytes of a leading `$tag$ … $tag$`, or of a `$` that starts no quote; `None` if unterminated.
fn dollar_quoted(text: &str) -> Option<usize> {
    let tag_end = text[1..].find(|c: char| !is_name_character(c)).map(|end| end + 1);
    match tag_end {
        Some(end) if text[end..].starts_with('$') && !text[1..end].starts_with(|c: char| c.is_ascii_digit()) => {
            let tag = &text[..=end];
            text[tag.len()..].find(tag).map(|found| tag.len() + found + tag.len())
        }
        _ => Some(1),
    }
}

/// Skips leading spaces, empty statements and comments.
pub fn skip_blank(text: &str) -> &str {
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == ';');
        if !rest.starts_with("--") && !rest.starts_with("/*") {
            return rest;
        }
        match comment(rest) {
            Some(end) => rest = &rest[end..],
            None if rest.starts_with("--") => return "",
            None => return rest,
        }
    }
}

#[cfg(test)]
mod tests;
