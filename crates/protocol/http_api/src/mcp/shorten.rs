//! Limits the size of a result for an AI agent (MCP), because a model can read only a limited amount of text.
//!
//! The last items of the result's lists are omitted, so that it stays valid JSON. Values are copied as text, so none is
//! rounded or cut.

use std::collections::BTreeMap;

use serde_json::value::{RawValue, to_raw_value};

/// These fields are removed from a shortened result, because they describe the complete page. A client that followed
/// `next` would skip the omitted items.
const PAGE_FIELDS: [&str; 2] = ["next", "at_end"];
const NOTE: &str = "items were omitted because of mcp.result_bytes_max; ask for fewer or smaller ones";

/// Returns the JSON object `document` with about `bytes_max` bytes at most. If it omits anything, it sets `truncated`.
pub(super) fn shorten(document: String, bytes_max: usize) -> serde_json::Result<String> {
    let mut excess = document.len().saturating_sub(bytes_max);
    if excess == 0 {
        return Ok(document);
    }

    let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_str(&document)?;
    let mut lists = Vec::from_iter(fields.iter_mut().filter(|(_, value)| value.get().starts_with('[')));
    // Rows cannot be read without all their columns.
    lists.sort_by_key(|(name, list)| (name.as_str() == "columns", std::cmp::Reverse(list.get().len())));
    for (_, list) in lists {
        let mut items: Vec<&RawValue> = serde_json::from_str(list.get())?;
        while excess > 0
            && let Some(omitted) = items.pop()
        {
            excess = excess.saturating_sub(omitted.get().len() + 1);
        }
        *list = to_raw_value(&items)?;
    }

    fields.retain(|name, _| !PAGE_FIELDS.contains(&name.as_str()));
    fields.insert("truncated".to_owned(), to_raw_value(&true)?);
    fields.insert("note".to_owned(), to_raw_value(&NOTE)?);
    serde_json::to_string(&fields)
}
