//! Quotes identifiers, and converts between written names and *stored names*.
//!
//! A schema is only a prefix. The catalog, access rules and messages know each object by one string: `sales.orders`, or
//! just `orders` in the schema `public`. Unlike a written name, that string has no quotes.

/// The schema that always exists.
pub const PUBLIC: &str = "public";
/// The schemas of the catalogs, in which nothing can be created.
pub const SYSTEM_SCHEMAS: [&str; 3] = ["daybook", "information_schema", "pg_catalog"];
/// The schema of a session's temporary tables and views.
pub const TEMPORARY: &str = "pg_temp";
/// The stored name of the schema [`TEMPORARY`]. The stored names of its objects begin with it.
pub const TEMPORARY_PREFIX: &str = "pg_temp.";

/// The name of a relation, an index or a function, as a statement has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QualifiedName {
    pub schema: Option<String>,
    pub name: String,
    /// The byte of the statement at which it begins.
    pub byte: usize,
}

impl QualifiedName {
    /// A name that does not depend on the search path. `stored` can contain its schema already, as in `sales.orders`.
    /// The result has the schema `public`, which adds no prefix, so [`Self::stored`] returns `stored` unchanged.
    pub fn exact(stored: String) -> Self {
        Self { schema: Some(PUBLIC.to_owned()), name: stored, byte: 0 }
    }

    /// The [`stored_name`] of this name. Without a schema, it is in `public`.
    pub fn stored(&self) -> String {
        stored_name(self.schema.as_deref(), &self.name)
    }
}

/// The name in definitions, access rules and messages: `orders` in the schema `public`, otherwise `sales.orders`.
pub fn stored_name(schema: Option<&str>, name: &str) -> String {
    match schema {
        None | Some(PUBLIC) => name.to_owned(),
        Some(schema) => format!("{schema}.{name}"),
    }
}

/// Whether the stored name is that of a temporary object, which the log never has.
pub fn is_temporary(stored: &str) -> bool {
    stored.starts_with(TEMPORARY_PREFIX)
}

/// Formats a schema and a name for a stored statement, where `public` is the default.
pub fn written_name((schema, name): (&str, &str)) -> String {
    match schema {
        PUBLIC => quote_identifier(name),
        _ => format!("{}.{}", quote_identifier(schema), quoted(name)),
    }
}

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
