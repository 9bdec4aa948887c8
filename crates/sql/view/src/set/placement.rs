//! Decides which members of a cluster should keep each table, materialized view and index, and may run each sink.
//!
//! By default, everything is on all members. The option `members` restricts a definition to the members with a *label*.
//! Further members are then added where that is necessary. For example, if a view has the label `reports`, the members
//! with that label also get the tables that it reads. `views/moves.rs` makes a member follow the result.
//!
//! The result depends only on the replicated state, so all members agree on it without a message.
//!
//! Invariants: each relation has at least one member. A member that has a reader also has its *stored* inputs, which
//! are the materialized views and the tables with a key. What the log cannot produce again, now or with the current
//! configs of its topics, is on all voters, and on the members in a second region (*standbys*).

mod leases;
mod listing;
pub(crate) mod location;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use daybook_catalog::Topic;
use daybook_connector_statements::sink::sink_of_view;
use daybook_handle::{DefinitionId, DefinitionKind, MemberRoles, ShardClient};
use daybook_sql_catalog::{Binding, CatalogItem, IndexDefinition, InputTopics, SqlCatalog, retain_of};
use daybook_types::{Lsn, NodeId, NodeRole};

pub use self::listing::PlacedCopy;
use crate::relation::sink_relations::stored_inputs;
use crate::types::removed_input::ViewOrigin;

/// The members that should keep each relation and run each sink. A single node has everything.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Placement {
    roles: Arc<MemberRoles>,
    /// A definition without an entry is on all members.
    placed: BTreeMap<DefinitionId, Assignment>,
}

/// The members of one relation or sink that is not simply everywhere.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    pub members: BTreeMap<NodeId, PlacementReason>,
    /// Whether its state is data that the log may not be able to produce again.
    pub is_irreplaceable: bool,
}

/// Why a member keeps a relation, or may run a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlacementReason {
    Label,
    UnknownLabel,
    InputOfSink,
    Written,
    Irreplaceable,
    Index,
    Reader,
}

impl Placement {
    /// Computes the placement with the members, topics and erasures that `shard` has now.
    pub(crate) fn of(definitions: &SqlCatalog, shard: &ShardClient) -> Self {
        let mut placement = Self { roles: shard.member_roles(), placed: BTreeMap::new() };
        if placement.roles.nodes().next().is_none() || definitions.all().all(|item| item.label().is_none()) {
            return placement;
        }

        let items = definitions.inputs_first();
        let (of_sinks, others): (Vec<_>, Vec<_>) = items.iter().partition(|item| sink_of(item, definitions).is_some());
        // Sinks and their own views come last, because their members can follow from those of their inputs.
        for item in others.into_iter().chain(of_sinks) {
            let chosen = match sink_of(item, definitions) {
                Some(sink) => placement.of_sink(sink, definitions),
                None => item.label().map(|label| placement.of_label(label)),
            };
            let Some(mut assignment) = chosen else { continue };
            if item.is_stored_relation() {
                placement.add_required(&mut assignment, item, definitions, shard);
            }
            placement.placed.insert(item.id, assignment);
        }

        placement.add_readers(items, definitions);
        placement
    }

    /// The members that were chosen for a definition. `None` if the definition is on all members by default.
    pub fn assignment(&self, id: DefinitionId) -> Option<&Assignment> {
        self.placed.get(&id)
    }

    /// Whether `node` should keep the relation, or may run the sink.
    pub fn includes(&self, id: DefinitionId, node: NodeId) -> bool {
        self.assignment(id).is_none_or(|assignment| assignment.members.contains_key(&node))
    }

    /// Whether `node` should build `index`, if it keeps its relation.
    pub fn includes_index(&self, index: &IndexDefinition, node: NodeId) -> bool {
        index
            .label
            .as_deref()
            .is_none_or(|label| self.roles.has_label(node, label) || self.labeled(label).next().is_none())
    }

    /// The members for which [`Self::includes`] holds. Empty on a single node.
    pub fn members(&self, id: DefinitionId) -> impl Iterator<Item = NodeId> {
        self.roles.nodes().filter(move |node| self.includes(id, *node))
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.roles.nodes_with(NodeRole::Voter)
    }

