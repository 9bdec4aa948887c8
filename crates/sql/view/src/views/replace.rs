//! What a statement must know about running views before it replaces them.

use std::sync::Arc;

use daybook_relation::Relation;
use daybook_shards::{Definitions, ViewReport};
use daybook_types::NodeId;

use super::Views;
use crate::dump::state_name;
use crate::planner::Planner;
use crate::rebuild::{StoredInput, incomplete_topic, is_known_complete};

impl Views {
    /// Whether the log still has all records that are in the view. `None` if finding out would take a scan.
    pub fn is_rebuildable(&self, name: &str) -> Option<bool> {
        let (inputs, stored) = self.input_of(name)?;
        is_known_complete(&self.inner.shard, &inputs, &stored)
    }

    /// Why a rebuild of the view could lose a part of its result. May read the view's topics.
    pub fn rebuild_loss(&self, name: &str, is_cancelled: &dyn Fn() -> bool) -> Option<String> {
        let Some((inputs, stored)) = self.input_of(name) else {
            return Some("it is not running, so its input cannot be checked".to_owned());
        };

        match incomplete_topic(&self.inner.shard, &inputs, Some(&stored), is_cancelled) {
            Ok(topic) => topic.map(|topic| format!("records of topic \"{topic}\" are no longer available")),
            Err(error) => Some(error.to_string()),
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

    fn input_of(&self, name: &str) -> Option<(Vec<Arc<Relation>>, StoredInput)> {
        let set = self.inner.running.lock();
        let running = set.views.get(name)?;

        let about = running.shared.about.lock();
        let stored = StoredInput { topics: about.names.clone(), missed: about.report.missed };
        Some((running.planned.as_ref()?.inputs.clone(), stored))
    }
}
