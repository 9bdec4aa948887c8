//! Recognizes the temporary tables of pt-online-schema-change, gh-ost and pg_repack by their names.
//!
//! These tools change a large table by filling a copy, such as `_orders_new`, which then takes the place of the
//! original. A source that selects all tables must not capture such a copy as a table of its own.

use crate::source::TableName;

/// The first two tools put underscores before the name of the original, and one of these after it.
const SUFFIXES: [&str; 6] = ["_new", "_old", "_gho", "_ghc", "_ghk", "_del"];
/// They shorten a name to MySQL's limit, which can remove the suffix.
const NAME_CHARS_MAX: usize = 64;

pub(crate) fn is_scratch(name: &TableName) -> bool {
    let TableName { schema, table } = name;
    let has_oid = |prefix| table.strip_prefix(prefix).is_some_and(|oid: &str| oid.parse::<u32>().is_ok());
    let has_suffix = |core: &str| SUFFIXES.iter().any(|suffix| core.ends_with(suffix));

    (schema == "repack" && (has_oid("log_") || has_oid("table_")))
        || table.strip_prefix('_').is_some_and(|core| has_suffix(core) || is_shortened(table))
}

/// Whether `copy` is a temporary table for a migration of `original`.
pub(crate) fn is_copy_of(copy: &TableName, original: &TableName) -> bool {
    let core = copy.table.trim_start_matches('_');
    let has_name = |suffix: &&str| {
        let whole = format!("{}{suffix}", original.table.trim_start_matches('_'));
        whole == core || (is_shortened(&copy.table) && whole.starts_with(core))
    };
    copy != original && copy.schema == original.schema && is_scratch(copy) && SUFFIXES.iter().any(has_name)
}

fn is_shortened(name: &str) -> bool {
    name.chars().count() == NAME_CHARS_MAX
}
