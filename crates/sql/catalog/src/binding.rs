//! The *binding* of a materialized view: a record of what the names in its query meant when its state was created.
//!
//! The stored state of a view fits only the plan that has built it. But inputs are renamed, tables gain columns, and
//! the plain views in between are replaced. If the view were planned from the current catalog after a restart, it could
//! get another plan, and would have to be built again from records that may be gone.
//!
//! So the binding has its own copy of all that planning needs: the query, the inputs as they were, the time zone and
//! the order of joins. A view is planned only from it. It also names the directory of the state. It is stored as JSON,
//! in a comment on the last line of the view's statement.
//!
//! The *state* of a view is what it stores on disk: its result and the data of its operators. A changed view gets a new
//! state, its *replacement*, which is built under a temporary name and then *switched* in. A *definition* is any named
//! SQL object in the log, and a `CatalogItem` is its parsed form. Its `created` and `altered` are the *LSNs*, or
//! numbers, of the log entries that created it and last changed it.

use std::collections::BTreeMap;

use daybook_connector_statements::source::CapturedTable;
use daybook_handle::{Definition, DefinitionKind, Definitions, HidingCuts};
use daybook_query::StoredQuery;
use daybook_text::Scope;
use daybook_types::Lsn;
use serde::{Deserialize, Serialize};

use crate::skipped_records::skip_properties;
use crate::table_history::NO_MATCH;
use crate::{BEFORE_CAPTURE_OPTION, CatalogItem, IndexPart, InputTopics, SqlCatalog, conversion_of};

/// The LSN of a definition that is not in the log yet.
pub const UNCOMMITTED: Lsn = Lsn(u64::MAX);
/// Separates the statement from the JSON.
const MARKER: &str = "\n-- bound: ";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// `None` until the entry that creates the state is known.
    pub origin: Option<Origin>,
    pub select: String,
    /// What the names in `select` mean. It leads to the names in `inputs`, so later renames do not change it.
    #[serde(default, skip_serializing_if = "Scope::is_empty")]
    pub scope: Scope,
    /// The time zone in which `select` is planned. `None` is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The view's option of this name. It decides at which LSNs a recursive query fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recursion_limit: Option<String>,
    /// The order of the joins of `select`, which was chosen when this state was created. Empty for the written order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub join_order: Vec<u32>,
    /// Whether `approx_distinct` has the state and the result of `count(DISTINCT …)`. False in a state of release 0.3.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub counts_exactly: bool,
    /// Whether a lateral relation gets only the rows that pass the conditions before it. False in a state of release 0.3.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filters_first: bool,
    /// Whether `FOR SYSTEM_TIME AS OF` fails by default for a time before a row was captured. False in a state of release
    /// 0.3, in which it finds no match.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub checks_first_copies: bool,
    /// The definitions that the query uses, by the stored name that each had when the view was bound.
    pub inputs: BTreeMap<String, BoundInput>,
    /// The topics that it reads directly. They are known here even if the query can no longer be planned.
    pub topics: InputTopics,
    /// *Hidden* events are those of deleted or truncated streams that are still in their topic. A build omits the
    /// events that were hidden at these points of the log, and then retracts those that were hidden later.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hiding_cuts: HidingCuts,
    /// Whether the view keeps the events that are hidden later, because a sink appends its rows and could not take them
    /// back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_events: bool,
    /// Whether it reads the stored rows of tables with keys. False only after [`Self::read_topics_of_tables`].
    pub reads_stored_tables: bool,
    pub indexes: BTreeMap<String, Vec<IndexPart>>,
    /// The state that the view had before it was last replaced.
    pub replaces: Option<String>,
    /// The LSN of that replacement.
    pub switched: Option<Lsn>,
    /// For a replacement that is being built: the name that it will have.
    pub future_name: Option<String>,
    /// For such a replacement, the inputs that will skip other records after the switch, with the properties that say so.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub future_skips: BTreeMap<String, BTreeMap<String, String>>,
    /// A view is built again when an erasure removes a person from its input. For such a state, this is the LSN at
    /// which the first state of this binding was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_origin: Option<Lsn>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The name of the state's directory, on all members.
    pub state: String,
    pub lsn: Lsn,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundInput {
    /// The name that the input has now. A stored text has the name that it had when that text was stored.
    pub name: String,
    pub content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    Statement {
        kind: DefinitionKind,
        text: String,
    },
    /// The stored result of a materialized view.
    Result {
        columns: Vec<String>,
        /// One for each of `columns`.
        #[serde(default)]
        types: Vec<BoundType>,
        key: Option<Vec<String>>,
    },
}

/// The type that a column of another view had. A migration of that view's tables can give it another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundType {
    pub arrow: String,
    /// The PostgreSQL type, if the Arrow type does not determine it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub postgres: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collation: Option<String>,
}

impl Binding {
    /// The binding of a materialized view. It has an origin unless its state is not in the log yet.
    pub fn of(view: &CatalogItem) -> Self {
        // Without a binding the query is empty, so the view stalls.
        let mut binding = view.binding().cloned().unwrap_or_default();

        // The text is written before its entry has an LSN, so it can lack `origin` and `switched`. Both are then the
        // LSN of that entry, which is `altered`. A later change or rename moves `altered`, and so stores these values
        // in the text first.
        if view.altered != UNCOMMITTED {
            binding.origin.get_or_insert_with(|| Origin::new(&view.name, view.altered));
            binding.switched = binding.replaces.as_ref().map(|_| binding.switched.unwrap_or(view.altered));
        }
        binding
    }