    fn labeled(&self, label: &str) -> impl Iterator<Item = NodeId> {
        self.roles.nodes().filter(move |node| self.roles.has_label(*node, label))
    }

    /// The voters and standbys, without the members that only answer queries. Making the second region the primary one
    /// does not change this set, so it moves nothing.
    fn full_members(&self) -> impl Iterator<Item = NodeId> {
        self.roles.nodes().filter(|node| self.roles.role(*node) != NodeRole::Serving)
    }

    fn of_label(&self, label: &str) -> Assignment {
        let mut assignment = Assignment::default();
        if !assignment.add(self.labeled(label), PlacementReason::Label) {
            assignment.add(self.full_members(), PlacementReason::UnknownLabel);
        }
        assignment
    }

    /// A sink without a label is where all its inputs are. If no member has them all, the voters and standbys get them.
    fn of_sink(&self, sink: &CatalogItem, definitions: &SqlCatalog) -> Option<Assignment> {
        if let Some(label) = sink.label() {
            return Some(self.of_label(label));
        }

        let mut inputs = inputs_of(sink, definitions);
        if let Some(own_view) = inputs.pop_if(|input| sink_of_view(&input.name).is_some()) {
            inputs = inputs_of(&own_view, definitions);
        }
        inputs.iter().find_map(|input| self.assignment(input.id))?;

        let mut assignment = Assignment::default();
        let with_all = self.roles.nodes().filter(|node| inputs.iter().all(|input| self.includes(input.id, *node)));
        if !assignment.add(with_all, PlacementReason::InputOfSink) {
            assignment.add(self.full_members(), PlacementReason::InputOfSink);
        }
        Some(assignment)
    }

    /// Adds the members that need `relation` whatever its label is, apart from those of its readers.
    fn add_required(
        &self,
        assignment: &mut Assignment,
        relation: &CatalogItem,
        definitions: &SqlCatalog,
        shard: &ShardClient,
    ) {
        // A table with its own topic is written by SQL statements.
        if relation.own_topic().is_some() {
            assignment.add(self.full_members(), PlacementReason::Written);
        }
        assignment.is_irreplaceable = is_irreplaceable(relation, definitions, shard);
        if assignment.is_irreplaceable {
            assignment.add(self.full_members(), PlacementReason::Irreplaceable);
        }
        for label in relation.indexes().into_values().filter_map(|index| index.label) {
            assignment.add(self.labeled(&label), PlacementReason::Index);
        }
    }

    /// Gives each relation the members of its readers. A *replacement*, which is a new state that is built under a
    /// temporary name, gets those of the view that it will replace (`future_name`).
    fn add_readers(&mut self, mut ahead: Vec<Arc<CatalogItem>>, definitions: &SqlCatalog) {
        let replacements = Vec::from_iter(definitions.all().filter(|item| item.future_name().is_some()).cloned());
        while let Some(reader) = ahead.pop() {
            let members = Vec::from_iter(self.members(reader.id));
            let own_replacements = replacements.iter().filter(|new| new.future_name() == Some(reader.name.as_str()));

            for needed in inputs_of(&reader, definitions).into_iter().chain(own_replacements.cloned()) {
                if let Some(assignment) = self.placed.get_mut(&needed.id)
                    && assignment.add(members.iter().copied(), PlacementReason::Reader)
                {
                    ahead.push(needed);
                }
            }
        }
    }
}

impl Assignment {
    /// Returns whether one of `nodes` is new. A member keeps its first reason.
    fn add(&mut self, nodes: impl Iterator<Item = NodeId>, reason: PlacementReason) -> bool {
        let before = self.members.len();
        for node in nodes {
            self.members.entry(node).or_insert(reason);
        }
        self.members.len() > before
    }
}

/// The texts name no other definition or topic, because the user may not be allowed to see it.
impl fmt::Display for PlacementReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Label => "the member has its label",
            Self::UnknownLabel => "no member has its label",
            Self::InputOfSink => "the member has its input",
            Self::Written => "SQL writes it",
            Self::Irreplaceable => "the log does not keep all its input",
            Self::Index => "one of its indexes is there",
            Self::Reader => "a view or a sink reads it there",
        })
    }
}

