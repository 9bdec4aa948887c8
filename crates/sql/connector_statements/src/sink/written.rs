//! Remembers where a sink has written data that it no longer updates.
//!
//! Suppose that a sink is altered to write to another table, or that its input loses a column. The old table or column
//! keeps its values in the other system, and is called *abandoned*. When a person is erased later, the sink removes the
//! rows only from what it writes now. The report of the erasure must therefore name the abandoned locations, so that an
//! operator can clean them.
//!
//! A *sink* sends the rows of tables or views to another system, its *target*.

use std::collections::{BTreeMap, BTreeSet};

use daybook_types::{Lsn, TopicId};
use serde::{Deserialize, Serialize};

/// The target and the columns that a sink writes, and those that it has abandoned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WrittenLocations {
    /// A hash of the options that locate the target. `None` before the first connection.
    location: Option<u64>,
    columns: BTreeSet<String>,
    /// The columns of the current target that the input has lost.
    abandoned_columns: BTreeSet<String>,
    has_former_target: bool,
    /// When the first of the abandoned locations stopped receiving changes.
    abandoned_at: Option<Lsn>,
    /// For a sink with several tables, each `schema.table` that it has written, with the topics of its rows. The names of
    /// its columns begin with that name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tables: BTreeMap<String, BTreeSet<TopicId>>,
}

impl WrittenLocations {
    /// Records that the sink writes `columns` to the target at `location` from the LSN `now` on.
    ///
    /// A column that is missing from `columns` normally counts as abandoned. But if the target has followed a rename,
    /// the old name is simply gone. For such tables, `dropped` lists the columns that are really abandoned, and
    /// replaces what was derived here. Its keys are the prefixes that the column names of each table have in `columns`.
    pub fn begin(
        &mut self,
        location: u64,
        columns: BTreeSet<String>,
        dropped: &BTreeMap<String, Vec<String>>,
        now: Lsn,
    ) {
        self.abandoned_columns.append(&mut self.columns);
        self.abandoned_columns.retain(|column| !columns.contains(column));
        if self.location.replace(location).is_some_and(|earlier| earlier != location) {
            self.has_former_target = true;
            self.abandoned_columns.clear();
        }
        self.columns = columns;

        self.abandoned_columns.retain(|column| !dropped.keys().any(|prefix| column.starts_with(prefix.as_str())));
        for (prefix, names) in dropped {
            self.abandoned_columns.extend(names.iter().map(|name| format!("{prefix}{name}")));
        }

        let has_abandoned = self.has_former_target || !self.abandoned_columns.is_empty();
        self.abandoned_at = has_abandoned.then_some(self.abandoned_at.unwrap_or(now));
    }

    /// Records one of the tables of a sink with several tables.
    pub fn note_table(&mut self, name: String, topics: &[TopicId]) {
        self.tables.entry(name).or_default().extend(topics);
    }

    /// Everything that [`Self::note_table`] has recorded.
    pub fn tables(&self) -> &BTreeMap<String, BTreeSet<TopicId>> {
        &self.tables
    }

    /// When the sink first connected without one of its earlier locations.
    pub fn abandoned_at(&self) -> Option<Lsn> {
        self.abandoned_at
    }

    /// If the sink has abandoned a target, or columns whose names begin with `prefix`: a description, and the remedy.
    pub fn abandoned(&self, prefix: &str) -> Option<String> {
        let mut locations = Vec::new();
        if self.has_former_target {
            locations.push("the target that its options have named before".to_owned());
        }
        let columns = self.abandoned_columns.range(prefix.to_owned()..).map_while(|name| name.strip_prefix(prefix));
        locations.extend(columns.map(|column| format!("column \"{column}\" of its target")));

        (!locations.is_empty())
            .then(|| format!("the sink no longer updates {}; remove the data there", locations.join(", ")))
    }
}
