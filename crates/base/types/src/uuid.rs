//! Text forms of UUIDs.

use uuid::Uuid;

use crate::is_space;

/// Reads any form that PostgreSQL reads: 32 hexadecimal digits, with hyphens between them and braces or space around them.
pub fn uuid_of_text(text: &str) -> Option<Uuid> {
    let inner = text.trim_matches(is_space);
    let inner = inner.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(inner);
    let digits: String = inner.chars().filter(|c| *c != '-').collect();
    Uuid::try_parse(&digits).ok()
}

#[cfg(test)]
mod tests;
