//! The labels that the enum of a captured column no longer has.
//!
//! A definition names a label by its text. After `RENAME VALUE 'private' TO 'hidden'`, the policy `state <> 'private'` would
//! allow every row. Labels have no ids that a definition could follow, so such a definition becomes invalid instead.

use std::collections::BTreeSet;

use daybook_text::Wording;
use daybook_types::{ColumnId, Lsn};
use serde::{Deserialize, Serialize};

use super::{CapturedColumn, CapturedTable};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LostLabel {
    label: String,
    /// The labels that appeared in the same migration. A rename has given it one of these.
    added: BTreeSet<String>,
    /// From this LSN on, no row has it. `None` until the source has caught up.
    pub since: Option<Lsn>,
}

impl CapturedTable {
    /// A label that a column has lost since `defined`, and that a definition of that time `names`. The label does not
    /// count if the definition was prepared for the migration, and names the new labels too.
    pub fn lost_label(&self, id: ColumnId, defined: Lsn, names: impl Fn(&str) -> bool) -> Option<&str> {
        let column = self.columns.iter().find(|column| column.id == id)?;
        let is_prepared = |lost: &LostLabel| !lost.added.is_empty() && lost.added.iter().all(|label| names(label));
        let mut later = column.lost_labels.iter().filter(|lost| lost.since.is_none_or(|since| defined <= since));
        later.find(|lost| names(&lost.label) && !is_prepared(lost)).map(|lost| lost.label.as_str())
    }
}

impl CapturedColumn {
    pub(super) fn find_lost_labels(&mut self, old: &Self) {
        self.lost_labels.clone_from(&old.lost_labels);
        let Some((before, now)) = old.labels().zip(self.labels()) else { return };

        self.lost_labels.retain(|lost| !now.contains(&lost.label));
        for label in before.difference(&now) {
            self.lost_labels.push(LostLabel { label: label.clone(), added: &now - &before, since: None });
            self.values_from = None;
        }
    }

    /// `None` unless it is an enum.
    fn labels(&self) -> Option<BTreeSet<String>> {
        let (_, list) = self.upstream.sql_type.split_once(" ENUM ")?;
        Some(Wording::of(list).ok()?.strings)
    }
}
