//! Stores and reads the options of a table that concern its past rows. Both are properties beside the table's statement,
//! so they remain when a source rewrites that statement.

use daybook_command::DefinitionChange;
use daybook_handle::{Definition, HISTORY_KEY};
use daybook_table::{Envelope, FirstCopy, TableDefinition};
use daybook_text::{SqlError, is_temporary};

use crate::CatalogItem;

/// The option with which a table keeps all versions of its rows.
pub const HISTORY_OPTION: &str = HISTORY_KEY;
/// The option that sets [`TableDefinition::first_copy`], and the key of its property. It is part of the disk format.
pub const BEFORE_CAPTURE_OPTION: &str = "before_capture";
pub(crate) const NO_MATCH: &str = "no_match";
const FIRST_COPY: &str = "first_copy";

impl CatalogItem {
    /// Whether it is a table with the option `history`.
    pub fn keeps_history(&self) -> bool {
        self.properties.contains_key(HISTORY_OPTION)
    }

    /// Those of the two options that are set, with their values.
    pub fn history_options(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let names = [HISTORY_OPTION, BEFORE_CAPTURE_OPTION].into_iter();
        names.filter_map(|name| Some((name, self.properties.get(name)?.as_str())))
    }
}

/// Sets the option `history`. `None` removes it.
pub fn history_change(table: &TableDefinition, value: Option<String>) -> Result<DefinitionChange, SqlError> {
    if value.as_deref().is_some_and(|value| value != "all") {
        return Err(SqlError::invalid_parameter("history can only be 'all'")
            .with_hint("RESET (history) ends it, and the option retain sets limits for a shorter one"));
    }
    if value.is_some() && (is_temporary(&table.name) || !table.replaces_by_key() || table.key_columns().is_none()) {
        let message = format!("table \"{}\" cannot have the option history", table.name);
        return Err(SqlError::unsupported(message).with_hint("only a permanent table with a PRIMARY KEY has versions"));
    }
    Ok(set(table, HISTORY_OPTION, value))
}

/// Sets the option `before_capture`. `None` removes it.
pub fn before_capture_change(table: &TableDefinition, value: Option<String>) -> Result<DefinitionChange, SqlError> {
    if let Some(other) = value.as_deref().filter(|value| !["fail", FIRST_COPY, NO_MATCH].contains(value)) {
        let message = format!("before_capture must be 'fail', '{FIRST_COPY}' or '{NO_MATCH}', not '{other}'");
        return Err(SqlError::invalid_parameter(message));
    }
    if value.is_some() && table.envelope != Envelope::Debezium {
        let message = format!("table \"{}\" is not captured, so it cannot have the option before_capture", table.name);
        return Err(SqlError::unsupported(message).with_hint("omit the option"));
    }
    Ok(set(table, BEFORE_CAPTURE_OPTION, value))
}

pub(crate) fn first_copy_of(table: &Definition) -> FirstCopy {
    match table.properties.get(BEFORE_CAPTURE_OPTION).map(String::as_str) {
        Some(FIRST_COPY) => FirstCopy::IsValid,
        Some(NO_MATCH) => FirstCopy::HasNoMatch,
        _ => FirstCopy::Fails,
    }
}

fn set(table: &TableDefinition, key: &str, value: Option<String>) -> DefinitionChange {
    DefinitionChange::SetProperty { name: table.name.clone(), key: key.to_owned(), value, must_exist: Vec::new() }
}
