//! Stores and reads which invalid records a table skips: all of them with the option `on_error = 'skip'`, and otherwise
//! those that existed at the last `ALTER TABLE … SKIP INVALID RECORDS`. Both are properties beside the table's
//! statement, so they remain when a source rewrites that statement.

use std::collections::BTreeMap;

use daybook_command::DefinitionChange;
use daybook_handle::{Cut, Definition, SKIPPED_RECORDS_KEY};
use daybook_table::SkippedRecords;
use daybook_text::SqlError;

use crate::UNCOMMITTED;

/// The name of the option, and the key of its property. It is part of the disk format.
pub const ON_ERROR_OPTION: &str = "on_error";
const SKIP: &str = "skip";

/// The value of the option, unless that is the default.
pub fn on_error_of(table: &Definition) -> Option<&str> {
    table.properties.get(ON_ERROR_OPTION).map(String::as_str)
}

/// Whether a value of the option makes the table skip all invalid records. `None` is the default.
pub fn skips_on_error(value: Option<&str>) -> Result<bool, SqlError> {
    match value {
        Some(SKIP) => Ok(true),
        None | Some("fail") => Ok(false),
        Some(other) => Err(SqlError::invalid_parameter(format!("on_error must be 'fail' or 'skip', not '{other}'"))),
    }
}

/// Sets the option.
pub fn on_error_change(table: &str, skips: bool) -> DefinitionChange {
    set(table, ON_ERROR_OPTION, skips.then(|| SKIP.to_owned()))
}

/// Makes the table skip the invalid records before `cut`, which covers exactly its topic.
pub fn skip_change(table: &str, cut: &Cut) -> DefinitionChange {
    set(table, SKIPPED_RECORDS_KEY, Some(SkippedRecords::text_up_to(cut)))
}

pub(crate) fn skipped_records(table: &Definition) -> SkippedRecords {
    match table.properties.get(SKIPPED_RECORDS_KEY) {
        _ if on_error_of(table).is_some() => SkippedRecords::ALL,
        Some(text) => SkippedRecords::parse(text),
        // Apply adds the property to a new table.
        None if table.created == UNCOMMITTED => SkippedRecords::default(),
        None => SkippedRecords::ALL,
    }
}

/// The properties of `table` that decide which records it skips, and which versions it has for a join.
pub(crate) fn skip_properties(table: &Definition) -> BTreeMap<String, String> {
    let stored = [ON_ERROR_OPTION, SKIPPED_RECORDS_KEY, crate::BEFORE_CAPTURE_OPTION]
        .into_iter()
        .filter_map(|key| table.properties.get_key_value(key));
    stored.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn set(table: &str, key: &str, value: Option<String>) -> DefinitionChange {
    DefinitionChange::SetProperty { name: table.to_owned(), key: key.to_owned(), value, must_exist: Vec::new() }
}
