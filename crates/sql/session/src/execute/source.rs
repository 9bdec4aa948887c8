//! Executes the statements for sources: `CREATE`, `ALTER`, `DROP` and `PREVIEW`.
//!
//! A source copies the data of another system, called *upstream*, and keeps the copy current. A statement checks the
//! options against that system, and stores the source as a definition in the log. The source itself runs in the node
//! process, so this file reaches it through a control interface, and polls it where a statement must wait.
//!
//! A source either captures the tables of a database, or is a *mirror*, which copies topics or event streams. To
//! *promote* a mirror is to end its copying, after which clients can write to its topics. `control.examine` is the
//! check against the upstream system, and returns warnings. A *mask* is an option that hides the values of a column.
//!
//! `defined_source` returns a source with the LSN of its last change (`altered`). A proposal that passes this as
//! `expected` is refused after a concurrent change. The last argument of `examine` is `true` for a new source, whose
//! objects in the upstream system must not exist yet. `session.saw` waits until this member has applied a change.

pub(crate) mod counters;
pub(crate) mod lookup;
pub(crate) mod results;
pub(crate) mod tables;
pub(crate) mod verify;
pub(crate) mod wait;

use std::time::{Duration, Instant};

use daybook_auth::{Operation, Resource};
use daybook_command::{
    AlterDefinition, ChangeDefinitions, CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal,
    DropDefinition,
};
use daybook_connector_statements::source::{
    Alteration, DatabaseSource, InquiryAction, Promotion, SourceDefinition, SourceInquiry, SourceState, SourceStatement,
};
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_text::sqlstate;
use daybook_types::Lsn;

use self::lookup::{defined_source, explained, source_control};
use self::tables::{check_copy, missing_tables};
use self::verify::verify_source;
use self::wait::wait_for_database;
use super::owner::with_owners;
use super::proposal::propose_changes;
use super::reserved_names::{check_first_name, refuse_system_name};
use crate::authorize::privileges::Privileges;
use crate::context::define_error::{propose, refusal};
use crate::context::engine_context::EngineContext;
use crate::context::settings::Settings;
use crate::execute::answer::Answer;
use crate::execute::session_state::SessionState;
use crate::execute::source::results::previewed;
use crate::plan::catalog::source_omissions;

/// The polling interval while a source connects or is promoted.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The notice for a statement that contains a password or another secret.
pub(super) const STORED_SECRET: &str =
    "the secret in this definition is stored encrypted; backups do not have the key, so save the server's key file";

pub(super) type Notices = Vec<String>;

pub(crate) async fn execute_source(
    session: &mut SessionState,
    statement: &SourceStatement,
) -> Result<Answer, SqlError> {
    let tag = match statement {
        SourceStatement::Create { .. } => "CREATE SOURCE",
        SourceStatement::Alter { .. } | SourceStatement::CreateTables { .. } => "ALTER SOURCE",
        SourceStatement::Drop { .. } => "DROP SOURCE",
        SourceStatement::Preview(_) => "PREVIEW SOURCE",
    };
    session.transaction.refuse_in_transaction(tag)?;

    let definitions = session.definitions();
    let kind_of = |name: &str| definitions.get(name).map(|found| found.kind);
    let notices = match statement {
        SourceStatement::Create { definition, if_not_exists, with_tables } => match kind_of(&definition.name) {
            None => create_source(session, definition, *with_tables).await?,
            Some(DefinitionKind::Source) if *if_not_exists => {
                vec![format!("source \"{}\" already exists, skipping", definition.name)]
            }
            Some(kind) => return Err(refusal(&DefinitionRefusal::Exists { kind, name: definition.name.clone() })),
        },
        SourceStatement::CreateTables { name } => {
            let (source, altered) = defined_source(&session.shared, name)?;
            let (changes, notices) = missing_tables(session, &source).await?;
            change_source(session, vec![(name.clone(), altered)], changes).await?;
            notices
        }
        SourceStatement::Alter { name, alteration } => alter_source(session, name, alteration).await?,
        SourceStatement::Drop { name, if_exists: true } if kind_of(name).is_none() => {
            vec![format!("source \"{name}\" does not exist, skipping")]
        }
        SourceStatement::Drop { name, .. } => drop_source(session, name).await?,
        SourceStatement::Preview(source) => return preview_source(session, source).await,
    };
    Ok(Answer::Done { tag: tag.to_owned(), notice: (!notices.is_empty()).then(|| notices.join("; ")) })
}

pub(crate) async fn inquire(
    session: &mut SessionState,
    SourceInquiry { name, action }: &SourceInquiry,
) -> Result<Answer, SqlError> {
    match action {
        InquiryAction::Verify { tables, repairs } => verify_source(session, name, tables, *repairs).await,
        InquiryAction::Wait { timeout } => {
            wait_for_database(session, name, timeout.unwrap_or(session.settings.wait())).await
        }
    }
}

