//! The relations, topics and files that a plan reads.

use daybook_view::{TableHandle, ViewHandle};

use crate::authorize::privileges::readable::Readable;

/// The inputs of a plan.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uses {
    /// The definitions that the plan refers to directly.
    pub definitions: Vec<String>,
    pub views: Vec<(String, ViewHandle)>,
    /// The tables with keys whose rows are stored.
    pub tables: Vec<TableHandle>,
    pub topics: bool,
    /// Whether it reads records that are not those of `tables`.
    pub replays: bool,
    /// Whether it calls `row_versions`.
    pub row_versions: bool,
    /// Whether the plan reads system relations, which show current state and cannot be maintained.
    pub system: bool,
    /// Whether it reads files. The next plan can find other files, and other columns.
    pub files: bool,
    /// The names of the system relations in the schema `daybook`.
    pub daybook_relations: Vec<String>,
    /// What the query names. The user must be allowed to read it.
    pub reads: Vec<Readable>,
    /// What the views in the query read.
    pub view_inputs: Vec<Readable>,
    /// The relations whose policies apply to the plan.
    pub restricted: Vec<String>,
    pub last_denied: Option<Readable>,
}

impl Uses {
    /// Whether the plan reads a table, a topic or a materialized view.
    pub fn needs_position(&self) -> bool {
        self.topics || !self.views.is_empty()
    }

    pub fn add_definition(&mut self, name: &str) {
        if !self.definitions.iter().any(|known| known == name) {
            self.definitions.push(name.to_owned());
        }
    }
}
