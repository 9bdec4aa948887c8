//! Quoting of identifiers.

/// A name as SQL has it, in quotes if it needs them.
pub fn quoted(name: &str) -> String {
    if is_plain(name) { name.to_owned() } else { quote_identifier(name) }
}

/// A name in quotes, which any SQL reads as this name.
pub fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Whether a name would be read as itself without quotes.
fn is_plain(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase() || first == '_')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
}
