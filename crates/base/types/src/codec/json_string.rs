//! Writes a text as a quoted JSON string, for code that builds JSON directly in a buffer. It escapes the same
//! characters as PostgreSQL, and in the same way, so that SQL's JSON functions return the same text.

use std::fmt;

/// Appends `text` as a quoted JSON string, with the escape sequences that PostgreSQL uses.
///
/// Panics if `out` fails, which `String` and `BytesMut` never do.
pub fn write_json_string(out: &mut impl fmt::Write, text: &str) {
    write_escaped(out, text).expect("writing to memory does not fail");
}

fn write_escaped(out: &mut impl fmt::Write, text: &str) -> fmt::Result {
    out.write_str("\"")?;
    let mut rest = text;
    while let Some(at) = rest.bytes().position(|byte| matches!(byte, 0..0x20 | b'"' | b'\\')) {
        out.write_str(&rest[..at])?;
        match rest.as_bytes()[at] {
            b'"' => out.write_str("\\\""),
            b'\\' => out.write_str("\\\\"),
            b'\n' => out.write_str("\\n"),
            b'\r' => out.write_str("\\r"),
            b'\t' => out.write_str("\\t"),
            0x08 => out.write_str("\\b"),
            0x0c => out.write_str("\\f"),
            control => write!(out, "\\u{control:04x}"),
        }?;
        rest = &rest[at + 1..];
    }
    out.write_str(rest)?;
    out.write_str("\"")
}
