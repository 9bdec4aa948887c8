//! Compares the connections, sources and topics of a project with those of the server, and changes their options.
//!
//! A *project* is a folder of `CREATE` statements that `daybook apply` deploys. Most definitions are simply replaced.
//! But replacing a source or a topic would lose its position or its records, so these are compared option by option.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use daybook_command::{AlterDefinition, CreateDefinition, DefinitionKind};
use daybook_connector_statements::sink::ConnectionDefinition;
use daybook_connector_statements::source::{Alteration, SourceDefinition};
use daybook_handle::connection_name;
use daybook_query::SqlError;
use daybook_text::sqlstate;

use crate::context::engine_context::EngineContext;
use crate::execute::connection::refuse_lost_positions;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::change_together;
use crate::execute::session_state::SessionState;
use crate::execute::source::lookup::defined_source;
use crate::execute::source::wait::wait_for_database;

/// How often a notice says that a source is still copying.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

/// Creates a connection or gives it its options, in the open transaction. Returns the names of the options that have changed.
pub(crate) async fn declare_connection(
    session: &mut SessionState,
    declared: &ConnectionDefinition,
) -> Result<Vec<String>, SqlError> {
    let options = &session.shared.options;
    let declared = declared.checked(&options.connection_kinds)?;
    let kind = DefinitionKind::Connection;
    let name = connection_name(&declared.name);
    let text = declared.stored_text(options.secret_keys())?;

    let Ok(stored) = session.definitions().connection(&declared.name).cloned() else {
        let create = CreateDefinition { kind, name, text, uses: Vec::new() };
        return change_together(session, vec![Change::Create(create)]).await.map(|()| Vec::new());
    };
    let present = stored.connection()?;
    if present.kind != declared.kind {
        let message =
            format!("connection \"{}\" cannot change from {} to {}", declared.name, present.kind, declared.kind);
        return Err(SqlError::invalid_parameter(message).with_hint("declare a connection with another name"));
    }

    refuse_lost_positions(&session.shared, &session.definitions(), &stored, &declared)?;

    let changed = changed_options(&session.shared, &present.options, &declared.options);
    if !changed.is_empty() {
        change_together(session, vec![Change::Alter(AlterDefinition { kind, name, text, uses: Vec::new() })]).await?;
    }
    Ok(changed)
}

/// The existing source with the `declared` options, and the names of those that differ.
pub(crate) fn declared_source(
    shared: &EngineContext,
    declared: &SourceDefinition,
) -> Result<(SourceDefinition, Vec<String>), SqlError> {
    let (present, _) = defined_source(shared, &declared.name)?;
    let source = present.with_options_of(declared)?;
    let changed = changed_options(shared, present.options().values(), source.options().values());

    // This refuses the options that no statement can change.
    let value_of = |name: &String| source.options().text(name).unwrap_or_default().to_owned();
    let fixed = changed.iter().filter(|name| SourceDefinition::is_fixed(name));
    present.altered(&Alteration::Set(fixed.map(|name| (name.clone(), value_of(name))).collect()))?;
    Ok((source, changed))
}

/// Waits until a source has copied its tables, so that the views are built from complete input.
pub(crate) async fn wait_for_copy(session: &mut SessionState, name: &str) -> Result<(), SqlError> {
    let (source, _) = defined_source(&session.shared, name)?;
    if !source.kind.has_tables() || source.paused {
        return Ok(());
    }

    loop {
        match wait_for_database(session, name, NOTICE_INTERVAL).await {
            Err(error) if error.sqlstate == sqlstate::QUERY_CANCELED => {
                daybook_query::check_interruption()?;
                let progress = format!("waiting for source \"{name}\": {}", error.detail.unwrap_or(error.message));
                session.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, progress));
            }
            waited => return waited.map(drop),
        }
    }
}

/// Fails if the existing `topic` lacks one of the `declared` options. A lower retention would delete records, so a project
/// does not change them.
pub(crate) fn check_topic(
    shared: &EngineContext,
    topic: &str,
    declared: impl IntoIterator<Item = (String, String)>,
) -> Result<(), SqlError> {
    let catalog = shared.shard.catalog();
    let Some(found) = catalog.topic(topic) else { return Ok(()) };

    for (option, value) in declared {
        let present = if option == "partitions" {
            Some(found.partitions.to_string())
        } else {
            found.configs.get(&option).cloned()
        };
        if present.as_ref() != Some(&value) {
            let message = format!("topic \"{topic}\" does not have the declared option {option} = '{value}'");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("a project does not change an existing topic; run ALTER TOPIC first, or correct the file"));
        }
    }
    Ok(())
}

/// A `stored` secret that this server cannot decrypt counts as changed.
fn changed_options(
    shared: &EngineContext,
    stored: &BTreeMap<String, String>,
    declared: &BTreeMap<String, String>,
) -> Vec<String> {
    let decrypted = shared.options.secret_keys().decrypt(stored).unwrap_or_else(|_| stored.clone());
    let names = BTreeSet::from_iter(stored.keys().chain(declared.keys()));
    let is_changed =
        |name: &&String| ![&decrypted, stored].iter().any(|present| present.get(*name) == declared.get(*name));
    names.into_iter().filter(is_changed).cloned().collect()
}
