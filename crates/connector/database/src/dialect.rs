//! The parts of a change record that differ between PostgreSQL and MySQL.
//!
//! Both sources write Debezium's JSON with the same code. Each supplies a [`Dialect`], with the fields that describe a
//! position in its log, and with the functions that convert its values. [`Shape`] says which form the values of a
//! column have in JSON.

/// One kind of database.
#[derive(Debug)]
pub struct Dialect {
    /// Debezium's name for it.
    pub connector: &'static str,
    /// For each field of `source`: its type in Kafka Connect, its name, and whether it is optional.
    pub source_fields: &'static [(&'static str, &'static str, bool)],
    /// Writes the content of a [`Value::Text`](crate::Value::Text) as JSON.
    pub write_value: fn(&Shape, &[u8], &mut Vec<u8>),
    /// The bytes of a value with [`Shape::Bytes`].
    pub decode_bytes: fn(&[u8]) -> Vec<u8>,
}

/// The form of a column's values in JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    Boolean,
    /// The width in bits.
    Integer(u8),
    /// The width in bits. Non-finite values become strings.
    Float(u8),
    /// ISO 8601, except for infinity and BC years, which keep the database's text form.
    Timestamp,
    /// Like `Timestamp`, but in UTC.
    TimestampTz,
    /// Base64.
    Bytes,
    Text,
    Array {
        element: Box<Shape>,
        delimiter: u8,
    },
}

/// Writes UTF-8 as a JSON string.
pub fn json_string(text: &[u8], out: &mut Vec<u8>) {
    // Most values need no escapes. The check has no early exit, so that the compiler can test many bytes at once.
    let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) & (byte != b'"') & (byte != b'\\');
    if text.iter().fold(true, |all, byte| all & is_plain(*byte)) {
        out.push(b'"');
        out.extend_from_slice(text);
        out.push(b'"');
    } else {
        serde_json::to_writer(out, &*String::from_utf8_lossy(text)).expect("writing to a Vec cannot fail");
    }
}

/// Writes the value of a text column. An escape distinguishes it from Debezium's placeholder for an omitted value.
pub fn json_text(text: &[u8], out: &mut Vec<u8>) {
    match text {
        b"__debezium_unavailable_value" => out.extend_from_slice(br#""\u005f_debezium_unavailable_value""#),
        _ => json_string(text, out),
    }
}

#[cfg(test)]
mod tests;