    /// Derives the binding of a table with keys, which is stored like a view of its records. The binding is not a part
    /// of the table's text.
    pub fn of_table(table: &CatalogItem) -> Self {
        let state = format!("table-{:016x}-{}", table.id.number, table.id.created);
        let topics = InputTopics::of(table.relation().map(std::slice::from_ref).unwrap_or_default());
        Self {
            // If an append-only table was converted to one with stored rows, its state begins with that conversion.
            origin: Some(Origin { state, lsn: conversion_of(table).unwrap_or(table.created) }),
            topics,
            indexes: table.index_parts(),
            ..Self::default()
        }
    }

    /// Makes the view read the topics of its tables with keys, and keep its own copy of their rows. A replacement needs
    /// this if its transaction also changes one of these tables.
    pub fn read_topics_of_tables(&mut self) {
        self.reads_stored_tables = false;
        for topic in std::mem::take(&mut self.topics.of_tables) {
            self.topics.named.entry(topic).or_default();
        }
    }

    /// Makes a replacement skip the records that its tables skip in `draft`, although the log still has `base`.
    pub fn skip_as_in(&mut self, draft: &SqlCatalog, base: &SqlCatalog) {
        for (name, input) in &self.inputs {
            let Some(table) = draft.get(&input.name) else { continue };
            let future = skip_properties(table);
            if future != base.by_id(table.id).map(|stored| skip_properties(stored)).unwrap_or_default() {
                self.future_skips.insert(name.clone(), future);
            }
        }
    }

    /// The text to store. `statement` includes the attributes of the view.
    pub fn text(&self, statement: &str) -> String {
        format!("{statement}{MARKER}{}", serde_json::to_string(self).expect("plain values become JSON"))
    }

    /// The reverse of [`Self::text`].
    pub(crate) fn split(text: &str) -> Option<(&str, Self)> {
        let (statement, json) = text.rsplit_once(MARKER)?;
        Some((statement, serde_json::from_str(json).ok()?))
    }

    pub fn query(&self) -> StoredQuery {
        StoredQuery::new(&self.select).with_scope(self.scope.clone())
    }

    pub fn state(&self) -> Option<&str> {
        self.origin.as_ref().map(|origin| &origin.state[..])
    }

    pub fn time_zone(&self) -> &str {
        self.time_zone.as_deref().unwrap_or("UTC")
    }

    /// The LSN at which the state was created.
    pub fn origin_lsn(&self) -> Lsn {
        self.origin.as_ref().map_or(UNCOMMITTED, |origin| origin.lsn)
    }

    /// The LSN at which the view was first bound to its inputs.
    pub fn bound_at(&self) -> Lsn {
        self.first_origin.or(self.origin.as_ref().map(|origin| origin.lsn)).unwrap_or(UNCOMMITTED)
    }

    /// The LSN of the switch, if the state was built for an erasure.
    pub fn rebuilt_at(&self) -> Option<Lsn> {
        self.first_origin.and(self.switched)
    }

    /// The captured tables that have moved to another topic since the view was bound: each former topic, with the one
    /// that has the table's records now.
    pub fn moved_topics(&self, definitions: &SqlCatalog) -> BTreeMap<String, String> {
        let moved = |input: &BoundInput| {
            let Content::Statement { text, .. } = &input.content else { return None };
            let former = CapturedTable::parse(text)?.topic;
            let current = definitions.get(&input.name)?.captured()?.topic.clone();
            (former != current).then_some((former, current))
        };
        self.inputs.values().filter_map(moved).collect()
    }

    /// The current names of the materialized views whose results the view reads.
    pub fn results(&self) -> impl Iterator<Item = &String> {
        self.inputs.values().filter(|input| matches!(input.content, Content::Result { .. })).map(|input| &input.name)
    }

    /// The definitions as `select` sees them.
    pub fn visible(&self, definitions: &SqlCatalog) -> Definitions {
        let mut visible = Definitions::default();

        for (name, input) in &self.inputs {
            let current = definitions.get(&input.name);
            let (kind, text) = match &input.content {
                Content::Statement { kind, text } => (*kind, text.clone()),
                Content::Result { .. } => (DefinitionKind::MaterializedView, String::new()),
            };

            let (created, altered) = current.map_or((UNCOMMITTED, UNCOMMITTED), |found| (found.created, found.altered));
            let created_at = current.map(|found| found.created_at).unwrap_or_default();
            let properties =
                self.future_skips.get(name).cloned().or_else(|| current.map(|found| skip_properties(found)));
            let mut properties = properties.unwrap_or_default();
            if !self.checks_first_copies && kind == DefinitionKind::Table {
                properties.entry(BEFORE_CAPTURE_OPTION.to_owned()).or_insert_with(|| NO_MATCH.to_owned());
            }
            let bound = Definition::new(kind, name.clone(), text, created);
            visible.restore(Definition { created_at, altered, properties, ..bound });
        }
        visible
    }
}

impl BoundInput {
    /// Copies the statement of an input. A materialized view becomes a plain one, so that its query is planned in its
    /// place.
    pub fn statement(used: &CatalogItem) -> Self {
        let kind = if used.kind == DefinitionKind::MaterializedView { DefinitionKind::View } else { used.kind };
        Self {
            name: used.name.clone(),
            content: Content::Statement { kind, text: used.text_without_binding().to_owned() },
        }
    }
}

impl Origin {
    /// Names the state of the view `name` that is created at `lsn`. A name that must be changed to fit a file name also
    /// gets a hash, because two such views can have the same LSN.
    pub fn new(name: &str, lsn: Lsn) -> Self {
        let legal = |c: char| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' };
        let short: String = name.chars().map(legal).take(64).collect();

        if short == name && !name.contains('-') {
            return Self { state: format!("{short}-{lsn}"), lsn };
        }
        Self { state: format!("{short}-{:016x}-{lsn}", xxhash_rust::xxh3::xxh3_64(name.as_bytes())), lsn }
    }
}
