//! Builds the new version of a materialized view while the old one still answers queries.
//!
//! A view with a new query needs new state, and computing that can take hours. So the commit first creates a
//! *replacement*: a hidden view with the new query, under a temporary name. This file waits until all members that are
//! in sync have built it. `pending.rs` then proposes one entry that switches the name to the new state. If the
//! statement fails or is cancelled, the replacement is dropped, and the old view is unchanged.
//!
//! The `Draft` is the transaction's private copy of the catalog. A view `is_elsewhere` if only other members keep it,
//! and its progress is then known from their reports.
//!
//! Sinks need more care. One that upserts gets the difference between the old and the new result. One that
//! appends cannot correct what it has sent, so [`stop_appends`] makes the switch happen between two of its batches. A
//! *sink of events* appends to event streams, and stops before a row for which its query fails.
//!
//! A `Replacement` has the name of the `view`, and in `create` the definition with the temporary name. `shared.views`
//! is the runtime of the views on this member, and `shard` the handle through which changes are proposed to the log. A
//! proposal with `expected` is refused unless these definitions were last changed at the given LSNs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_command::ChangeDefinitions;
use daybook_handle::ShardClient;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_text::sqlstate;
use daybook_types::{Lsn, TimestampMs};
use daybook_view::{Draft, Replacement, SnapshotError};
use tokio::time::timeout;

use crate::context::define_error::{propose, refusal};
use crate::execute::pending::draft::{sees_view, view_in_message};
use crate::execute::refuse_data_loss::refuse_loss;
use crate::execute::session_state::SessionState;
use crate::execute::sink::sink_control;
use crate::read::view_progress;
use crate::scan::scan_error::snapshot_error;

/// How often the reports of the other members are checked.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// A replacement is ready when it reaches the end of the log within this time.
const LAG_MAX: Duration = Duration::from_secs(1);

/// How long a commit waits for a sink that appends.
const DELIVERY_WAIT_MAX: Duration = Duration::from_secs(30);

/// Replacements that are in the log. Those that remain are removed with this value, also if the statement is cancelled.
pub(super) struct Building {
    shard: ShardClient,
    runtime: tokio::runtime::Handle,
    pub replacements: Vec<Replacement>,
    pub created: Lsn,
}

/// Returns when all members that are in sync can switch without a delay.
pub(super) async fn build_replacements(
    session: &mut SessionState,
    replacements: Vec<Replacement>,
) -> Result<Building, SqlError> {
    refuse_loss(session, &replacements).await?;
    // The proposal runs in its own task. If the statement is cancelled meanwhile, a `Building` is still made and
    // dropped, which removes the replacements from the log.
    let started =
        tokio::spawn(Building::start(session.writing_shard(), session.shared.definitions(), replacements)).await;
    let building = started.map_err(|error| SqlError::internal(error.to_string()))??;

    for replacement in &building.replacements {
        wait_until_built(session, replacement).await?;
    }

    // Retention can have removed records between the first check and the time at which the replacement read them, so
    // the check is repeated. For a view on other members, this member cannot see whether that has happened.
    let has_missed = |new: &Replacement| {
        session.shared.views.view(&new.create.name).is_some_and(|view| view.has_missed_input() || view.is_elsewhere())
    };
    if building.replacements.iter().any(has_missed) {
        refuse_loss(session, &building.replacements).await?;
    }
    Ok(building)
}