/// The name by which the members report a stored relation. `None` for other definitions.
pub(crate) fn state_of(item: &CatalogItem) -> Option<String> {
    Some(binding_of(item)?.origin?.state)
}

fn binding_of(item: &CatalogItem) -> Option<Binding> {
    match item.kind {
        DefinitionKind::MaterializedView => Some(Binding::of(item)),
        _ => item.is_stored_table().then(|| Binding::of_table(item)),
    }
}

/// The stored relations that a materialized view or a sink reads directly.
pub(crate) fn inputs_of(item: &CatalogItem, definitions: &SqlCatalog) -> Vec<Arc<CatalogItem>> {
    if item.kind == DefinitionKind::Sink {
        return item.sink().map(|sink| stored_inputs(sink, definitions)).unwrap_or_default();
    }
    let Some(binding) = item.binding() else { return Vec::new() };

    let named = binding.inputs.values().filter_map(|input| definitions.get(&input.name));
    let tables = named.filter(|input| binding.reads_stored_tables && input.is_stored_table());
    tables.chain(binding.results().filter_map(|name| definitions.get(name))).cloned().collect()
}

/// The ids of `readers`, and of all stored relations that they read directly or indirectly.
pub(crate) fn with_inputs(mut readers: Vec<Arc<CatalogItem>>, definitions: &SqlCatalog) -> BTreeSet<DefinitionId> {
    let mut found = BTreeSet::new();
    while let Some(reader) = readers.pop() {
        if found.insert(reader.id) {
            readers.extend(inputs_of(&reader, definitions));
        }
    }
    found
}

/// `item` if it is a sink. If it is the hidden view that computes the rows of a sink, or a replacement of that view,
/// that sink.
fn sink_of<'d>(item: &'d CatalogItem, definitions: &'d SqlCatalog) -> Option<&'d CatalogItem> {
    if item.kind == DefinitionKind::Sink {
        return Some(item);
    }
    definitions.get(sink_of_view(item.future_name().unwrap_or(&item.name))?).map(Arc::as_ref)
}

/// The topics from which a stored relation would be built again.
pub(crate) fn needed_topics(relation: &CatalogItem, definitions: &SqlCatalog) -> InputTopics {
    let mut topics =
        binding_of(relation).map(|binding| ViewOrigin::of(&binding, definitions).topics).unwrap_or_default();
    // The history of a table has the versions that compaction removes.
    if retain_of(relation).is_some() {
        topics.named.values_mut().for_each(|needs_every_record| *needs_every_record = true);
    }
    topics
}

/// Whether the configs of `topic` allow the removal of records that a new build would need.
pub(crate) fn can_lose_records(topic: &Topic, needs_every_record: bool) -> bool {
    let settings = &topic.settings;
    settings.retention_ms_limit().is_some()
        || settings.retention_bytes_limit().is_some()
        || needs_every_record && settings.is_compacted()
}

/// Whether the log may be unable to produce the state of `relation` again. That is so if one of its topics has lost or
/// can lose needed records. For a view, it is also so if an input was deleted, or if the user has chosen to keep the
/// view unchanged when records of its input were erased.
fn is_irreplaceable(relation: &CatalogItem, definitions: &SqlCatalog, shard: &ShardClient) -> bool {
    let Some(binding) = binding_of(relation) else { return false };
    let catalog = shard.catalog();
    let topics = needed_topics(relation, definitions);

    let is_incomplete = |topic: &Topic| {
        let history = shard.topic_history(topic.id);
        topics.is_trimmed_after(binding.origin_lsn(), topic, &history)
            || topics.is_rewritten_after(Lsn(0), topic, &history)
    };
    let mut existing = topics.existing(&catalog).into_iter();
    if existing.any(|topic| can_lose_records(topic, topics.needs_every_record(topic)) || is_incomplete(topic)) {
        return true;
    }

    // A table follows the topic that has its name now, and applies every erasure.
    let is_own_state = |state: &String| Some(state.as_str()) == binding.state();
    !relation.is_stored_table()
        && (ViewOrigin::of(&binding, definitions).deleted_topic(shard, &catalog).is_some()
            || shard.erasures().iter().any(|erasure| erasure.kept_views.iter().any(is_own_state)))
}
