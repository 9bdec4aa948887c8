//! The order of the labels of a captured enum, in a form that materialized views can store.
//!
//! A view with `max(state)` stores a key for each label. If that were its position, `ADD VALUE 'new' BEFORE 'open'` would
//! change all keys. So the key is the rank that PostgreSQL gives the label, and that new labels normally do not change.
//!
//! Rows keep a renamed label until the source has compared them, and a view must then find the key with which it has stored
//! them. So a column remembers the ranks of its earlier labels too.
//!
//! A *captured* table is one that a *source* copies from PostgreSQL, and `upstream` describes a column as it is there.
//! After a label was renamed, the source *compares* its rows with the database, and writes those that differ again.

use std::collections::BTreeMap;

use daybook_types::ColumnId;

use super::{CapturedColumn, CapturedTable};

impl CapturedTable {
    /// The rank of each label that a column has or had, and how often one of these ranks has changed.
    pub fn label_ranks(&self, id: ColumnId) -> Option<(&BTreeMap<String, u32>, u32)> {
        let column = self.columns.iter().find(|column| column.id == id)?;
        Some((&column.upstream.label_ranks, column.order_version))
    }
}

impl CapturedColumn {
    /// `old` is its earlier form or its predecessor.
    pub(super) fn keep_ranks(&mut self, old: &Self) {
        let mut is_reordered = false;
        for (label, rank) in &old.upstream.label_ranks {
            is_reordered |= *self.upstream.label_ranks.entry(label.clone()).or_insert(*rank) != *rank;
        }
        self.order_version = self.order_version.max(old.order_version + u32::from(is_reordered));
    }
}