pub(super) async fn map_position(privileges: &Privileges, source: &str, position: &str) -> Result<u64, SqlError> {
    privileges.authorize(Operation::Describe, Resource::CLUSTER)?;
    let (source, _) = defined_source(&privileges.shared, source)?;
    source_control(&privileges.shared)?.map_position(&source, position.to_owned()).await
}

/// A database is not examined, because one table that cannot be captured would then hide the list of all others.
async fn preview_source(session: &mut SessionState, source: &SourceDefinition) -> Result<Answer, SqlError> {
    uses_of_source(&session.definitions(), source)?;
    let control = source_control(&session.shared)?;
    if !source.kind.has_tables() {
        control.examine(source, true).await?;
    }
    previewed(control.tables(source).await?)
}

async fn create_source(
    session: &mut SessionState,
    source: &SourceDefinition,
    with_tables: bool,
) -> Result<Notices, SqlError> {
    refuse_system_name(&source.name)?;
    check_first_name(&session.definitions(), DefinitionKind::Source, source.first_name())?;
    let uses = uses_of_source(&session.definitions(), source)?;
    let mut notices = examine(&session.shared, source, true).await?;
    notices.extend(source.has_stored_secret().then(|| STORED_SECRET.to_owned()));

    let kind = DefinitionKind::Source;
    let name = source.name.clone();
    let text = source.stored_text(session.shared.options.secret_keys())?;
    let mut changes = vec![DefinitionChange::Create(CreateDefinition { kind, name, text, uses })];
    if with_tables {
        let (tables, created) = missing_tables(session, source).await?;
        changes.extend(tables);
        notices.extend(created);
    }
    change_source(session, vec![], changes).await?;

    notices.extend(wait_for_source(&session.shared, &session.settings, &source.name).await?);
    notices.extend(source_omissions::notice(&session.privileges, &source.name, |_| true));
    Ok(notices)
}

/// Checks that the source can work, and returns warnings.
async fn examine(shared: &EngineContext, source: &SourceDefinition, is_new: bool) -> Result<Notices, SqlError> {
    if let Some(condition) = source.options().text("check") {
        shared.request_check(&source.name, condition)?;
    }
    source_control(shared)?.examine(source, is_new).await
}

