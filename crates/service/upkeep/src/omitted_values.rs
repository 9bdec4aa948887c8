//! Finds out which unchanged values a change record omits, so that compaction keeps the records that have them (decision 112).

use std::borrow::Cow;

use daybook_record::Record;

/// What Debezium writes instead of a large value that an update did not change.
const PLACEHOLDER: &[u8] = b"__debezium_unavailable_value";
/// The same as JSON strings: for a text column, and in Base64 for a binary column.
const JSON_PLACEHOLDERS: [&str; 2] =
    ["\"__debezium_unavailable_value\"", "\"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==\""];

/// Returns bytes that are equal for two records only if they omit the same values, or `None` if the record is whole.
///
/// Daybook's sources name the omitted values in a header. Debezium does not, so the value is searched for its placeholder.
pub(crate) fn omitted_values(record: &Record) -> Option<Cow<'_, [u8]>> {
    if let Some(names) = record.omitted() {
        return Some(Cow::Borrowed(names));
    }

    let value = record.value.as_deref()?;
    if value.starts_with(b"{")
        && let Ok(json) = std::str::from_utf8(value)
    {
        return omitted_fields(json).map(Cow::Owned);
    }

    // In Avro and Protobuf, only the schema shows which field has the placeholder. Compaction does not read schemas, so
    // such a record supersedes only records with exactly the same value.
    value.windows(PLACEHOLDER.len()).any(|bytes| bytes == PLACEHOLDER).then_some(Cow::Borrowed(value))
}

fn omitted_fields(json: &str) -> Option<Vec<u8>> {
    let present = JSON_PLACEHOLDERS.into_iter().filter(|placeholder| json.contains(*placeholder));
    let matches = present.flat_map(|placeholder| json.match_indices(placeholder));

    // The last string before a placeholder is the name of its field, also if the placeholder is in an array.
    let fields = Vec::from_iter(matches.filter_map(|(at, _)| json[..at].rsplit('"').nth(1)));
    (!fields.is_empty()).then(|| fields.join("\"").into_bytes())
}
