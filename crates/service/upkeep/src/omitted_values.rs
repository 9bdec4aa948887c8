//! Recognizes the change records that omit some values of their row, so that compaction does not lose those values.
//!
//! If an `UPDATE` in PostgreSQL leaves a large value unchanged, the change record does not have it, and Debezium writes
//! a placeholder instead. The value is then only in an earlier record of the key. Compaction would normally remove that
//! record, so it asks here what the later one omits.

use std::borrow::Cow;

use daybook_catalog::TopicSettings;
use daybook_format::Placeholder;
use daybook_record::Record;

/// Searches the records of one topic for the placeholders of Debezium.
pub(crate) struct OmittedValues {
    placeholders: Vec<Placeholder>,
    /// The placeholders as JSON strings with their quotes.
    in_json: Vec<String>,
}

impl OmittedValues {
    pub fn new(settings: &TopicSettings) -> Self {
        let placeholders = Placeholder::all(settings.debezium_placeholder.as_deref());
        let texts = placeholders.iter().flat_map(|placeholder| [&placeholder.text, &placeholder.base64]);
        let in_json = texts.map(|text| serde_json::Value::from(text.as_str()).to_string()).collect();
        Self { placeholders, in_json }
    }

    /// Returns bytes that are equal for two records only if they omit the same values, or `None` if the record is whole.
    ///
    /// Daybook's sources name the omitted values in a header. Debezium does not, so the value is searched.
    pub fn of<'r>(&self, record: &'r Record) -> Option<Cow<'r, [u8]>> {
        if let Some(names) = record.omitted() {
            return Some(Cow::Borrowed(names));
        }

        let value = record.value.as_deref()?;
        if value.starts_with(b"{")
            && let Ok(json) = std::str::from_utf8(value)
        {
            return self.omitted_fields(json).map(Cow::Owned);
        }

        // In Avro and Protobuf, only the schema shows which field has the placeholder. Compaction does not decode values, so
        // such a record supersedes only records with exactly the same value.
        let is_present = |Placeholder { bytes, .. }: &Placeholder| {
            value.windows(bytes.len()).any(|window| window[0] == bytes[0] && window == &bytes[..])
        };
        self.placeholders.iter().any(is_present).then_some(Cow::Borrowed(value))
    }

    fn omitted_fields(&self, json: &str) -> Option<Vec<u8>> {
        let present = self.in_json.iter().map(String::as_str).filter(|placeholder| json.contains(*placeholder));
        let matches = present.flat_map(|placeholder| json.match_indices(placeholder));

        // The last string before a placeholder is the name of its field, also if the placeholder is in an array.
        let fields = Vec::from_iter(matches.filter_map(|(at, _)| json[..at].rsplit('"').nth(1)));
        (!fields.is_empty()).then(|| fields.join("\"").into_bytes())
    }
}