/// Waits until the source captures all new changes. Returns a notice if it does not yet.
async fn wait_for_source(shared: &EngineContext, settings: &Settings, name: &str) -> Result<Option<String>, SqlError> {
    let control = source_control(shared)?;
    let started = Instant::now();
    while started.elapsed() < settings.wait() {
        let status = control.status(name).unwrap_or_default();
        if status.state != SourceState::Connecting {
            let cause = explained(&status.state).map(|cause| format!("the source is not running yet: {cause}"));
            return Ok(cause.or_else(|| Some(status.stop_warnings().join("; ")).filter(|stops| !stops.is_empty())));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let notice = "the source is still connecting or waits for open upstream transactions; see daybook.sources";
    Ok(Some(notice.to_owned()))
}

async fn alter_source(session: &mut SessionState, name: &str, alteration: &Alteration) -> Result<Notices, SqlError> {
    let (before, altered) = defined_source(&session.shared, name)?;
    let database = session.shared.database_source(&before).ok();
    let source = match &database {
        Some(database) => database.altered_by_present_names(alteration)?,
        None => before.altered(alteration)?,
    };
    let mut notices = Vec::new();
    let uses = uses_of_source(&session.definitions(), &source)?;
    match alteration {
        Alteration::Pause | Alteration::Resume | Alteration::Promote { force: true } => {}
        Alteration::Promote { .. } if before.promotion != Promotion::None => {}
        Alteration::CopyTable(table) => check_copy(&session.shared, &source, table).await?,
        _ => notices = examine(&session.shared, &source, false).await?,
    }

    notices.extend(new_mask_notices(&session.shared, &before, &source));

    let has_secret = matches!(alteration, Alteration::Set(_)) && source.has_stored_secret();
    notices.extend(has_secret.then(|| STORED_SECRET.to_owned()));

    let text = source.stored_text(session.shared.options.secret_keys())?;
    let alter = AlterDefinition { kind: DefinitionKind::Source, name: name.to_owned(), text, uses };
    let mut changes = vec![DefinitionChange::Alter(alter)];
    // The server pauses sources in a copy, and when a standby takes over. These statements end that pause too.
    if matches!(alteration, Alteration::Resume | Alteration::Promote { .. }) {
        changes.extend(session.definitions().get(name).and_then(|stored| stored.end_of_server_pause()));
    }
    change_source(session, vec![(name.to_owned(), altered)], changes).await?;

    if matches!(alteration, Alteration::Promote { .. }) {
        wait_for_promotion(&session.shared, &session.settings, name).await?;
    }
    Ok(notices)
}

/// Gives an existing source all options of `source`.
pub(crate) async fn replace_source(
    session: &mut SessionState,
    source: &SourceDefinition,
) -> Result<Vec<String>, SqlError> {
    let (before, altered) = defined_source(&session.shared, &source.name)?;
    let uses = uses_of_source(&session.definitions(), source)?;
    let mut notices = examine(&session.shared, source, false).await?;
    notices.extend(new_mask_notices(&session.shared, &before, source));

    let name = source.name.clone();
    let text = source.stored_text(session.shared.options.secret_keys())?;
    let alter = AlterDefinition { kind: DefinitionKind::Source, name: name.clone(), text, uses };
    change_source(session, vec![(name, altered)], vec![DefinitionChange::Alter(alter)]).await?;
    Ok(notices)
}

fn new_mask_notices(shared: &EngineContext, before: &SourceDefinition, after: &SourceDefinition) -> Notices {
    let (Ok(old), Ok(new)) = (shared.database_source(before), DatabaseSource::of(after)) else { return Vec::new() };
    new.new_mask_notices(&old, |table| {
        let topic = old.topic_of(table);
        shared.shard.catalog().topic(&topic).is_some().then_some(topic)
    })
}

/// Waits as long as the source works, and for `daybook.wait_ms` while it retries.
async fn wait_for_promotion(shared: &EngineContext, settings: &Settings, name: &str) -> Result<(), SqlError> {
    let control = source_control(shared)?;
    let mut failing = Duration::ZERO;
    let incomplete = |cause: &str| {
        SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("source {name} is not promoted: {cause}"))
    };

    loop {
        let (source, _) = defined_source(shared, name)?;
        if source.paused || source.promotion == Promotion::None {
            return Err(incomplete("another session has paused or resumed it"));
        }

        match control.status(name).unwrap_or_default().state {
            SourceState::Promoted => return shared.shard.catch_up().await.map_err(|error| propose(&error)),
            SourceState::Promoting => {}
            state if failing > settings.wait() || matches!(state, SourceState::Stopped { .. }) => {
                let hint = "The request remains. RESUME cancels it, and PROMOTE FORCE does not wait for the end.";
                return Err(incomplete(explained(&state).as_deref().unwrap_or("no leader runs it")).with_hint(hint));
            }
            _ => failing += POLL_INTERVAL,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Keeps the data that the source wrote. If its database is unreachable, an operator must clean up there.
pub(super) async fn drop_source(session: &mut SessionState, name: &str) -> Result<Notices, SqlError> {
    let (source, _) = defined_source(&session.shared, name)?;
    let control = source_control(&session.shared)?;
    refuse_sink_of_source(&session.definitions(), name)?;
    let of_original = session.definitions().get(name).is_some_and(|stored| stored.belongs_to_original());
    let drop = DropDefinition { kind: DefinitionKind::Source, name: name.to_owned(), cascade: false };
    match propose_changes(session, drop).await? {
        (lsn, Ok(_)) => session.saw(lsn).await,
        (_, Err(error)) => return Err(refusal(&error)),
    }

    if of_original {
        let kept = |objects: &str| format!("its {objects} were kept, because this server is a copy");
        return Ok(Vec::from_iter(source.kind.upstream_objects.map(kept)));
    }
    let removed = control.remove_upstream(&source).await;
    Ok(removed.unwrap_or_else(|error| vec![format!("its database could not be cleaned up: {error}")]))
}

/// Fails if a sink reads the source `name`, which is to be dropped.
pub(super) fn refuse_sink_of_source(definitions: &SqlCatalog, name: &str) -> Result<(), SqlError> {
    let Some(sink) = definitions.users(name).next() else { return Ok(()) };

    let message = format!("source \"{name}\" is used by sink \"{}\"", sink.name);
    Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message).with_hint("drop that sink first"))
}

async fn change_source(
    session: &mut SessionState,
    expected: Vec<(String, Lsn)>,
    changes: Vec<DefinitionChange>,
) -> Result<(), SqlError> {
    let changes = with_owners(&session.privileges, changes);
    let (lsn, outcome) = propose_changes(session, ChangeDefinitions { expected, changes }).await?;
    session.saw(lsn).await;
    outcome.map(drop).map_err(|error| refusal(&error))
}

/// A source depends only on its connection.
fn uses_of_source(definitions: &SqlCatalog, source: &SourceDefinition) -> Result<Vec<String>, SqlError> {
    source.connection().into_iter().map(|name| Ok(definitions.connection(name)?.name.clone())).collect()
}
