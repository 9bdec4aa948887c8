//! Checks a sink that sends several tables, such as all tables of a source or of a schema.
//!
//! The user must be allowed to read each of them. Some tables can be omitted, and an exclusion can be misspelled, so
//! the statement also returns warnings that name them.
//!
//! A *sink* sends the changes of tables to another system, and a *source* copies tables from another database
//! (*upstream*). The option `exclude_tables` is *bound* when the statement runs: the sink remembers which tables its
//! names meant then.

use std::collections::BTreeSet;
use std::time::Duration;

use daybook_auth::{Operation, Resource};
use daybook_connector_statements::sink::{SinkDefinition, SinkInput};
use daybook_connector_statements::source::SourceTable;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_text::{PUBLIC, is_temporary, sqlstate};
use tokio::time::{Instant, sleep};

use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::is_restricted;
use crate::authorize::row_security::refuse_stored_result;
use crate::context::define_error::unknown_schema;
use crate::execute::session_state::SessionState;
use crate::execute::source::lookup::defined_source;
use crate::execute::source::wait::wait_for_tables;
use crate::plan::catalog::source_omissions::notice_for_sink;

/// How long the status of a source and its SQL tables may differ after a table was created or dropped upstream.
const DIFFERENCE_WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Checks that the user may read all tables of the sink. Returns the definitions that its `FROM` clause names.
pub(super) fn check_sink_tables(session: &SessionState, sink: &SinkDefinition) -> Result<Vec<String>, SqlError> {
    let named = named_inputs(session, &sink.input)?;
    let definitions = session.definitions();

    for table in definitions.tables_of_sink(sink) {
        if let Err(denied) = session.privileges.authorize_reads(&[session.privileges.readable(&table)]) {
            let message = format!("permission denied: the sink needs SELECT on every table of {}", sink.input);
            let without_name = SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message);
            return Err(if session.privileges.sees(&table) { denied } else { without_name });
        }
        if is_restricted(&session.privileges.identity, &table) {
            refuse_stored_result(std::slice::from_ref(&table.name))?;
        }
        definitions.check_sink_table(sink, &table)?;
    }
    Ok(named)
}

/// The sink with the present meaning of the names in its options.
pub(super) fn with_bound_options(session: &SessionState, sink: &SinkDefinition) -> SinkDefinition {
    let status = match (&sink.input, &session.shared.sources) {
        (SinkInput::Source(name), Some(sources)) if !sink.excluded_tables.is_empty() => sources.status(name),
        _ => None,
    };
    session.definitions().with_bound_options(sink, &status.unwrap_or_default().tables)
}

/// Names the tables that the sink omits, and the exclusions that can be misspelled.
pub(super) fn warnings_about_tables(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    sink: &SinkDefinition,
) -> Vec<String> {
    let mut known = BTreeSet::new();
    for table in definitions.excluded_tables(sink).filter(|table| privileges.sees(table)) {
        known.insert(definitions.split_name(&table.name).1.to_owned());
        known.insert(definitions.name_in_sink(sink, table).table);
        let bound = table.id_in_exclusions(sink).and_then(|id| sink.bound.excluded.get(&id));
        known.extend(bound.map(|bound| bound.matched.table.clone()));
    }

    let unknown = sink.excluded_tables.iter().filter(|excluded| !known.contains(&excluded.table));
    let warnings = unknown.map(|name| format!("exclude_tables: {} has no table {name} now", sink.input));
    warnings.chain(privileges.shared.omitted_tables(sink)).chain(notice_for_sink(privileges, sink)).collect()
}

/// Waits until `source` has caught up, including its new tables. Fails if the sink would lack one of them.
pub(super) async fn wait_for_source_of_sink(
    session: &mut SessionState,
    sink: &SinkDefinition,
    source: &str,
    limit: Duration,
) -> Result<(), SqlError> {
    let deadline = Instant::now() + limit;
    let is_needed = |table: &SourceTable| !sink.excludes(&table.name.schema, &table.name.table);
    wait_for_tables(&session.privileges, source, limit, is_needed).await?;

    let deadline = deadline.min(Instant::now() + DIFFERENCE_WAIT_MAX);
    while let Some(omitted) = session.shared.omitted_tables(sink) {
        if Instant::now() >= deadline {
            let message = format!("sink \"{}\" lacks tables of its source", sink.name);
            let error = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
            return Err(error.with_detail(super::shown_error(&session.names(), sink, omitted)));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn named_inputs(session: &SessionState, input: &SinkInput) -> Result<Vec<String>, SqlError> {
    match input {
        SinkInput::Source(name) => {
            session.privileges.authorize(Operation::Describe, Resource::CLUSTER)?;
            if !defined_source(&session.shared, name)?.0.kind.has_tables() {
                return Err(SqlError::unsupported(format!("source \"{name}\" copies topics, and has no tables"))
                    .with_hint("create a sink FROM TOPIC for each of them"));
            }
            Ok(vec![name.clone()])
        }
        SinkInput::Schema(name) if name == PUBLIC => Ok(Vec::new()),
        SinkInput::Schema(name) => {
            let definitions = session.definitions();
            let schema = definitions.schema(name).filter(|schema| !is_temporary(&schema.name));
            Ok(vec![schema.ok_or_else(|| unknown_schema(name))?.name.clone()])
        }
        SinkInput::Tables(names) => {
            for name in names {
                if !session.named_definition(name).is_some_and(|found| session.privileges.sees(&found)) {
                    session.privileges.authorize(Operation::Describe, Resource::view(name))?;
                    return Err(SqlError::unknown_relation(name));
                }
            }
            Ok(names.iter().cloned().collect())
        }
        SinkInput::Relation(_) | SinkInput::Topic(_) | SinkInput::Query(_) => Ok(Vec::new()),
    }
}
