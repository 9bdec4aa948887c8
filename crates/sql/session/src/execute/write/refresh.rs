//! Computes a *scheduled view*, which is a materialized view with the option `refresh`. It is stored like a table that
//! only refreshes write. A refresh runs the whole query, and adds the difference from the stored rows to the
//! transaction.
//!
//! `CREATE`, `REFRESH` and the schedule all come here, so a refresh is an ordinary write:
//!
//! 1. It chooses the snapshot, and adds that position to the changes of the transaction. The commit therefore fails if the
//!    view is replaced meanwhile.
//! 2. It starts the query with the rights of the owner, and with the settings of a new session.
//! 3. It compares the rows with those at the snapshot, and writes the difference.
//! 4. It notes the topics that it has read, so that an erasure refuses the commit and later finds the view.
//!
//! An *erasure* permanently removes chosen records, and must also reach the views that have copied them.
//! `transaction.reads` collects the topics that the query has read (`reads.rs`). `writes.reads.add_topic` makes the
//! commit fail after a later erasure of a topic, and `add_view` stores these topics as the origin of the view. The
//! *snapshot* is a `Cut`: an LSN with the end offsets of the partitions. A *captured* table is one that a source copies
//! from another database.

mod columns;
pub(super) mod create;

use std::sync::Arc;

use datafusion::common::runtime::SpawnedTask;
use daybook_account::{Account, Interruption};
use daybook_auth::Identity;
use daybook_command::{AlterDefinition, DefinitionId, DefinitionRefusal, Derivation, DerivedFrom};
use daybook_handle::Cut;
use daybook_query::{SqlError, to_sql_error};
use daybook_sql_catalog::{CatalogItem, RefreshStatus};
use daybook_statement::QueryStatement;
use daybook_table::write::{RowReplacement, in_background};
use daybook_text::sqlstate;
use daybook_types::{Lsn, TimestampMs, TopicId};
use futures::TryStreamExt;

use self::columns::{stored_rows, with_comparisons};
use super::begin::write_snapshot;
use super::buffer::with_writes;
use super::plan::{Query, without_position};
use super::reads::{add_reads, begin_reads};
use super::table_change::apply_change;
use crate::authorize::row_security::refuse_stored_result;
use crate::context::define_error::refusal;
use crate::context::output::Rows;
use crate::context::settings::Settings;
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::query::{planned_rows, wait_for_query};
use crate::execute::scheduled_view::owner_name;
use crate::execute::session_state::SessionState;
use crate::plan::captured_columns::CapturedColumns;

/// The settings of the caller that decide only how long a statement waits, and for what.
const KEPT_SETTINGS: [&str; 2] = ["daybook.token", "daybook.wait_ms"];

/// A session that acts as the owner of a view. It gets its own rights and settings back when this value is dropped, so that
/// also holds for a statement that is cancelled.
struct AsOwner<'a> {
    session: &'a mut SessionState,
    identity: Identity,
    settings: Settings,
}

/// The caller must have checked the right to refresh the view. With `writes_all_rows`, unchanged rows get new records too.
pub(super) async fn refresh_view(
    session: &mut SessionState,
    id: DefinitionId,
    writes_all_rows: bool,
) -> Result<Answer, SqlError> {
    let planned = view_with_id(session, id)?;
    let query = query_of(session, &planned)?;
    {
        // If the caller's token asks for it, wait for the sources behind the query before the snapshot is chosen.
        let owner = AsOwner::begin(session, &planned)?;
        wait_for_query(owner.session, &query.kind, &query.statement, &[]).await.map_err(without_position)?;
    }

    begin_reads(&session.shared, &mut session.transaction);
    let snapshot = write_snapshot(session).await?;
    let time = TimestampMs(session.transaction.now_ms.unwrap_or_default());
    apply_change(session, Change::Annotate(RefreshStatus::success_changes(&planned.name, snapshot.lsn, time))).await?;
    let view = view_with_id(session, id)?;
    if view != planned {
        return Err(refusal(&DefinitionRefusal::Changed { name: view.name.clone() }));
    }

    CapturedColumns::read_by(std::iter::once(&view), &session.definitions()).check_at(snapshot.lsn, false)?;
    let rows = start_query(session, &view, &query).await?;
    let (inputs, read_at) = note_inputs(session, &view)?;

    let _watcher = interrupt_after_erasure(session, inputs, read_at);
    write_difference(session, view, rows, snapshot, writes_all_rows).await?;
    Ok(done("REFRESH MATERIALIZED VIEW"))
}

/// Interrupts the running statement if one of `inputs` is erased before the result is dropped.
///
/// A query can compute for hours without returning to the runtime, so its own task cannot watch for that.
fn interrupt_after_erasure(session: &SessionState, inputs: Vec<TopicId>, read_at: Lsn) -> SpawnedTask<()> {
    let mut erasures = session.shared.shard.watch_erasures();
    let statement = Account::current();
    SpawnedTask::spawn(async move {
        let is_erased = erasures.wait_for(|all| inputs.iter().any(|topic| all.last_of(*topic) > read_at)).await.is_ok();
        if let Some(statement) = statement.filter(|_| is_erased) {
            statement.interrupt(Interruption::InputErased);
        }
    })
}

