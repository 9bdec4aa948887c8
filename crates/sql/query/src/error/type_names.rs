//! Replaces Arrow's notation of types and constants by that of SQL, in the messages and the plans of DataFusion.
//!
//! `Cannot cast string 'x' to value of Int32 type` becomes `Cannot cast string 'x' to value of integer type`. What is in quotes
//! comes from the user, and stays as it is.

use datafusion::arrow::temporal_conversions::timestamp_us_to_datetime;

pub fn with_sql_types(message: &str) -> String {
    let mut translated = String::with_capacity(message.len());
    let mut rest = message;
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '\'' | '"' => rest[1..].find(first).map_or(rest.len(), |end| end + 2),
            // The apostrophe of `can't` opens no quotation.
            _ if is_in_word(first) => rest.find(|next| !is_in_word(next) && next != '\'').unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };

        let (part, after) = rest.split_at(length);
        let (arguments, after_arguments) =
            parenthesized(after).map_or((None, after), |(inner, end)| (Some(inner), end));
        match sql_name(part, arguments).filter(|_| !after.starts_with(" operator")) {
            Some(name) => {
                translated.push_str(&name);
                rest = after_arguments;
            }
            None => {
                translated.push_str(part);
                rest = after;
            }
        }
    }
    translated
}

/// `arguments` is the text in the parentheses after `word`, if it has any.
fn sql_name(word: &str, arguments: Option<&str>) -> Option<String> {
    let name = match (word, arguments) {
        ("List" | "LargeList", Some(elements)) if elements.starts_with('[') => return Some(format!("ARRAY{elements}")),
        ("List" | "LargeList", Some(element)) => {
            let element = with_sql_types(element.trim_start_matches("non-null "));
            // The name and the annotations of the element can follow its type.
            return Some(format!("{}[]", element.split(',').next().unwrap_or_default()));
        }
        ("Timestamp", Some(details)) if details.contains('"') => "timestamptz",
        ("Timestamp", Some(_)) => "timestamp",
        ("Time32" | "Time64", Some(_)) => "time",
        ("Interval" | "Duration", Some(_)) => "interval",
        // A constant is printed as `Int64(1)`. That of a decimal also has its precision and its scale.
        ("Decimal128" | "Decimal256", Some(parts)) if parts.matches(',').count() == 2 => parts.split(',').next()?,
        ("Decimal128" | "Decimal256", _) => "numeric",
        ("TimestampMicrosecond", Some(parts)) => return Some(timestamp(parts).unwrap_or_else(|| "NULL".to_owned())),
        (_, Some(value)) => return plain_name(word).map(|_| with_sql_quotes(value)),
        (_, None) => plain_name(word)?,
    };
    Some(name.to_owned())
}

/// `parts` has the microseconds, and then the time zone or `None`.
fn timestamp(parts: &str) -> Option<String> {
    let (micros, zone) = parts.split_once(", ")?;
    let time = timestamp_us_to_datetime(micros.parse().ok()?)?;
    Some(format!("'{time}{}'", if zone == "None" { "" } else { "+00" }))
}

fn with_sql_quotes(value: &str) -> String {
    let text = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
    text.map_or_else(|| value.to_owned(), |text| format!("'{}'", text.replace('\'', "''")))
}

fn plain_name(word: &str) -> Option<&'static str> {
    Some(match word {
        "Utf8" | "Utf8View" | "LargeUtf8" => "text",
        "Boolean" => "boolean",
        "Int8" | "Int16" => "smallint",
        "Int32" => "integer",
        "Int64" | "UInt32" | "UInt64" => "bigint",
        "Float32" => "real",
        "Float64" => "double precision",
        "LargeBinary" => "numeric",
        "Binary" | "BinaryView" => "bytea",
        "Date32" => "date",
        _ => return None,
    })
}

/// If `text` starts with a parenthesis: what is in it, and what follows it. Only types have short ones.
fn parenthesized(text: &str) -> Option<(&str, &str)> {
    const BYTES_MAX: usize = 256;

    let text = text.strip_prefix('(')?;
    let mut depth = 0_usize;
    for (at, byte) in text.bytes().enumerate().take(BYTES_MAX) {
        match byte {
            b'(' => depth += 1,
            b')' if depth == 0 => return Some((&text[..at], &text[at + 1..])),
            b')' => depth -= 1,
            _ => {}
        }
    }
    None
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}
