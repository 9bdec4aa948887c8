//! Waits until sources have copied everything that their databases had committed when the statement began.
//!
//! An application that writes to PostgreSQL and then reads from Daybook gets no token for its write. To see it, the
//! application runs `WAIT FOR SOURCE`, or sets `daybook.token` to [`SOURCES_TOKEN`], after which each query waits for
//! the sources behind its inputs.
//!
//! With the token, errors name only the relation in the statement, unless the user may see the status of sources.
//!
//! A source works in *rounds* for this: it asks its database where the log of changes ends, and has *caught up* when it
//! has stored everything before that point. The answer (`CaughtUp`) has the LSN of that moment, and lists the
//! `unfinished` tables: those that are still being copied, and those that an error has *stopped*. Sources run on the
//! leader, so this member must then also apply that LSN.
//!
//! A *token* normally names the LSN of a write that a query must see. A table that a source copies is *captured*.
//! `transaction.snapshot` is the position at which a transaction reads, which its first query fixes.
//! `transaction.sources` has the answers for which it has waited before that. `session.reads.seen` and
//! `shared.awaited_sources` record the LSN before which no later query may read the data of a source, for one session
//! and for the whole member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use daybook_auth::{Operation, Resource};
use daybook_command::DefinitionKind;
use daybook_connector_statements::source::{CaughtUp, Polled, SourceControl, SourceState, SourceTable};
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_text::sqlstate;
use daybook_types::Lsn;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::lookup::{explained, refuse_mirror, source_control};
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::Readable;
use crate::context::engine_context::EngineContext;
use crate::context::seen_changes::Seen;
use crate::context::settings::Settings;
use crate::execute::answer::Answer;
use crate::execute::open_transaction::Transaction;
use crate::execute::session_state::SessionState;
use crate::execute::source::results::waited;
use crate::plan::inputs::Uses;
use crate::read::choose_read_lsn::SOURCES_TOKEN;

/// The pause before the next request, while a table is copied or no leader answers.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How often a statement checks whether a table or a view has processed the changes of a source.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(20);

/// The longest wait for a relation that lacks the values of a column which has changed in the database. A source that
/// has caught up soon declares these values complete, unless their table is stopped.
const VALUES_WAIT_MAX: Duration = Duration::from_secs(1);

/// By the name of a source: its topics that a statement reads, each with the relation in the statement that leads to it.
type Inputs = BTreeMap<String, BTreeMap<String, String>>;

/// When a statement began to wait, and how long it may.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    pub since: Instant,
    pub limit: Duration,
}

/// What a statement waits for.
#[derive(Debug)]
pub(super) enum Obstacle {
    Source(SourceState),
    Table(SourceTable),
    Leader(SqlError),
    /// This member has not applied the entries of the source.
    Log(Lsn),
}

/// `WAIT FOR SOURCE`. It waits for all copies, but only counts the stopped tables.
pub(crate) async fn wait_for_database(
    session: &mut SessionState,
    name: &str,
    limit: Duration,
) -> Result<Answer, SqlError> {
    refuse_mirror(&session.shared, name, "WAIT FOR SOURCE")?;
    let deadline = Instant::now() + limit;
    let caught_up = wait_for_tables(&session.privileges, name, limit, |table| !table.is_stopped()).await?;
    require_in_queries(&session.shared, name, caught_up.lsn, deadline).await;

    if session.transaction.snapshot.is_some() {
        let notice = SqlError::new(sqlstate::WARNING, "this transaction continues to read an earlier state");
        session.at.notices.push(notice.with_hint("wait before the first query of the transaction"));
    } else if session.transaction.keeps_snapshot() {
        session.transaction.sources.insert(name.to_owned(), caught_up.clone());
    }
    session.last_lsn = Some(caught_up.lsn);
    waited(&caught_up, session.shared.shard.token(caught_up.lsn).to_string())
}

/// Makes all later queries on this member include the changes of a source up to `lsn`. Normally, a query may omit a
/// large change of a source that its inputs are still processing.
///
/// If a table or a view were still processing these changes, the queries of all other sessions would then wait for it. So
/// this first waits for those relations, until `deadline` at most.
pub(super) async fn require_in_queries(shared: &EngineContext, source: &str, lsn: Lsn, deadline: Instant) {
    let definitions = shared.definitions();
    let Some(source) = definitions.get(source) else { return };
    let reads_source = |name: &str| {
        definitions.captured_inputs(name).iter().any(|table| source.connector_name() == Some(table.source.as_str()))
    };

    let values_deadline = deadline.min(Instant::now() + VALUES_WAIT_MAX);
    for relation in shared.views.with_tables() {
        let has_time = || Instant::now() < if relation.awaits_source() { values_deadline } else { deadline };
        while relation.is_working_toward(lsn) && reads_source(&relation.name()) && has_time() {
            let mut reached = relation.lsn();
            let _ = timeout(PROGRESS_INTERVAL, reached.wait_for(|reached| *reached >= lsn)).await;
        }
    }
    shared.awaited_sources.note(source.id, lsn);
}

