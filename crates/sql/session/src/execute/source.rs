//! Source statements: checked against the upstream database, then stored in the log like other definitions.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::{AlterDefinition, CreateDefinition, DefinitionKind, DefinitionRefusal, DropDefinition};
use daybook_query::SqlError;
use daybook_relation::TableDefinition;
use daybook_source::{Alteration, CapturedTable, SourceControl, SourceDefinition, SourceState, SourceStatement};
use daybook_text::sqlstate;

use super::define::refuse_system_name;
use crate::Answer;
use crate::define_error::refusal;
use crate::session::Session;
use crate::statement::TableOfSource;

/// The polling interval while a source connects.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Session {
    pub(super) async fn source(&mut self, statement: &SourceStatement) -> Result<Answer, SqlError> {
        match statement {
            SourceStatement::Create { definition, if_not_exists } => {
                self.create_source(definition, *if_not_exists).await
            }
            SourceStatement::Alter { name, alteration } => self.alter_source(name, alteration).await,
            SourceStatement::Drop { name, if_exists } => self.drop_source(name, *if_exists).await,
        }
    }

    async fn create_source(&mut self, source: &SourceDefinition, if_not_exists: bool) -> Result<Answer, SqlError> {
        const TAG: &str = "CREATE SOURCE";
        self.refuse_in_transaction(TAG)?;
        refuse_system_name(&source.name)?;
        let mut notice = None;
        if self.shared.shard.definitions().get(&source.name).is_none() {
            let warnings = self.source_control()?.examine(source, true).await?;
            notice = (!warnings.is_empty()).then(|| warnings.join("; "));
        }
        let (kind, name, text) = (DefinitionKind::Source, source.name.clone(), source.text());
        let create = CreateDefinition { kind, name, text, uses: vec![] };
        let mut answer = self.create(create, if_not_exists, TAG, notice).await?;
        if let (Some(more), Answer::Done { notice, .. }) = (self.wait_for_source(&source.name).await, &mut answer) {
            *notice = Some(notice.take().map_or(more.clone(), |notice| format!("{notice}; {more}")));
        }
        Ok(answer)
    }

    /// Waits until the source captures all new changes. Returns a notice if it does not yet.
    async fn wait_for_source(&mut self, name: &str) -> Option<String> {
        let control = self.shared.sources.clone()?;
        let connected = async {
            loop {
                match control.status(name).map(|status| status.state) {
                    None | Some(SourceState::Connecting) => tokio::time::sleep(POLL_INTERVAL).await,
                    Some(state) => {
                        return state.reason().map(|(reason, remedy)| {
                            let remedy = remedy.map_or(String::new(), |remedy| format!(". {remedy}"));
                            format!("the source is not running yet: {reason}{remedy}")
                        });
                    }
                }
            }
        };
        tokio::time::timeout(self.settings.wait(), connected).await.unwrap_or_else(|_| {
            Some(
                "the source is still connecting and waits for open upstream transactions; daybook.sources shows when \
                 copying starts"
                    .to_owned(),
            )
        })
    }

    async fn alter_source(&mut self, name: &str, alteration: &Alteration) -> Result<Answer, SqlError> {
        const TAG: &str = "ALTER SOURCE";
        self.refuse_in_transaction(TAG)?;
        let source = self.defined_source(name)?.altered(alteration)?;
        match alteration {
            Alteration::Pause | Alteration::Resume => {}
            Alteration::CopyTable(table) => {
                let upstream = self.source_control()?.table(&source, table).await?;
                if !upstream.columns.iter().any(|column| column.is_key) {
                    let error = SqlError::unsupported(format!("{table} has no key: its rows would be duplicated"));
                    return Err(error.with_hint(
                        "Add a primary key to the upstream table; its rows are then copied again automatically.",
                    ));
                }
            }
            _ => {
                self.source_control()?.examine(&source, false).await?;
            }
        }
        let (kind, name, text) = (DefinitionKind::Source, source.name.clone(), source.text());
        self.alter(AlterDefinition { kind, name, text, uses: vec![] }, TAG).await
    }

    /// Drops a source and keeps the data that it wrote. If its database is unreachable, the drop still succeeds and an
    /// operator must clean up there.
    async fn drop_source(&mut self, name: &str, if_exists: bool) -> Result<Answer, SqlError> {
        const TAG: &str = "DROP SOURCE";
        self.refuse_in_transaction(TAG)?;
        let done = |notice: String| Ok(Answer::Done { tag: TAG.to_owned(), notice: Some(notice) });
        if if_exists && self.shared.shard.definitions().get(name).is_none() {
            return done(format!("source \"{name}\" does not exist, skipping"));
        }
        let source = self.defined_source(name)?;
        let control = self.source_control()?;
        let drop = DropDefinition { kind: DefinitionKind::Source, name: name.to_owned(), cascade: false };
        match self.propose(drop).await? {
            (lsn, Ok(_)) => self.saw(lsn).await,
            (_, Err(error)) => return Err(refusal(&error)),
        }
        match control.remove_upstream(&source).await {
            Ok(removed) if removed.is_empty() => {
                done("the source had nothing left to remove in its database".to_owned())
            }
            Ok(removed) => done(removed.join("; ")),
            Err(error) => done(format!(
                "its database could not be cleaned up: {}. The database retains WAL until you run SELECT \
                 pg_drop_replication_slot('{}') there",
                error.message, source.slot
            )),
        }
    }

    /// Creates a table over the topic of an upstream table, with the upstream columns.
    pub(super) async fn create_table_of_source(&mut self, table: &TableOfSource) -> Result<Answer, SqlError> {
        const TAG: &str = "CREATE TABLE";
        let TableOfSource { name, if_not_exists, types, source, table } = table;
        self.refuse_in_transaction(TAG)?;
        refuse_system_name(name)?;
        let source = self.defined_source(source)?;
        if !source.takes(table) {
            let error = SqlError::new(
                sqlstate::UNDEFINED_TABLE,
                format!("the source {} does not capture {table}", source.name),
            );
            return Err(error.with_hint(format!("ALTER SOURCE {} ADD TABLE {table}", source.name)));
        }
        let upstream = self.source_control()?.table(&source, table).await?;
        let mut captured = CapturedTable::new(&source.name, &upstream, types)?;
        captured.format = source.format;
        let text = captured.text(name);
        // A position would refer to the generated statement.
        TableDefinition::parse(&text).map_err(|error| SqlError { position: None, ..error })?;
        let create = CreateDefinition { kind: DefinitionKind::Table, name: name.clone(), text, uses: vec![] };
        self.create(create, *if_not_exists, TAG, upstream.warning).await
    }

    fn defined_source(&self, name: &str) -> Result<SourceDefinition, SqlError> {
        let definitions = self.shared.shard.definitions();
        match definitions.get(name) {
            Some(found) if found.kind == DefinitionKind::Source => {
                SourceDefinition::parse(&found.text).map_err(|error| SqlError::internal(error.to_string()))
            }
            Some(found) => Err(refusal(&DefinitionRefusal::OtherKind { kind: found.kind, name: name.to_owned() })),
            None => Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("source \"{name}\" does not exist"))),
        }
    }

    fn source_control(&self) -> Result<Arc<dyn SourceControl>, SqlError> {
        self.shared.sources.clone().ok_or_else(|| SqlError::unsupported("sources are not available on this server"))
    }
}
