//! The part of `daybook cluster status` and `GET /cluster` that shows on which members the placed relations are.
//!
//! The option `members` restricts a table, a view, an index or a sink to the members with a label. Only the SQL process
//! knows the result, so this file asks it, with a short timeout. The user sees only the relations that it has a right
//! to see.
//!
//! `Local` (`local.rs`) is this member. `main.shard` reads the state of shard 0, which has the SQL definitions, and
//! `views` reaches the SQL process once that has started. A `PlacedCopy` is one relation or sink on one member. Its
//! `topic` is set for a table, and names the topic with its records.

use std::time::Duration;

use daybook_auth::{Identity, Operation, Resource};
use daybook_command::DefinitionKind;
use daybook_view::PlacedCopy;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::local::Local;

/// The status must not depend on the SQL process.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A table, a materialized view, an index or a sink on one member, as in `daybook.placements`.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct PlacementRow {
    pub name: String,
    pub kind: String,
    /// The label in its option `members`.
    pub members: Option<String>,
    pub node: u32,
    /// Why it is on this member.
    pub reason: Option<String>,
    pub state: String,
    pub lag_seconds: Option<f64>,
}

impl Local {
    /// The rows that `identity` may see. `None` if the SQL process does not answer.
    pub(crate) async fn placement_rows(&self, identity: &Identity) -> Option<Vec<PlacementRow>> {
        if !self.main.shard.is_replicated() || self.main.shard.definitions().all().next().is_none() {
            return Some(Vec::new());
        }
        let copies = tokio::time::timeout(WAIT_MAX, self.views.get()?.labeled_copies()).await.ok()?.ok()?;

        let row = |PlacedCopy { name, kind, label, node, reason, state, lag_ms, .. }| {
            let lag_seconds = lag_ms.map(|lag_ms| lag_ms as f64 / 1000.0);
            PlacementRow { name, kind, members: label, node: node.0, reason, state, lag_seconds }
        };
        Some(copies.into_iter().filter(|copy| self.shows_copy(identity, copy)).map(row).collect())
    }

    /// Whether `identity` may see `copy`. As in SQL, the rules for the records of a table also apply to the table.
    fn shows_copy(&self, identity: &Identity, copy: &PlacedCopy) -> bool {
        let is_sink = copy.kind == DefinitionKind::Sink.to_string();
        let own = if is_sink { Resource::sink(&copy.definition) } else { Resource::view(&copy.definition) };
        let Some(topic) = &copy.topic else { return identity.describes(own) };

        // The same records have up to three names in access rules: the table, its topic, and for a topic of events the
        // category of its streams. A rule that denies any of them hides the row.
        let has_streams = self.main.shard.catalog().topic(topic).is_some_and(|topic| topic.settings.streams);
        let category = if has_streams && !topic.starts_with('_') { Resource::category(topic) } else { own };
        let names = [own, Resource::topic(topic), category];
        identity.allows_either(Operation::Describe, &names)
            || identity.describes(own) && !identity.denies(Operation::Describe, &names)
    }
}
