//! What the statements check for a sink with several tables (decision 199).

use std::collections::BTreeSet;
use std::time::Duration;

use daybook_auth::{Operation, Resource};
use daybook_query::SqlError;
use daybook_sink::{SinkDefinition, SinkInput};
use daybook_source::{DatabaseSource, SourceTable};
use daybook_text::{PUBLIC, is_temporary, sqlstate};
use tokio::time::{Instant, sleep};

use crate::Sql;
use crate::engine::EngineContext;
use crate::row_security::{is_restricted, refuse_stored_result};
use crate::search_path::unknown_schema;
use crate::session::Session;

/// The most tables that one message names.
const NAMED_TABLES_MAX: usize = 5;
/// How long the status of a source and its SQL tables may differ after a table was created or dropped upstream.
const DIFFERENCE_WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Sql {
    /// Whether the source of `sink` captures tables that the sink cannot send, because they have no SQL table.
    pub fn omits_tables(&self, sink: &SinkDefinition) -> bool {
        self.shared.omitted_tables(sink).is_some()
    }
}

impl Session {
    /// Checks that the user may read all tables of the sink. Returns the definitions that its `FROM` clause names.
    pub(super) fn check_sink_tables(&self, sink: &SinkDefinition) -> Result<Vec<String>, SqlError> {
        let named = self.named_inputs(&sink.input)?;
        let definitions = self.definitions();

        for table in definitions.tables_of_sink(sink) {
            if let Err(denied) = self.privileges.authorize_reads(&[self.privileges.readable(&table)]) {
                let message = format!("permission denied: the sink needs SELECT on every table of {}", sink.input);
                let without_name = SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message);
                return Err(if self.privileges.sees(&table) { denied } else { without_name });
            }
            if is_restricted(&self.privileges.identity, &table) {
                refuse_stored_result(std::slice::from_ref(&table.name))?;
            }
            definitions.check_sink_table(sink, &table)?;
        }
        Ok(named)
    }

    /// Names the tables that the sink omits, and the exclusions that can be misspelled.
    pub(super) fn warnings_about_tables(&self, sink: &SinkDefinition) -> Vec<String> {
        let definitions = self.definitions();
        let mut known = BTreeSet::new();
        for table in definitions.excluded_tables(sink).filter(|table| self.privileges.sees(table)) {
            known.insert(definitions.split_name(&table.name).1.to_owned());
            known.insert(definitions.name_in_sink(sink, table).table);
        }

        let unknown = sink.excluded_tables.iter().filter(|excluded| !known.contains(&excluded.table));
        let warnings = unknown.map(|name| format!("exclude_tables: {} has no table {name} now", sink.input));
        warnings.chain(self.shared.omitted_tables(sink)).collect()
    }

    /// Waits until `source` has caught up, including its new tables. Fails if the sink would lack one of them.
    pub(super) async fn wait_for_source_of_sink(
        &mut self,
        sink: &SinkDefinition,
        source: &str,
        limit: Duration,
    ) -> Result<(), SqlError> {
        let deadline = Instant::now() + limit;
        let is_needed = |table: &SourceTable| !sink.excludes(&table.name.schema, &table.name.table);
        self.wait_for_tables(source, limit, is_needed).await?;

        let deadline = deadline.min(Instant::now() + DIFFERENCE_WAIT_MAX);
        while let Some(omitted) = self.shared.omitted_tables(sink) {
            if Instant::now() >= deadline {
                let message = format!("sink \"{}\" lacks tables of its source", sink.name);
                let error = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
                return Err(error.with_detail(super::shown_error(&self.names(), sink, omitted)));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn named_inputs(&self, input: &SinkInput) -> Result<Vec<String>, SqlError> {
        match input {
            SinkInput::Source(name) => {
                self.privileges.authorize(Operation::Describe, Resource::CLUSTER)?;
                if self.defined_source(name)?.0.kind.is_mirror {
                    return Err(SqlError::unsupported(format!("source \"{name}\" copies topics, and has no tables"))
                        .with_hint("create a sink FROM TOPIC for each of them"));
                }
                Ok(vec![name.clone()])
            }
            SinkInput::Schema(name) if name == PUBLIC => Ok(Vec::new()),
            SinkInput::Schema(name) => {
                let definitions = self.definitions();
                let schema = definitions.schema(name).filter(|schema| !is_temporary(&schema.name));
                Ok(vec![schema.ok_or_else(|| unknown_schema(name))?.name.clone()])
            }
            SinkInput::Tables(names) => {
                for name in names {
                    if !self.named_definition(name).is_some_and(|found| self.privileges.sees(&found)) {
                        self.privileges.authorize(Operation::Describe, Resource::view(name))?;
                        return Err(SqlError::unknown_relation(name));
                    }
                }
                Ok(names.iter().cloned().collect())
            }
            SinkInput::Relation(_) | SinkInput::Topic(_) | SinkInput::Query(_) => Ok(Vec::new()),
        }
    }
}

impl EngineContext {
    /// If the source of `sink` captures tables that have no SQL table: their names, and the remedy.
    pub(crate) fn omitted_tables(&self, sink: &SinkDefinition) -> Option<String> {
        let SinkInput::Source(name) = &sink.input else { return None };
        let status = self.sources.as_ref()?.status(name)?;
        let definitions = self.definitions();
        let source = DatabaseSource::of(definitions.get(name)?.source(&self.options.source_kinds).ok()?).ok()?;

        let mut tables = definitions.tables_of_sink(sink);
        tables.extend(definitions.excluded_tables(sink).cloned());
        let followed = BTreeSet::from_iter(tables.iter().filter_map(|table| Some(&table.captured()?.upstream)));

        let mut omitted = Vec::from_iter(status.tables.iter().map(|table| &table.name));
        omitted
            .retain(|name| !followed.contains(name) && source.takes(name) && !sink.excludes(&name.schema, &name.table));
        if omitted.is_empty() {
            return None;
        }

        let named = Vec::from_iter(omitted.iter().take(NAMED_TABLES_MAX).map(ToString::to_string)).join(", ");
        let more = if omitted.len() > NAMED_TABLES_MAX { " and others" } else { "" };
        Some(format!(
            "these captured tables have no table in Daybook, and are not sent: {named}{more}; if daybook.source_tables \
             shows one as stopped, correct the cause; otherwise use CREATE TABLE … FROM SOURCE, or exclude_tables"
        ))
    }
}