fn view_with_id(session: &SessionState, id: DefinitionId) -> Result<Arc<CatalogItem>, SqlError> {
    let definitions = session.definitions();
    let view = definitions.by_id(id).and_then(|view| definitions.get(&view.name)).cloned();
    view.ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_TABLE, "the materialized view was dropped"))
}

/// The query with the present names of its inputs. It has a text, so another member can run it.
fn query_of(session: &SessionState, view: &CatalogItem) -> Result<Query, SqlError> {
    let definitions = session.definitions();
    definitions.check_columns(view)?;
    session.privileges.refuse_stopped(std::slice::from_ref(&view.name), &definitions)?;

    let select = definitions.spelled(&view.view()?.select);
    Ok(Query::new(QueryStatement::stored(&select).map_err(without_position)?))
}

/// The rights are checked before the first row, so the rows can be read after the session is itself again.
async fn start_query(session: &mut SessionState, view: &CatalogItem, query: &Query) -> Result<Rows, SqlError> {
    let owner = AsOwner::begin(session, view)?;
    let session = &mut *owner.session;
    let started = Box::pin(planned_rows(session, &query.kind, &query.statement, &[])).await;
    let (planned, rows) = started.map_err(without_position)?;

    refuse_stored_result(&planned.uses.restricted)?;
    add_reads(&session.privileges, &mut session.transaction, &planned.uses);
    Ok(rows)
}

/// Records from which topics the rows are derived. Returns them, and an entry that was applied before they were read.
fn note_inputs(session: &mut SessionState, view: &CatalogItem) -> Result<(Vec<TopicId>, Lsn), SqlError> {
    let reads = std::mem::take(&mut session.transaction.reads);
    if reads.outdated_view.is_some() {
        let message = "an erasure is building an input of the materialized view again";
        return Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, message).with_hint("run the statement again later"));
    }

    let mut from = DerivedFrom::default();
    reads.from.iter().for_each(|(topic, _, read_at)| from.add(topic, Derivation::Rows, read_at));
    let catalog = session.shared.shard.catalog();
    let topics = Vec::from_iter(from.iter().filter_map(|(topic, ..)| catalog.topic(topic)));

    let target = &view.table()?.topic;
    with_writes(&session.shared, &session.at, |writes| {
        topics.iter().for_each(|topic| writes.reads.add_topic(topic, reads.began_at));
        writes.reads.add_view(target, &from);
    });
    Ok((topics.iter().map(|topic| topic.id).collect(), reads.began_at))
}

async fn write_difference(
    session: &mut SessionState,
    mut view: Arc<CatalogItem>,
    (schema, mut rows): Rows,
    snapshot: Cut,
    writes_all_rows: bool,
) -> Result<(), SqlError> {
    // For example, a captured column has got another collation.
    if let Some(result) = view.result_table().and_then(|result| with_comparisons(result, &schema)) {
        let text = result.text(view.statement(), view.scope());
        let alter = AlterDefinition { kind: view.kind, name: view.name.clone(), text, uses: view.uses.clone() };
        apply_change(session, Change::Alter(alter)).await?;
        view = view_with_id(session, view.id)?;
    }

    let shared = Arc::clone(&session.shared);
    let table = view.table()?;
    let time = TimestampMs(session.transaction.now_ms.unwrap_or_default());
    let begun = with_writes(&shared, &session.at, |writes| {
        RowReplacement::begin(table, &shared.shard, writes, writes_all_rows, time)
    })?;

    let mut replacement = in_background(move || begun.read_old_keys(&snapshot)).await?;
    while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
        let batch = stored_rows(replacement.table(), &batch)?;
        with_writes(&shared, &session.at, |writes| replacement.add(&batch, writes))?;
    }
    with_writes(&shared, &session.at, |writes| replacement.finish(writes))
}

impl<'a> AsOwner<'a> {
    /// The result must not depend on who refreshes the view, so the owner gets the default settings.
    fn begin(session: &'a mut SessionState, view: &CatalogItem) -> Result<Self, SqlError> {
        let identity = session.shared.access.owner_of(view);
        let mut settings = Settings::new(owner_name(view), "", session.settings.wait());
        for name in KEPT_SETTINGS {
            settings.set(name, Some(session.settings.get(name)?))?;
        }
        settings.set("TimeZone", Some(view.view()?.time_zone()))?;
        // A temporary table of the caller must not take the place of an input.
        settings.set("search_path", Some("public, pg_temp"))?;

        let mut acting = Self { session, identity, settings };
        acting.exchange();
        Ok(acting)
    }

    fn exchange(&mut self) {
        std::mem::swap(&mut self.session.privileges.identity, &mut self.identity);
        std::mem::swap(&mut self.session.settings, &mut self.settings);
        self.session.plans.clear();
    }
}

impl Drop for AsOwner<'_> {
    fn drop(&mut self) {
        self.exchange();
    }
}
