//! The tokens of a `.proto` text.

/// A token. Comments and whitespace are skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token {
    /// A name, with dots in it.
    Name(String),
    Number(String),
    Text(String),
    Symbol(char),
}

pub(super) fn tokens(text: &str) -> Result<Vec<Token>, String> {
    let mut found = Vec::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start();
        let Some(first) = rest.chars().next() else { return Ok(found) };
        if let Some(comment) = rest.strip_prefix("//") {
            rest = comment.split_once('\n').map_or("", |(_, after)| after);
        } else if let Some(comment) = rest.strip_prefix("/*") {
            rest = comment.split_once("*/").ok_or("unterminated comment")?.1;
        } else if first.is_ascii_alphabetic() || first == '_' || first == '.' {
            let (name, after) = split(rest, |c| c.is_ascii_alphanumeric() || c == '_' || c == '.');
            found.push(Token::Name(name.to_owned()));
            rest = after;
        } else if first.is_ascii_digit() {
            let (number, after) = split(rest, |c| c.is_ascii_alphanumeric() || c == '.');
            found.push(Token::Number(number.to_owned()));
            rest = after;
        } else if first == '"' || first == '\'' {
            let (text, after) = quoted(&rest[1..], first).ok_or("unterminated string")?;
            found.push(Token::Text(text));
            rest = after;
        } else {
            found.push(Token::Symbol(first));
            rest = &rest[first.len_utf8()..];
        }
    }
}

fn split(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' => value.push(characters.next()?.1),
            character if character == quote => return Some((value, &text[at + 1..])),
            character => value.push(character),
        }
    }
    None
}
