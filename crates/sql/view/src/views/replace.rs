//! What a statement must know about running views before it replaces them.

use std::sync::Arc;

use daybook_relation::{Relation, TableDefinition};
use daybook_shards::{DefinitionKind, Definitions, ViewReport};
use daybook_text::{SqlError, sqlstate};
use daybook_text::{Token, tokenize};
use daybook_types::NodeId;

use super::Views;
use crate::binding::Binding;
use crate::dump::state_name;
use crate::planner::Planner;
use crate::rebuild::{StoredInput, incomplete_topic, is_known_complete};
use crate::runner::RunError;

impl Views {
    /// Whether the log still has all records that are in the view. `None` if finding out would take a scan.
    pub fn is_rebuildable(&self, name: &str) -> Option<bool> {
        let (inputs, stored) = self.input_of(name)?;
        is_known_complete(&self.inner.shard, &inputs, &stored)
    }

    /// Why a rebuild of the view could lose a part of its result. May read the view's topics, and fails if they
    /// are unavailable.
    pub fn rebuild_loss(&self, name: &str, is_cancelled: &dyn Fn() -> bool) -> Result<Option<String>, SqlError> {
        let planned = self.input_of(name).map(|(inputs, stored)| (inputs, Some(stored)));
        let Some((inputs, stored)) = planned.or_else(|| self.bound_topics(name).map(|inputs| (inputs, None))) else {
            return Ok(Some("it is not running, so its input cannot be checked".to_owned()));
        };

        match incomplete_topic(&self.inner.shard, &inputs, stored.as_ref(), is_cancelled) {
            Ok(topic) => Ok(topic.map(|topic| format!("records of topic \"{topic}\" are no longer available"))),
            Err(RunError::Blocked(cause)) => Err(SqlError::new(sqlstate::IO_ERROR, cause)),
            Err(error) => Ok(Some(error.to_string())),
        }
    }

    /// A member that is in sync and is still building the view.
    pub fn building_member(&self, name: &str) -> Option<NodeId> {
        let state = state_name(&self.inner.running.lock().views.get(name)?.dir);
        let shard = &self.inner.shard;
        let (reports, leader) = (shard.member_reports(), shard.leader().map(|leader| leader.node));

        let is_done = |view: &ViewReport| view.is_live || view.is_stalled;
        shard.member_nodes().iter().copied().filter(|node| *node != shard.node()).find(|node| {
            let report = reports.get(node).filter(|report| report.in_sync || leader == Some(*node));
            report.is_some_and(|report| !report.views.get(&state).is_some_and(is_done))
        })
    }

    /// Whether the view with this state has stopped.
    pub(crate) fn needs_new_state(&self, state: &str) -> bool {
        let set = self.inner.running.lock();
        set.views.values().any(|running| running.dir.ends_with(state) && running.shared.is_stopped())
    }

    pub(crate) fn planner(&self, definitions: Arc<Definitions>) -> Planner {
        self.inner.follow_definitions();
        Planner::new(definitions, self.inner.running.lock().views.values().filter_map(super::Running::shape).collect())
    }

    /// For a view without a plan: all records of the topics of its tables. `None` if it may read other topics too.
    pub(super) fn bound_topics(&self, name: &str) -> Option<Vec<Arc<Relation>>> {
        let (definitions, catalog) = (self.inner.shard.definitions(), self.inner.shard.catalog());
        let view = definitions.get(name).filter(|view| view.kind == DefinitionKind::MaterializedView)?;
        let binding = Binding::of(view);
        let visible = binding.visible(&definitions);

        let mut queries = visible.all().filter(|input| input.kind != DefinitionKind::Table);
        if may_name_topics(&binding.select) || queries.any(|input| may_name_topics(&input.text)) {
            return None;
        }

        let mut inputs = Vec::new();
        for table in visible.of_kind(DefinitionKind::Table) {
            for id in Relation::table(TableDefinition::of(table).ok()?).topics(&catalog).ok()? {
                inputs.push(Arc::new(Relation::records(catalog.topic_by_id(id)?.name.as_str()).ok()?));
            }
        }
        Some(inputs)
    }

    fn input_of(&self, name: &str) -> Option<(Vec<Arc<Relation>>, StoredInput)> {
        let set = self.inner.running.lock();
        let running = set.views.get(name)?;

        let about = running.shared.about.lock();
        let stored = StoredInput { topics: about.names.clone(), missed: about.report.missed };
        Some((running.planned.as_ref()?.inputs.clone(), stored))
    }
}

/// Whether the text may call `events` or `records`.
fn may_name_topics(text: &str) -> bool {
    let Ok(tokens) = tokenize(text) else { return true };
    tokens.windows(2).any(|pair| match (&pair[0].token, &pair[1].token) {
        (Token::Word(word), Token::LParen) => matches!(word.value.to_ascii_lowercase().as_str(), "events" | "records"),
        _ => false,
    })
}
