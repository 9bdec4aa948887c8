//! Finds out which unchanged values a change record omits, so that compaction keeps the records that have them (decision 112).

use std::borrow::Cow;

use daybook_record::Record;

/// The JSON string that Debezium writes in place of a large value that an update did not change.
const PLACEHOLDER: &str = "\"__debezium_unavailable_value\"";

/// Returns bytes that are equal for two records if they omit the same values, or `None` if the record is whole.
///
/// Daybook's sources name the omitted values in a header. Debezium does not, so its JSON is searched for the placeholder.
pub(crate) fn omitted_values(record: &Record) -> Option<Cow<'_, [u8]>> {
    if let Some(names) = record.omitted() {
        return Some(Cow::Borrowed(names));
    }

    let object = record.value.as_deref().filter(|value| value.starts_with(b"{"))?;
    let json = std::str::from_utf8(object).ok().filter(|json| json.contains(PLACEHOLDER))?;

    // The last string before a placeholder is the name of its field, also if the placeholder is in an array.
    let fields = json.match_indices(PLACEHOLDER).filter_map(|(at, _)| json[..at].rsplit('"').nth(1));
    Some(Cow::Owned(Vec::from_iter(fields).join("\"").into_bytes()))
}
