//! Quoting of identifiers.

/// Formats an identifier, with quotes if needed.
pub fn quoted(name: &str) -> String {
    if is_plain(name) { name.to_owned() } else { quote_identifier(name) }
}

/// Formats an identifier, always with quotes.
pub fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Whether the name can be written without quotes.
fn is_plain(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase() || first == '_')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
}
