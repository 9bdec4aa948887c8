//! Splits the text of a PostgreSQL array, such as `{1,"a b",NULL}`, into the texts of its elements, and removes their
//! quotes and escapes. The caller converts the elements to their type. Clients send arrays in this form, as constants,
//! as parameters and in `COPY`.

use daybook_text::{SqlError, sqlstate};
use daybook_types::is_space;

/// Parses the text of a one-dimensional array into its elements. `None` is NULL.
pub fn array_elements(text: &str) -> Result<Vec<Option<String>>, SqlError> {
    let malformed =
        || SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, format!("malformed array literal: \"{text}\""));
    let inner = text.trim_matches(is_space).strip_prefix('{').and_then(|text| text.strip_suffix('}'));
    let inner = inner.ok_or_else(malformed)?;

    let mut items = Vec::new();
    let mut characters = inner.chars();
    let mut continues = !inner.chars().all(is_space);
    while continues {
        let mut item = Element::default();
        continues = false;
        while let Some(character) = characters.next() {
            match (character, item.quotes) {
                ('"', Quotes::Open) => item.quotes = Quotes::Closed,
                ('"', Quotes::Absent) if item.text.is_empty() => item.quotes = Quotes::Open,
                ('\\', Quotes::Absent | Quotes::Open) => item.push_exactly(characters.next().ok_or_else(malformed)?),
                (_, Quotes::Open) => item.push_exactly(character),
                (',', _) => {
                    continues = true;
                    break;
                }
                ('{' | '}', _) => {
                    let message = "multidimensional array literals are not supported";
                    return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                        .with_hint("write ARRAY[ARRAY[1, 2], ARRAY[3, 4]]"));
                }
                (_, quotes) if is_space(character) && (quotes == Quotes::Closed || item.text.is_empty()) => {}
                ('"', _) | (_, Quotes::Closed) => return Err(malformed()),
                _ => item.text.push(character),
            }
        }

        let Element { mut text, exact_bytes, quotes } = item;
        text.truncate(text.trim_end_matches(is_space).len().max(exact_bytes));
        if quotes == Quotes::Open || text.is_empty() && quotes == Quotes::Absent {
            return Err(malformed());
        }
        let is_null = exact_bytes == 0 && text.eq_ignore_ascii_case("null");
        items.push((!is_null).then_some(text));
    }
    Ok(items)
}

#[derive(Default)]
struct Element {
    text: String,
    /// The end of the last character that was quoted or escaped. Only spaces after it are ignored.
    exact_bytes: usize,
    quotes: Quotes,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Quotes {
    #[default]
    Absent,
    Open,
    Closed,
}

impl Element {
    fn push_exactly(&mut self, character: char) {
        self.text.push(character);
        self.exact_bytes = self.text.len();
    }
}
