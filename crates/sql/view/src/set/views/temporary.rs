//! Starts a *temporary view*: a materialized view that has no definition in the log, and exists only on this member.
//!
//! For example, a client subscribes to `SELECT shop, count(*) FROM orders GROUP BY shop`. That result must be updated
//! with each write, like a view, but is needed only while the client is connected. So the session calls `temporary_in`,
//! which plans the query with the row policies of the subscriber. It then connects the view to the tables and views
//! that it reads (its `upstreams`), and starts the same kind of job as for any other view. When the returned value is
//! dropped, the job ends and its files are removed.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::logical_expr::LogicalPlan;
use daybook_account::{Account, Owner};
use daybook_query::{SqlError, StoredQuery};
use daybook_table::Relation;

use super::{StateStart, Views};
use crate::read::handle::{TemporaryView, ViewHandle};
use crate::relation::links::Links;
use crate::store::state_dir::TEMPORARY;
use crate::types::definition::ViewDefinition;
use crate::types::read_columns::PresentColumns;

/// Gets a plan, and the relations that it reads from their topics.
type CheckPlan<'a> = &'a dyn Fn(&LogicalPlan, &[Arc<Relation>]) -> Result<(), SqlError>;

impl Views {
    /// Runs a SELECT as a view until the returned value is dropped. The view is first built from the log.
    pub fn temporary(&self, select: &str, skips_errors: bool) -> Result<TemporaryView, SqlError> {
        self.temporary_in("UTC", &StoredQuery::new(select), skips_errors, &|names| names, &|_, _| Ok(()))
    }

    /// Like [`Self::temporary`], in another time zone than UTC. `restrict` adds row policies to the resolver, and
    /// `check` can refuse the plan before it runs.
    pub fn temporary_in(
        &self,
        time_zone: &str,
        select: &StoredQuery,
        skips_errors: bool,
        restrict: crate::plan::compiled::Restrict<'_>,
        check: CheckPlan<'_>,
    ) -> Result<TemporaryView, SqlError> {
        // An erasure after this LSN ends the view, because it can have read the erased records.
        let started = self.inner.shard.applied();
        let definitions = self.definitions();
        let (mut compiled, _) = self.planner(Arc::clone(&definitions)).bind_through(select, time_zone, restrict)?;
        check(&compiled.plan, &compiled.inputs)?;
        // A temporary view is never planned again, so it could not follow a change in the order of an enum's values.
        if let Some(sorted) = compiled.enum_orders.keys().next() {
            let message = format!("this subscription cannot use the order of the enum \"{}\"", sorted.name);
            return Err(SqlError::unsupported(message).with_hint("create a materialized view, and subscribe to it"));
        }
        // The present ends of the event topics, up to which the view omits the events that are already deleted.
        compiled.hiding_cuts = compiled.present_hiding_cuts(&self.inner.shard)?;
        let compiled = self.checker().with_ordered_joins(compiled, &definitions)?;

        let (number, dir) = self.next_temporary();
        let name = format!("{TEMPORARY} {number}");
        let definition = ViewDefinition {
            name,
            select: select.text().to_owned(),
            retain: self.inner.options.retain,
            skips_errors,
            ..Default::default()
        };
        let shape = compiled.shape()?;
        let shared = self.inner.shared(&definition, &dir, shape.schema, shape.key, None);

        let mut set = self.inner.running.lock();
        let link =
            |name: &String| set.link(&shared, name, &definitions).ok_or_else(|| SqlError::unknown_relation(name));
        let upstreams = compiled.views.iter().map(|input| link(&input.name)).collect::<Result<Vec<_>, _>>()?;
        if let Some(absent) = upstreams.iter().find(|link| link.view.is_elsewhere()) {
            let message = absent.view.refusal(started).to_string();
            return Err(SqlError::new(daybook_text::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let columns = PresentColumns::of(Arc::clone(&compiled.tables), &definitions);
        shared.set_links(Links { upstreams, columns, ..Links::default() });
        set.link_temporary(&shared);

        let owner = Owner::TemporaryView { subscription: Account::current() };
        let start = StateStart {
            is_temporary: true,
            created: self.inner.shard.applied(),
            is_new: true,
            moved_to: BTreeSet::new(),
            is_successor: false,
            earlier_job: None,
        };
        let running = self.inner.run(start, definition, compiled, Arc::clone(&shared), dir, owner);
        set.ending.retain(|job| !job.is_finished());
        set.ending.extend(running.job);
        set.temporary.retain(|(_, shared)| shared.strong_count() > 0);
        set.temporary.push((started, Arc::downgrade(&shared)));
        drop(set);
        Ok(TemporaryView { handle: ViewHandle::new(shared) })
    }
}
