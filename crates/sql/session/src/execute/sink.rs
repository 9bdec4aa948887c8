//! Executes the statements for sinks: `ALTER`, `DROP`, `WAIT FOR` and `VERIFY`. `sink/create.rs` has `CREATE`.
//!
//! A sink continuously sends a table, a view or a query to another system, its *target*. A statement checks the rights
//! and the target, and stores the sink as a definition in the log. The sink runtime then notices the change, and does
//! the work. A sink with a query has a hidden materialized view that computes it.
//!
//! A sink and that view are created in one entry, and dropped in one entry.
//!
//! A row that the target refuses is *parked*, and the sink continues with other keys. `RETRY` sends parked rows again,
//! and `SKIP` discards them. `FINISH` ends a move to the target: it waits until everything is delivered, passes the
//! counters of identity columns on, and pauses the sink. A *connection* is a named object with the target's address and
//! credentials.
//!
//! `SinkControl` is the interface to that runtime. In a stored definition, `uses` names the definitions that it depends
//! on, and `altered` is the LSN of its last change. A proposal that has this LSN in `expected` is refused after a
//! concurrent change. A *token* names the LSN of a write. The special token `sources` means everything that the
//! databases which Daybook copies (*captures*) have committed.

pub(crate) mod create;
pub(crate) mod results;
mod tables;

use std::sync::Arc;
use std::time::Duration;

use datafusion::scalar::ScalarValue;
use daybook_auth::{Operation, Resource};
use daybook_command::{AlterDefinition, ChangeDefinitions, DefinitionChange, DefinitionKind, DropDefinition};
use daybook_connector_statements::sink::{
    CHECK_OPTION, SinkAction, SinkAlteration, SinkControl, SinkDefinition, SinkInput, SinkStatement, SinkStatus,
    Verification, WaitToken,
};
use daybook_handle::connection_name;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, query_of_sink, used_connection};
use daybook_text::sqlstate;
use daybook_types::Lsn;
use tokio::time::Instant;

use self::create::{create_sink, replace_sink};
use self::results::{verified, waited};
use self::tables::{check_sink_tables, wait_for_source_of_sink, warnings_about_tables, with_bound_options};
use super::connection::{authorize_address, connection_kinds};
use super::create_and_drop::check_select;
use super::open_transaction::definition_change::Change;
use super::owner::check_new_text;
use super::pending::change_together;
use super::placement::explain_placement;
use super::proposal::propose_changes;
use super::source::STORED_SECRET;
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::Readable;
use crate::context::define_error::{permission_denied, propose, refusal};
use crate::context::engine_context::EngineContext;
use crate::execute::answer::{Answer, done};
use crate::execute::session_state::SessionState;
use crate::execute::source::counters::counters_of_sink;
use crate::execute::source::verify::refuse_missed_changes;
use crate::execute::source::wait::{has_sources_token, wait_for_sources};
use crate::plan::catalog::sinks::shown_error;
use crate::read::choose_read_lsn::{SOURCES_TOKEN, token_lsn};
use crate::read::slow_input::name_slow_input;

