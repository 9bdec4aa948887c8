//! The option `members` of a table, a view, an index or a sink. Its value is a label, and only the members of the
//! cluster with that label store or run the object. This file checks labels, and stores and reads the option.
//!
//! A view and a sink have it in their statements. For a table and an index it is a property, so a source that rewrites the
//! statement keeps it.
//!
//! A *definition* is the stored form of a SQL object, such as a table or a view: its `CREATE` statement, and
//! *properties*, which are keys and values beside it. A *source* copies tables from another database, and rewrites
//! their statements when their columns change there.

use daybook_command::DefinitionChange;
use daybook_handle::{Definition, DefinitionKind};
use daybook_text::SqlError;

use crate::CatalogItem;

/// The name of the option. It is also the key of the property of a table, and so a part of the disk format.
pub const MEMBERS_OPTION: &str = "members";
/// Followed by the name of the index without its schema.
const INDEX_PREFIX: &str = "members.index.";
/// The longest label. The setting `node.labels` has the same limit.
const LABEL_BYTES_MAX: usize = 63;

/// Fails if no member could ever have `label`.
pub fn check_label(label: &str) -> Result<(), SqlError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    if (1..=LABEL_BYTES_MAX).contains(&label.len()) && label.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(SqlError::invalid_parameter(format!("members: {label:?} is not a valid label"))
        .with_hint("name one label from the setting node.labels; RESET (members) removes the option"))
}

/// Sets the label of a table, or of an `index` of a table or a view. `None` removes it.
pub fn label_change(relation: &str, index: Option<&str>, label: Option<String>) -> DefinitionChange {
    let key = index.map_or_else(|| MEMBERS_OPTION.to_owned(), |index| format!("{INDEX_PREFIX}{index}"));
    DefinitionChange::SetProperty { name: relation.to_owned(), key, value: label, must_exist: Vec::new() }
}

/// The label of an index, whose name has no schema.
pub fn label_of_index<'d>(relation: &'d Definition, index: &str) -> Option<&'d str> {
    relation.properties.get(&format!("{INDEX_PREFIX}{index}")).map(String::as_str)
}

impl CatalogItem {
    /// The value of the option `members`, if the definition has it.
    pub fn label(&self) -> Option<&str> {
        match self.kind {
            DefinitionKind::Table => self.properties.get(MEMBERS_OPTION).map(String::as_str),
            DefinitionKind::MaterializedView => self.view().ok()?.options.get(MEMBERS_OPTION).map(String::as_str),
            DefinitionKind::Sink => self.sink().ok()?.members.as_deref(),
            _ => None,
        }
    }

    /// Whether it is a materialized view, or a table whose rows are stored.
    pub fn is_stored_relation(&self) -> bool {
        self.kind == DefinitionKind::MaterializedView || self.is_stored_table()
    }
}
