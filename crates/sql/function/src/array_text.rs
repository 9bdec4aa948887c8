//! Reads the text of an array, such as `{1,"a b",NULL}`.

use daybook_text::{SqlError, sqlstate};

/// The elements in the text of a one-dimensional array.
pub fn array_elements(text: &str) -> Result<Vec<Option<String>>, SqlError> {
    let malformed =
        || SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, format!("malformed array literal: \"{text}\""));
    let inner = text.trim().strip_prefix('{').and_then(|text| text.strip_suffix('}')).ok_or_else(malformed)?;

    let mut items = Vec::new();
    let mut characters = inner.chars();
    let mut continues = !inner.trim().is_empty();
    while continues {
        let (mut item, mut is_quoted, mut was_quoted) = (String::new(), false, false);
        continues = false;
        while let Some(character) = characters.next() {
            match character {
                '"' => (is_quoted, was_quoted) = (!is_quoted, true),
                '\\' => item.extend(characters.next()),
                ',' if !is_quoted => {
                    continues = true;
                    break;
                }
                '{' | '}' if !is_quoted => {
                    let message = "multidimensional array literals are not supported";
                    return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                        .with_hint("write ARRAY[ARRAY[1, 2], ARRAY[3, 4]]"));
                }
                space if space.is_whitespace() && !is_quoted && (was_quoted || item.is_empty()) => {}
                other => item.push(other),
            }
        }

        let item = if was_quoted { item } else { item.trim().to_owned() };
        if is_quoted || (item.is_empty() && !was_quoted) {
            return Err(malformed());
        }
        let is_null = !was_quoted && item.eq_ignore_ascii_case("null");
        items.push((!is_null).then_some(item));
    }
    Ok(items)
}