pub(crate) async fn execute_sink(
    session: &mut SessionState,
    statement: &SinkStatement,
    parameters: &[ScalarValue],
) -> Result<Answer, SqlError> {
    let SinkStatement { name, action } = statement;
    match action {
        SinkAction::Create { .. } | SinkAction::Drop { .. } | SinkAction::Wait { .. } => {}
        SinkAction::Verify { repair: false } => {}
        _ => session.transaction.refuse_in_transaction("this statement about a sink")?,
    }

    let existing = session.definitions().get(name).map(|found| found.kind);
    match action {
        SinkAction::Create { if_not_exists: true, .. } if existing == Some(DefinitionKind::Sink) => {
            Ok(with_notices("CREATE SINK", &[format!("sink \"{name}\" already exists, skipping")]))
        }
        SinkAction::Create { definition, or_replace: true, .. } if existing == Some(DefinitionKind::Sink) => {
            Ok(with_notices("CREATE SINK", &replace_sink(session, definition).await?))
        }
        SinkAction::Create { definition, .. } => {
            Ok(with_notices("CREATE SINK", &create_sink(session, definition).await?))
        }
        SinkAction::Alter(alteration) => {
            let (stored, old) = defined_sink(&session.definitions(), name)?;
            let has_new_options = matches!(alteration, SinkAlteration::Set(_) | SinkAlteration::Reset(_));
            let new = altered_sink(&session.shared, &session.definitions(), &old, alteration)?;
            // The server pauses sinks in a copy, and when a standby takes over. RESUME ends that pause too.
            let resume = stored.end_of_server_pause().filter(|_| matches!(alteration, SinkAlteration::Resume));
            Ok(with_notices("ALTER SINK", &alter_sink(session, &stored, &new, has_new_options, resume).await?))
        }
        SinkAction::Drop { if_exists: true } if existing.is_none() => {
            Ok(with_notices("DROP SINK", &[format!("sink \"{name}\" does not exist, skipping")]))
        }
        SinkAction::Drop { .. } => drop_sink(session, name).await.map(|()| done("DROP SINK")),
        SinkAction::Retry(id) => {
            let control = audited_control(&session.privileges, &session.definitions(), "retry_parked_rows", name)?;
            Ok(done(&format!("RETRY {}", control.retry(name, *id).await?)))
        }
        SinkAction::Skip(id) => {
            let control = audited_control(&session.privileges, &session.definitions(), "skip_parked_rows", name)?;
            Ok(done(&format!("SKIP {}", control.skip(name, *id).await?)))
        }
        SinkAction::Finish { timeout } => {
            let notices = finish_sink(session, name, timeout.unwrap_or(session.settings.wait())).await?;
            Ok(with_notices("ALTER SINK", &notices))
        }
        SinkAction::Verify { repair } => {
            let control = audited_control(
                &session.privileges,
                &session.definitions(),
                if *repair { "repair_sink" } else { "verify_sink" },
                name,
            )?;
            verified(&control.verify(name, *repair).await?)
        }
        SinkAction::Wait { token, timeout } => {
            let started = Instant::now();
            let timeout = timeout.unwrap_or(session.settings.wait());
            let lsn = awaited_lsn(session, name, token, parameters, timeout).await?;
            waited(lsn, wait_for_sink(session, name, lsn, started, timeout).await?.parked_rows)
        }
    }
}

/// Returns `old` with the alteration applied. If the result uses a connection, the options that a connection supplies,
/// such as the address and the credentials, are removed unless the statement has just set them.
fn altered_sink(
    shared: &EngineContext,
    definitions: &SqlCatalog,
    old: &SinkDefinition,
    alteration: &SinkAlteration,
) -> Result<SinkDefinition, SqlError> {
    // The hidden view of a sink that appends keeps only the rows that are not delivered yet.
    let has_outbox = old.requires_appends() && definitions.get(&old.view_name()).is_some();
    if has_outbox && matches!(alteration, SinkAlteration::Reload) {
        return Err(SqlError::unsupported(format!(
            "sink \"{}\" does not keep the rows that it has appended",
            old.name
        ))
        .with_hint("to send all rows again, drop the sink and create it again"));
    }

    let mut new = old.altered(alteration, (shared.options.sink_tuning_options)(&old.kind))?;
    if let SinkAlteration::Set(given) = alteration
        && new.connection.is_some()
    {
        let is_fixed = |name: &str| connection_kinds(shared, &old.kind).any(|kind| kind.has_option(name));
        new.options.retain(|name, _| given.contains(name) || !is_fixed(name));
    }
    refuse_lost_position(shared, definitions, old, &new)?;
    Ok(new)
}

/// Fails if `new` has the same target as `old`, but would look for its position elsewhere.
fn refuse_lost_position(
    shared: &EngineContext,
    definitions: &SqlCatalog,
    old: &SinkDefinition,
    new: &SinkDefinition,
) -> Result<(), SqlError> {
    let Some(option) = (shared.options.sink_position_option)(&old.kind) else { return Ok(()) };
    // A later check reports a connection that does not exist.
    let [before, after] = [old, new].map(|sink| {
        let stored = definitions.connection(sink.connection.as_ref()?).ok()?;
        stored.connection().ok()
    });
    option.check_change((old, before), (new, after))
}