/// Like `catch_up_source`, for a statement that may name the source in its error.
pub(crate) async fn wait_for_tables(
    privileges: &Privileges,
    name: &str,
    limit: Duration,
    is_needed: impl Fn(&SourceTable) -> bool,
) -> Result<CaughtUp, SqlError> {
    let patience = Patience { since: Instant::now(), limit };
    catch_up_source(&privileges.shared, name, patience, is_needed).await?.map_err(|obstacle| {
        blocked_error(
            privileges,
            &format!("source \"{name}\" has not caught up with its database"),
            &obstacle,
            patience,
        )
    })
}

/// Whether queries must call `wait_for_inputs`.
pub(crate) fn has_sources_token(settings: &Settings) -> bool {
    settings.token() == SOURCES_TOKEN
}

/// Waits for the sources behind a query. Afterwards this member has applied their entries.
pub(crate) async fn wait_for_inputs(session: &mut SessionState, uses: &Uses) -> Result<(), SqlError> {
    let topics = Vec::from_iter(uses.reads.iter().filter_map(|read| match read {
        Readable::Topic(topic) => Some(topic.clone()),
        _ => None,
    }));
    if session.transaction.snapshot.is_some() {
        return check_snapshot(
            &session.transaction,
            &source_inputs(&session.shared, &session.definitions(), &uses.definitions, &topics)?,
        );
    }

    let reached = wait_for_sources(session, &uses.definitions, &topics, session.settings.wait()).await?;
    if session.transaction.keeps_snapshot() {
        session.transaction.sources.extend(reached);
    }
    Ok(())
}

/// Waits for the sources behind these definitions and topics. Returns what each of them has reached.
pub(crate) async fn wait_for_sources(
    session: &mut SessionState,
    definitions: &[String],
    topics: &[String],
    limit: Duration,
) -> Result<BTreeMap<String, CaughtUp>, SqlError> {
    let patience = Patience { since: Instant::now(), limit };
    let mut reached = BTreeMap::new();
    for (source, relations) in source_inputs(&session.shared, &session.definitions(), definitions, topics)? {
        let caught_up =
            catch_up_source(&session.shared, &source, patience, |table| relations.contains_key(&table.topic)).await?;
        let caught_up = caught_up.map_err(|obstacle| {
            let of_table = if let Obstacle::Table(table) = &obstacle { relations.get(&table.topic) } else { None };
            let relation = of_table.or(relations.values().next()).map_or("", String::as_str);
            blocked_error(&session.privileges, &lacks_changes(relation), &obstacle, patience)
        })?;
        relations.keys().for_each(|topic| session.reads.seen.note(topic, Seen::up_to(caught_up.lsn)));
        reached.insert(source, caught_up);
    }

    // The source may have found meanwhile that a table was dropped.
    source_inputs(&session.shared, &session.definitions(), definitions, topics).map(|_| reached)
}

/// Waits until the source has caught up, and no table that `is_needed` is being copied or stopped.
pub(super) async fn catch_up_source(
    shared: &EngineContext,
    name: &str,
    patience: Patience,
    is_needed: impl Fn(&SourceTable) -> bool,
) -> Result<Result<CaughtUp, Obstacle>, SqlError> {
    let control = source_control(shared)?;
    let shard = shared.shard.clone();
    let mut obstacle = Obstacle::Source(SourceState::Streaming);
    let attempts = async {
        let caught_up = ask_until_reached(&*control, name, patience.since, is_needed, &mut obstacle).await?;
        obstacle = Obstacle::Log(caught_up.lsn);
        shard.wait_applied(caught_up.lsn).await;
        Some(caught_up)
    };
    let caught_up = timeout_at(patience.since + patience.limit, attempts).await;
    Ok(caught_up.ok().flatten().ok_or(obstacle))
}

/// A transaction cannot wait after its first query, because all its statements read the same state.
fn check_snapshot(transaction: &Transaction, inputs: &Inputs) -> Result<(), SqlError> {
    for (source, relations) in inputs {
        let reached = transaction.sources.get(source);
        let has = |topic: &String| {
            reached.is_some_and(|reached| reached.unfinished.iter().all(|table| table.topic != *topic))
        };
        if let Some((_, relation)) = relations.iter().find(|(topic, _)| !has(topic)) {
            let message = format!("{}: the transaction began to read without waiting for it", lacks_changes(relation));
            return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message)
                .with_hint("read it in the first query of the transaction, or begin with WAIT FOR SOURCE"));
        }
    }
    Ok(())
}

