//! Remembers which columns and tables the names in the options of a sink meant when they were first used.
//!
//! Suppose that a sink has `key = 'mail'`, and a migration in the captured database renames that column to `email`. The
//! sink must keep using the same column. Its option cannot be rewritten, because the files of a project give the old
//! text again at each `daybook apply`. So the definition also stores [`BoundOptions`], with the id of each column in
//! `key` and `partition_by`, and of each table that `exclude_tables` has matched.
//!
//! `SinkDefinition` (in `definition.rs`) is a parsed `CREATE SINK`, and its field `bound` has these ids.
//! `lists_as_excluded` says whether the text of `exclude_tables` has a name. A *captured* database is one whose tables
//! a source copies. The *files of a project* are SQL files with the `CREATE` statements that a user deploys.

use std::collections::BTreeMap;

use daybook_types::{ColumnId, TopicId};
use serde::{Deserialize, Serialize};

use crate::sink::{SinkDefinition, SinkInput};
use crate::source::TableName;

const PARTITION_OPTION: &str = "partition_by";
/// These end a name in `partition_by`.
const SEPARATORS: [char; 3] = ['(', ')', ','];

/// The ids of columns: by the id of their table, and then by the name that the option has for them.
pub type BoundColumns = BTreeMap<String, BTreeMap<String, ColumnId>>;

/// The columns and tables that the options have named so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundOptions {
    /// For a query without state, the topic that it read when the sink was created. Retention keeps its records for the
    /// sink, even before the first run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<TopicId>,
    pub key: BoundColumns,
    pub partition_by: BoundColumns,
    /// By the id of the table. A sink `FROM SOURCE` uses its topic instead, because it need not have a SQL table.
    pub excluded: BTreeMap<String, BoundExclusion>,
    /// For a sink that reads events without a view: the time and the end offsets of each topic that had *hidden* events
    /// when the sink was created. Those are events of deleted or truncated streams that are still in the topic.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hiding_cuts: BTreeMap<daybook_types::TopicId, (daybook_types::TimestampMs, Vec<daybook_types::Offset>)>,
}

/// A table that a source copies from a database, and that `exclude_tables` has matched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundExclusion {
    /// The name that has matched.
    pub matched: TableName,
    pub present: TableName,
}

impl SinkDefinition {
    /// Whether the sink appends the records of the topic with this id and name, as they are or through a query.
    pub fn reads_records_of(&self, id: TopicId, name: &str) -> bool {
        self.bound.topic == Some(id) || matches!(&self.input, SinkInput::Topic(own) if own == name)
    }

    /// The names in the option `partition_by`, such as `at` in `day(at)`. The number of a `bucket` is among them.
    pub fn partition_columns(&self) -> impl Iterator<Item = &str> {
        let text = self.options.get(PARTITION_OPTION).map_or("", String::as_str);
        text.split_inclusive(SEPARATORS).filter_map(column_in)
    }

    /// Replaces those names.
    pub fn rename_partition_columns(&mut self, new_names: &BTreeMap<String, String>) {
        let renamed = |part: &str| match column_in(part).and_then(|name| new_names.get_key_value(name)) {
            Some((name, new_name)) => part.replacen(name.as_str(), new_name, 1),
            None => part.to_owned(),
        };
        if let Some(text) = self.options.get_mut(PARTITION_OPTION) {
            *text = text.split_inclusive(SEPARATORS).map(renamed).collect();
        }
    }

    /// Records the present name of a captured table, if the sink excludes it. `aliases` are further names of the table.
    pub fn bind_exclusion(&mut self, id: &str, present: &TableName, aliases: &[TableName]) {
        // The name that has matched before is tried first, so the table stays excluded after a rename.
        let earlier = self.bound.excluded.get(id).map(|known| &known.matched);
        let mut names = earlier.into_iter().chain(Some(present)).chain(aliases);
        if let Some(matched) = names.find(|name| self.lists_as_excluded(&name.schema, &name.table)).cloned() {
            self.bound.excluded.insert(id.to_owned(), BoundExclusion { matched, present: present.clone() });
        }
    }

    /// What remains bound if the sink gets the options of `other`.
    pub(super) fn bound_for(&self, other: &Self) -> BoundOptions {
        let mut bound = self.bound.clone();
        if self.options.get(PARTITION_OPTION) != other.options.get(PARTITION_OPTION) {
            bound.partition_by.clear();
        }
        bound.excluded.retain(|_, table| other.lists_as_excluded(&table.matched.schema, &table.matched.table));
        bound
    }
}

/// `part` ends with its separator, unless it is the last one. A name before `(` is that of a function.
fn column_in(part: &str) -> Option<&str> {
    let name = part.trim_end_matches(SEPARATORS).trim_ascii().trim_matches('"');
    (!part.ends_with('(') && !name.is_empty()).then_some(name)
}