/// New options can direct rows and secrets to another location, so they need the same rights as a new sink.
async fn alter_sink(
    session: &mut SessionState,
    stored: &CatalogItem,
    sink: &SinkDefinition,
    has_new_options: bool,
    preceding: Option<DefinitionChange>,
) -> Result<Vec<String>, SqlError> {
    let sink = &with_bound_options(session, sink);
    let mut uses = stored.uses.clone();
    uses.retain(|used| used_connection(stored).is_none_or(|former| *used != connection_name(former)));
    uses.extend(sink.connection.as_deref().map(connection_name));

    let alter = AlterDefinition {
        kind: stored.kind,
        name: sink.name.clone(),
        text: stored.text_with(&sink.stored_text(session.shared.options.secret_keys())?, &sink.scope),
        uses,
    };

    let mut warnings = Vec::new();
    let mut owners = Vec::new();
    if has_new_options {
        check_sink(session, sink)?;
        owners = check_new_text(&session.privileges, &session.definitions(), stored, &alter)?;
        let definitions = Arc::clone(session.definitions().stored());
        warnings = sink_control(&session.shared)?.check(sink, definitions).await.map_err(without_position)?;
        warnings.extend(sink.has_stored_secret().then(|| STORED_SECRET.to_owned()));
        warnings.extend(warnings_about_tables(&session.privileges, &session.definitions(), sink));
    }

    let changes = preceding.into_iter().chain([DefinitionChange::Alter(alter)]).chain(owners).collect();
    change_sink(session, vec![(sink.name.clone(), stored.altered)], changes).await?;
    Ok(warnings)
}

/// Completes a move to the target. Returns notices. After an error, the sink still runs.
async fn finish_sink(session: &mut SessionState, name: &str, timeout: Duration) -> Result<Vec<String>, SqlError> {
    let control = audited_control(&session.privileges, &session.definitions(), "finish_sink", name)?;
    let (stored, sink) = defined_sink(&session.definitions(), name)?;
    let refused = |cause: &str| {
        SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("cannot finish sink \"{name}\": {cause}"))
    };
    if sink.paused || stored.is_paused_by_server() {
        return Err(refused("it is paused").with_hint("if it has not finished yet, run ALTER SINK … RESUME first"));
    }
    session.privileges.refuse_stopped(std::slice::from_ref(&sink.name), &session.definitions())?;

    let started = Instant::now();
    session.shared.shard.catch_up().await.map_err(|error| propose(&error))?;
    let lsn = lsn_of_sources(session, name, timeout).await?;
    let status = wait_for_sink(session, name, lsn, started, timeout).await?;
    if status.parked_rows > 0 {
        return Err(refused("it has parked rows")
            .with_hint("daybook.parked_rows has the reasons; correct them, and run ALTER SINK … RETRY"));
    }
    // A sink can continue although its target lacks some values. It then says so in `last_error`, and the move is not
    // complete.
    if let Some(error) = status.last_error {
        return Err(refused(&shown_error(&session.names(), &sink, error)));
    }

    // These comparisons repair nothing, so the timeout may interrupt them. It must not interrupt the later steps, which
    // change the target and the sink.
    let comparisons = async {
        refuse_missed_changes(session, &sink).await?;
        verify_target(control.as_ref(), &sink).await
    };
    let compared = tokio::time::timeout_at(started + timeout, comparisons).await;
    let Verification { missing, different, extra, .. } = compared.map_err(|_| {
        let message = format!("the rows of sink \"{name}\" are not verified after {} ms", timeout.as_millis());
        SqlError::new(sqlstate::QUERY_CANCELED, message)
            .with_detail("the sink has caught up, and is not paused")
            .with_hint("FINISH reads the whole target; repeat it with a longer TIMEOUT")
    })??;
    if missing + different + extra > 0 {
        let cause = format!("its target has {missing} missing, {different} different and {extra} extra rows");
        return Err(refused(&cause).with_hint(
            "VERIFY SINK shows them; VERIFY SINK … REPAIR writes the missing and different rows, and deletes the extra \
             ones; if the target may differ, for example because it transforms values, set check_interval = 'off'",
        ));
    }

    let counters = counters_of_sink(&session.privileges, &session.definitions(), &sink).await?;
    let mut notices = control.finish(&sink, &counters).await?;
    alter_sink(session, &stored, &sink.altered(&SinkAlteration::Pause, &[])?, false, None).await?;
    notices.push(format!("sink \"{name}\" has written all changes up to LSN {lsn}, and is now paused"));
    Ok(notices)
}

