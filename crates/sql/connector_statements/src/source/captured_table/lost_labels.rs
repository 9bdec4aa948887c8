//! Remembers the labels that the enum of a captured column has lost. A *captured* table is one that a source copies
//! from a database, and a *definition* here is a view, a policy or a sink that reads it.
//!
//! A definition names a label by its text. After `RENAME VALUE 'private' TO 'hidden'`, the policy `state <> 'private'` would
//! allow every row. A definition cannot follow the rename, so it becomes invalid instead.
//!
//! Another label can take the name, for example if two labels exchange their names. Only their ids in the database show that.
//!
//! `CapturedTable` and `CapturedColumn` (in `captured_table.rs`) are the stored description of such a table and its
//! columns. They follow the present catalog of the database, while the rows can be behind. `values_from` is the LSN
//! (log position) from which the rows have the values of a column, or `None` until the source has caught up.
//! `upstream.sql_type` lists the *labels*, or values, of an enum after the word `ENUM`.

use std::collections::{BTreeMap, BTreeSet};

use daybook_text::Wording;
use daybook_types::{ColumnId, Lsn};
use serde::{Deserialize, Serialize};

use super::{CapturedColumn, CapturedTable};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LostLabel {
    label: String,
    /// The id that it had, if the database has such ids.
    id: Option<u32>,
    /// The labels that appeared in the same migration. If the label was renamed, its new name is one of these. A
    /// definition that names them all, as in `state NOT IN ('private', 'hidden')`, is *prepared* and stays valid. Empty
    /// if another label has taken its name, because no definition can be prepared for that.
    added: BTreeSet<String>,
    /// From this LSN on, no row has it. `None` until the source has caught up.
    pub since: Option<Lsn>,
}

impl CapturedTable {
    /// Returns a label that makes a definition invalid: the column has lost it since the LSN `defined`, at which the
    /// definition was made, and `names` says that the definition uses it. The label does not count if the definition
    /// was prepared for the migration, and names the new labels too.
    pub fn lost_label(&self, id: ColumnId, defined: Lsn, names: impl Fn(&str) -> bool) -> Option<&str> {
        let column = self.columns.iter().find(|column| column.id == id)?;
        let is_prepared = |lost: &LostLabel| !lost.added.is_empty() && lost.added.iter().all(|label| names(label));
        let mut later = column.lost_labels.iter().filter(|lost| lost.since.is_none_or(|since| defined <= since));
        later.find(|lost| names(&lost.label) && !is_prepared(lost)).map(|lost| lost.label.as_str())
    }
}

impl CapturedColumn {
    /// Adds the labels that `old` had, or had already lost, and that this column lacks. `old` is its earlier form, or a
    /// dropped column whose name it has taken. `upstream` describes a column as the database has it.
    pub(super) fn find_lost_labels(&mut self, old: &Self) {
        let Some((before, now)) = old.labels().zip(self.labels()) else {
            self.lost_labels.extend_from_slice(&old.lost_labels);
            return;
        };

        let ids = &self.upstream.label_ids;
        let names_by_id = BTreeMap::from_iter(ids.iter().map(|(label, id)| (*id, label.as_str())));
        // A label remains only if its name exists, and its id has not moved to another name.
        let has_label = |label: &str, id: Option<u32>| {
            let present_name = id.and_then(|id| names_by_id.get(&id).copied());
            now.contains(label) && present_name.is_none_or(|name| name == label)
        };

        for lost in &old.lost_labels {
            // A label stays lost while another label has its name.
            let is_still_taken = before.contains(&lost.label) && ids.get(&lost.label).copied() != lost.id;
            if is_still_taken || !has_label(&lost.label, lost.id) {
                self.lost_labels.push(lost.clone());
            }
        }

        for label in &before {
            let id = old.upstream.label_ids.get(label).copied();
            if !has_label(label, id) {
                let added = if now.contains(label) { BTreeSet::new() } else { &now - &before };
                self.lost_labels.push(LostLabel { label: label.clone(), id, added, since: None });
                // The stored rows still have the old label, until the source has caught up.
                self.values_from = None;
            }
        }
    }

    /// `None` unless it is an enum.
    pub(super) fn labels(&self) -> Option<BTreeSet<String>> {
        let (_, list) = self.upstream.sql_type.split_once(" ENUM ")?;
        Some(Wording::of(list).ok()?.strings)
    }
}