/// Waits until the sinks that append the rows of a replaced view are between two batches, and keeps them there.
///
/// The old and the new view can have different rows for one batch, so a sink could not continue it after the switch.
///
/// A sink of events whose query has failed cannot deliver anything, so nothing waits for it. The replacement only has to
/// know which of its rows follow the last delivered batch. The sink then appends those, which include the failed ones.
pub(super) async fn stop_appends(
    session: &mut SessionState,
    draft: &Draft,
    building: &Building,
) -> Result<(), SqlError> {
    let SessionState { shared, privileges, .. } = session;
    let shard = &shared.shard;
    let sinks = draft.rebuilt_appends();
    let replacement_of = |view: &String| building.replacements.iter().find(|replacement| replacement.view == *view);
    let not_ready = |sink: &str| {
        let named = view_in_message(privileges, draft.base(), sink);
        let message = format!("{named} has not delivered the rows of its present query, so nothing was changed");
        SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(
            "daybook.sinks has its state; resume it or repair its target, and run the statement again, or else drop the sink",
        )
    };
    let views = &shared.views;
    let has_stopped = |sink: &str, view: &str| {
        let sink = draft.base().get(sink).and_then(|stored| stored.sink().ok());
        sink.is_some_and(|sink| sink.appends_events()) && views.is_stalled_or_failing(view)
    };

    // First, each sink must deliver everything up to now. The new view then knows which of its rows follow the position
    // of the sink.
    for (sink, view) in &sinks {
        let control = sink_control(shared)?;
        let stopped = async {
            while !has_stopped(sink, view) {
                tokio::time::sleep(REPORT_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = stopped => {}
            delivered = timeout(DELIVERY_WAIT_MAX, control.wait(sink, shard.applied())) => {
                delivered.map_err(|_| not_ready(sink))??;
            }
        }
    }

    let deadline = Instant::now() + DELIVERY_WAIT_MAX;
    // Then an entry announces the switch to all members, and we wait until the sinks are between two batches. The
    // announcement expires, so that the sinks continue if this statement never finishes.
    let until = TimestampMs(shard.now().0 + 2 * DELIVERY_WAIT_MAX.as_millis() as i64);
    let changes = Vec::from_iter(sinks.iter().filter_map(|(_, view)| Some(replacement_of(view)?.announcement(until))));
    if changes.is_empty() {
        return Ok(());
    }
    let command = ChangeDefinitions { expected: building.expected().collect(), changes };
    let applied = shard.propose(command).await.map_err(|error| propose(&error))?;
    applied.answer.map_err(|error| refusal(&error))?;
    shard.wait_applied(applied.lsn).await;

    for (sink, view) in &sinks {
        while replacement_of(view).is_some_and(|new| views.awaits_sink(&new.create.name, has_stopped(sink, view))) {
            if Instant::now() >= deadline {
                return Err(not_ready(sink));
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }
    Ok(())
}

/// For a commit whose views cannot be built in advance. Fails if a sink appends the rows of one of them.
pub(super) fn refuse_rebuilt_appends(session: &SessionState, draft: &Draft) -> Result<(), SqlError> {
    let Some((sink, _)) = draft.rebuilt_appends().pop() else { return Ok(()) };
    let named = view_in_message(&session.privileges, draft.base(), &sink);
    let message = format!("the change would compute rows again that {named} has already appended to its target");
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("replace its input in a transaction that creates and truncates no table, or first drop the sink"))
}

/// Waits until this member has kept each state that the committed `draft` has replaced, so that its sinks continue after a
/// crash.
pub(super) async fn wait_for_switches(session: &mut SessionState, draft: &Draft) {
    let deadline = Instant::now() + session.settings.wait();
    while draft.base().sinks().next().is_some() && session.shared.views.is_switching() && Instant::now() < deadline {
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}

async fn wait_until_built(
    session: &mut SessionState,
    Replacement { view: name, create, .. }: &Replacement,
) -> Result<(), SqlError> {
    let shard = session.shared.shard.clone();
    let views = session.shared.views.clone();
    let dropped = || refusal(&daybook_command::DefinitionRefusal::Changed { name: create.name.clone() });
    let view = views.view(&create.name).ok_or_else(dropped)?;
    if view.is_elsewhere() {
        return wait_until_built_elsewhere(session, name, &create.name).await;
    }

    let built = async {
        loop {
            match view.wait(shard.applied(), LAG_MAX).await.and_then(|()| view.check_rows()) {
                Ok(()) if views.building_member(&create.name).is_none() => return Ok(()),
                Ok(()) | Err(SnapshotError::NotYet { .. }) => tokio::time::sleep(REPORT_INTERVAL).await,
                Err(error) => return Err(error),
            }
        }
    };
    let notices = if sees_view(&session.privileges, &session.definitions(), name) {
        session.at.notices.clone()
    } else {
        Default::default()
    };
    let Err(cause) = view_progress::report_until(&view, &notices, built).await else { return Ok(()) };

    let message = format!(
        "the replacement of {} has failed, so nothing was changed",
        view_in_message(&session.privileges, &session.definitions(), name)
    );
    let error = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    // The cause can quote a value from the inputs of any definition of the transaction.
    let is_shown = session.privileges.identity.is_administrator();
    Err(if is_shown {
        error.with_detail(snapshot_error(&cause).message)
    } else {
        error.with_hint("run its query to see the cause")
    })
}

async fn wait_until_built_elsewhere(session: &mut SessionState, name: &str, replacement: &str) -> Result<(), SqlError> {
    let views = session.shared.views.clone();
    while views.building_member(replacement).is_some() {
        tokio::time::sleep(REPORT_INTERVAL).await;
    }

    let failing_rows =
        || views.any_other_copy(replacement, |copy| copy.has_failing_rows).then(|| "it has failing rows".to_owned());
    let Some(cause) = views.failure_elsewhere(replacement).or_else(failing_rows) else { return Ok(()) };
    let message = format!(
        "the replacement of {} has failed, so nothing was changed",
        view_in_message(&session.privileges, &session.definitions(), name)
    );
    Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail(cause)
        .with_hint("check its members in daybook.placements, or run its query to see the cause"))
}

impl Building {
    /// Takes the place of replacements with the same names, whose statement then fails if it is still running.
    async fn start(
        shard: ShardClient,
        mut definitions: Arc<SqlCatalog>,
        replacements: Vec<Replacement>,
    ) -> Result<Self, SqlError> {
        let mut changes = Vec::new();
        for replacement in &replacements {
            if replacement.is_left_in(&definitions) {
                definitions
                    .change(&replacement.removal(), Lsn(0), Default::default())
                    .map_err(|error| refusal(&error))?;
                changes.push(replacement.removal());
            }
        }
        changes.extend(replacements.iter().flat_map(Replacement::creation));

        let applied =
            shard.propose(ChangeDefinitions { expected: vec![], changes }).await.map_err(|error| propose(&error))?;
        applied.answer.map_err(|error| refusal(&error))?;
        shard.wait_applied(applied.lsn).await;
        Ok(Self { shard, runtime: tokio::runtime::Handle::current(), replacements, created: applied.lsn })
    }

    /// The condition under which the temporary names still belong to these replacements.
    pub fn expected(&self) -> impl Iterator<Item = (String, Lsn)> {
        self.replacements.iter().map(|replacement| (replacement.create.name.clone(), self.created))
    }
}

impl Drop for Building {
    fn drop(&mut self) {
        let removal = |(expected, replacement): (_, &Replacement)| ChangeDefinitions {
            expected: vec![expected],
            changes: vec![replacement.removal()],
        };
        let removals: Vec<_> = self.expected().zip(&self.replacements).map(removal).collect();
        let shard = self.shard.clone();

        // If this fails, they remain until they are dropped or the statement is repeated.
        if !removals.is_empty() {
            self.runtime.spawn(async move { drop(shard.propose_all(removals).await) });
        }
    }
}