/// The regular checks of a large target need hours to notice a lost row, and never notice a changed or an extra one, so
/// this reads the whole target. Reports no differences if the target need not equal the input, or cannot be verified.
async fn verify_target(control: &dyn SinkControl, sink: &SinkDefinition) -> Result<Verification, SqlError> {
    let is_unchecked = sink.options.get(CHECK_OPTION).is_some_and(|text| text.eq_ignore_ascii_case("off"));
    if is_unchecked || sink.skips_load() {
        return Ok(Verification::default());
    }
    match control.verify(&sink.name, false).await {
        Err(error) if error.sqlstate == sqlstate::FEATURE_NOT_SUPPORTED => Ok(Verification::default()),
        verified => verified,
    }
}

/// The target keeps its rows.
async fn drop_sink(session: &mut SessionState, name: &str) -> Result<(), SqlError> {
    let (stored, sink) = defined_sink(&session.definitions(), name)?;
    let drop = |kind, name| DropDefinition { kind, name, cascade: false };

    let mut drops = vec![drop(DefinitionKind::Sink, name.to_owned())];
    if stored.uses.contains(&sink.view_name()) {
        drops.push(drop(DefinitionKind::MaterializedView, sink.view_name()));
    }
    change_together(session, vec![Change::DropAll(drops)]).await
}

/// Checks the rights for what the sink reads and writes. Returns the definitions that it depends on.
fn check_sink(session: &mut SessionState, sink: &SinkDefinition) -> Result<Vec<String>, SqlError> {
    let privileges = &session.privileges;
    privileges.authorize(Operation::Create, Resource::sink(&sink.name))?;
    if let Some(label) = &sink.members {
        daybook_sql_catalog::check_label(label)?;
    }
    let connection = authorize_address(&session.privileges, &session.definitions(), sink)?;
    for secret in sink.secrets() {
        privileges.authorize(Operation::Read, Resource::secret(&secret))?;
        // With an absolute path, a user could avoid a rule that denies the relative name of the same file.
        if secret.starts_with('/') {
            let allowed = privileges.identity.authorize_administrator("naming a secret by an absolute path");
            allowed.map_err(|denied| permission_denied(&denied))?;
        }
    }

    match sink.written_topic() {
        Some(category) if sink.appends_events() => {
            let allowed = privileges.identity.authorize_stream(Operation::Write, category, category);
            allowed.map_err(|denied| permission_denied(&denied))?;
        }
        Some(topic) => privileges.authorize_output(topic, sink.options.get("format").map(String::as_str))?,
        None => {}
    }

    if let SinkInput::Topic(topic) = &sink.input {
        privileges.authorize_reads(&[Readable::Topic(topic.clone())])?;
    }
    let inputs = query_of_sink(sink).map(|select| check_select(session, &select)).transpose();
    let inputs = inputs.map_err(without_position)?.unwrap_or_default();
    crate::authorize::row_security::refuse_stored_result(&inputs.restricted)?;
    Ok(inputs.definitions.into_iter().chain(check_sink_tables(session, sink)?).chain(connection).collect())
}

async fn change_sink(
    session: &mut SessionState,
    expected: Vec<(String, Lsn)>,
    changes: Vec<DefinitionChange>,
) -> Result<(), SqlError> {
    let before = session.shared.definitions();
    let (lsn, outcome) = propose_changes(session, ChangeDefinitions { expected, changes }).await?;
    session.saw(lsn).await;
    explain_placement(&session.privileges, &session.at, &before);
    outcome.map(drop).map_err(|error| refusal(&error))
}

