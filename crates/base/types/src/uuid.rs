//! Parses the text of a UUID as PostgreSQL does, for casts and for the columns of tables. PostgreSQL accepts more
//! spellings than the `uuid` library, such as hyphens in other places.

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
