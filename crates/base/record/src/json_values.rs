//! Divides the body of a request into the values of records.

use bytes::Bytes;
use serde_json::Deserializer;
use serde_json::value::RawValue;

/// The JSON values in `text`, unchanged: one document, or JSON Lines. Fails unless it has 1 to `count_max` of them.
pub fn json_values(text: &Bytes, count_max: usize) -> Result<Vec<Bytes>, String> {
    let values = Deserializer::from_slice(text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)).into_iter();
    let values =
        values.take(count_max + 1).map(|value| value.map(|raw: &RawValue| text.slice_ref(raw.get().as_bytes())));
    match values.collect::<Result<Vec<_>, _>>() {
        Err(error) => Err(format!("the body is neither JSON nor JSON Lines in UTF-8: {error}")),
        Ok(values) if values.is_empty() => Err("the body has no JSON value".to_owned()),
        Ok(values) if values.len() > count_max => {
            Err(format!("the body has more than {count_max} values; send it in parts"))
        }
        Ok(values) => Ok(values),
    }
}