async fn awaited_lsn(
    session: &mut SessionState,
    name: &str,
    token: &WaitToken,
    parameters: &[ScalarValue],
    timeout: Duration,
) -> Result<Lsn, SqlError> {
    let token = match token {
        WaitToken::Latest if has_sources_token(&session.settings) => SOURCES_TOKEN,
        WaitToken::Latest => return Ok(session.shared.shard.applied()),
        WaitToken::Literal(token) => token.as_str(),
        WaitToken::Parameter => parameters.first().and_then(|value| value.try_as_str()?).unwrap_or_default(),
    };
    if token != SOURCES_TOKEN {
        return token_lsn(&session.shared.shard, token);
    }
    lsn_of_sources(session, name, timeout).await
}

/// Waits for an LSN at which the input of a sink has everything that captured databases have committed.
async fn lsn_of_sources(session: &mut SessionState, name: &str, timeout: Duration) -> Result<Lsn, SqlError> {
    let (_, sink) = defined_sink(&session.definitions(), name)?;
    match &sink.input {
        SinkInput::Source(source) => wait_for_source_of_sink(session, &sink, source, timeout).await?,
        SinkInput::Topic(topic) => _ = wait_for_sources(session, &[], std::slice::from_ref(topic), timeout).await?,
        _ => _ = wait_for_sources(session, &[name.to_owned()], &[], timeout).await?,
    }
    Ok(session.shared.shard.applied())
}

async fn wait_for_sink(
    session: &mut SessionState,
    name: &str,
    lsn: Lsn,
    started: Instant,
    timeout: Duration,
) -> Result<SinkStatus, SqlError> {
    let (_, sink) = defined_sink(&session.definitions(), name)?;
    let control = sink_control(&session.shared)?;
    let reached = tokio::time::timeout_at(started + timeout, control.wait(name, lsn)).await;

    let status: SinkStatus = control.statuses()?.into_iter().find(|status| status.name == name).unwrap_or_default();
    reached.map_err(|_| {
        let message = format!("sink \"{name}\" has not reached LSN {lsn} after {} ms", timeout.as_millis());
        let cause = status.last_error.clone().map(|error| format!(": {}", shown_error(&session.names(), &sink, error)));
        let error = SqlError::new(sqlstate::QUERY_CANCELED, message)
            .with_detail(format!("its state is {}{}", status.state.name(), cause.unwrap_or_default()))
            .with_hint("daybook.sinks shows its position and its lag");
        name_slow_input(error, &session.names(), &session.shared.views.sink_planner().views_of_sink(&sink), timeout)
    })??;
    Ok(status)
}

fn defined_sink(definitions: &SqlCatalog, name: &str) -> Result<(Arc<CatalogItem>, SinkDefinition), SqlError> {
    match definitions.get(name) {
        Some(found) if found.kind == DefinitionKind::Sink => Ok((Arc::clone(found), found.sink()?.clone())),
        Some(found) => {
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is a {}, not a sink", found.kind)))
        }
        None => Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("sink \"{name}\" does not exist"))),
    }
}

/// The request is recorded before it runs, because the client can cancel the statement.
fn audited_control(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    action: &str,
    name: &str,
) -> Result<Arc<dyn SinkControl>, SqlError> {
    defined_sink(definitions, name)?;
    sink_control(&privileges.shared).inspect(|_| privileges.identity.audit_change(action, Resource::sink(name), None))
}

pub(super) fn sink_control(shared: &EngineContext) -> Result<Arc<dyn SinkControl>, SqlError> {
    shared.sinks.clone().ok_or_else(|| {
        SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "this node was started without sinks")
            .with_hint("start it without --without-sinks, and with node.run_sinks = true")
    })
}

fn with_notices(tag: &str, notices: &[String]) -> Answer {
    Answer::Done { tag: tag.to_owned(), notice: (!notices.is_empty()).then(|| notices.join("; ")) }
}

/// A position would refer to a text that the client did not send.
fn without_position(error: SqlError) -> SqlError {
    SqlError { position: None, ..error }
}