/// Fails for a table that no source captures any longer.
fn source_inputs(
    shared: &EngineContext,
    definitions: &SqlCatalog,
    names: &[String],
    topics: &[String],
) -> Result<Inputs, SqlError> {
    let mut inputs = Inputs::new();
    let mut add = |source: String, topic: &str, relation: &str| {
        inputs.entry(source).or_default().entry(topic.to_owned()).or_insert_with(|| relation.to_owned());
    };

    let mut seen = BTreeSet::new();
    for relation in names {
        let mut ahead = vec![relation];
        while let Some(name) = ahead.pop() {
            let Some(item) = definitions.get(name).filter(|_| seen.insert(name)) else { continue };
            // A token does not wait for the next refresh of a view, so it need not wait for the inputs either.
            if item.is_scheduled() {
                continue;
            }
            ahead.extend(definitions.inputs_of(item).map(|input| &input.name));

            if let Some(table) = item.captured() {
                let source = definitions.source_of(table).filter(|_| !table.is_missing);
                add(source.ok_or_else(|| not_captured(relation))?.name.clone(), &table.topic, relation);
            } else if item.kind == DefinitionKind::Table
                && let Ok(table) = item.table()
                && let Some(source) = shared.shard.capturing_source(table.topic.clone())
            {
                add(source, &table.topic, relation);
            }
        }
    }

    for topic in topics {
        if let Some(source) = shared.shard.capturing_source(topic.clone()) {
            add(source, topic, topic);
        }
    }
    Ok(inputs)
}

pub(super) fn blocked_error(privileges: &Privileges, what: &str, obstacle: &Obstacle, patience: Patience) -> SqlError {
    let (cause, detail) = match obstacle {
        Obstacle::Source(SourceState::Streaming) => ("the source is behind".to_owned(), None),
        Obstacle::Source(state) => (format!("the source is {}", state.name()), explained(state)),
        Obstacle::Table(table) => {
            let reason = table.stop.as_ref().map(|stop| format!(": {}. {}", stop.reason, stop.remedy));
            let state = if table.is_stopped() { "stopped" } else { "still being copied" };
            (
                format!("a table is {state}"),
                Some(format!("it is the table {}{}", table.name, reason.unwrap_or_default())),
            )
        }
        Obstacle::Leader(error) => (error.message.clone(), None),
        Obstacle::Log(lsn) => (format!("this member has not reached LSN {lsn}"), None),
    };

    let error = if obstacle.needs_operator() {
        SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("{what}: {cause}"))
            .with_hint("daybook.sources and daybook.source_tables have the details")
    } else {
        SqlError::new(sqlstate::QUERY_CANCELED, format!("{what} after {} ms: {cause}", patience.limit.as_millis()))
            .with_hint("use TIMEOUT or daybook.wait_ms to wait longer; daybook.sources shows the lag")
    };
    let sees_sources = privileges.permits(Operation::Describe, Resource::CLUSTER);
    SqlError { detail: detail.filter(|_| sees_sources), ..error }
}

impl Obstacle {
    /// Whether waiting cannot help.
    pub fn needs_operator(&self) -> bool {
        match self {
            Self::Source(state) => matches!(state, SourceState::Paused | SourceState::Stopped { .. }),
            Self::Table(table) => table.is_stopped(),
            Self::Leader(_) | Self::Log(_) => false,
        }
    }
}

/// Keeps `obstacle` current, because the caller can cancel this. Returns `None` if it needs an operator.
async fn ask_until_reached(
    control: &dyn SourceControl,
    name: &str,
    mut since: Instant,
    is_needed: impl Fn(&SourceTable) -> bool,
    obstacle: &mut Obstacle,
) -> Option<CaughtUp> {
    loop {
        *obstacle = match control.catch_up(name, since.elapsed()).await {
            Ok(Polled::Reached(caught_up)) => {
                let needed = caught_up.unfinished.iter().filter(|table| is_needed(table));
                let Some(table) = needed.max_by_key(|table| table.is_stopped()) else { return Some(caught_up) };

                // Only a later round can find that the copy has ended.
                since = Instant::now();
                Obstacle::Table(table.clone())
            }
            // The source does not answer while it copies a table in one transaction.
            Ok(Polled::NotYet(SourceState::Copying)) if matches!(obstacle, Obstacle::Table(_)) => continue,
            Ok(Polled::NotYet(state)) => Obstacle::Source(state),
            Err(error) => Obstacle::Leader(error),
        };

        if obstacle.needs_operator() {
            return None;
        }
        if !matches!(obstacle, Obstacle::Source(SourceState::Copying | SourceState::Streaming)) {
            sleep(RETRY_PAUSE).await;
        }
    }
}

fn lacks_changes(relation: &str) -> String {
    format!("\"{relation}\" has not caught up with its database")
}

fn not_captured(relation: &str) -> SqlError {
    let message = format!("{}: a table is no longer captured", lacks_changes(relation));
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("to read its last rows, run the statement without the token")
}
