//! Source statements: checked against the upstream system, then stored in the log like other definitions.

mod range_checksums;
mod tables;
mod verify;
mod wait;

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_auth::{Operation, Resource};
use daybook_command::{
    AlterDefinition, ChangeDefinitions, CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal,
    DropDefinition,
};
use daybook_query::SqlError;
use daybook_source::{
    Alteration, DatabaseSource, InquiryAction, Promotion, SourceControl, SourceDefinition, SourceInquiry, SourceState,
    SourceStatement,
};
use daybook_text::sqlstate;
use daybook_types::{Lsn, RulesVersion};

use super::define::refuse_system_name;
use crate::Answer;
use crate::catalog::sources::previewed;
use crate::define_error::{propose, refusal};
use crate::session::Session;

/// The polling interval while a source connects or is promoted.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The notice for a statement that contains a password or another secret.
pub(super) const STORED_SECRET: &str =
    "the secret in this definition is stored on disk and in backups; an option that ends in _env or _file avoids that";

type Notices = Vec<String>;

impl Session {
    pub(super) async fn source(&mut self, statement: &SourceStatement) -> Result<Answer, SqlError> {
        let tag = match statement {
            SourceStatement::Create { .. } => "CREATE SOURCE",
            SourceStatement::Alter { .. } | SourceStatement::CreateTables { .. } => "ALTER SOURCE",
            SourceStatement::Drop { .. } => "DROP SOURCE",
            SourceStatement::Preview(_) => "PREVIEW SOURCE",
        };
        self.refuse_in_transaction(tag)?;

        let definitions = self.definitions();
        let kind_of = |name: &str| definitions.get(name).map(|found| found.kind);
        let notices = match statement {
            SourceStatement::Create { definition, if_not_exists, with_tables } => match kind_of(&definition.name) {
                None => self.create_source(definition, *with_tables).await?,
                Some(DefinitionKind::Source) if *if_not_exists => {
                    vec![format!("source \"{}\" already exists, skipping", definition.name)]
                }
                Some(kind) => return Err(refusal(&DefinitionRefusal::Exists { kind, name: definition.name.clone() })),
            },
            SourceStatement::CreateTables { name } => {
                let (source, altered) = self.defined_source(name)?;
                let (changes, notices) = self.missing_tables(&source).await?;
                self.change_source(vec![(name.clone(), altered)], changes).await?;
                notices
            }
            SourceStatement::Alter { name, alteration } => self.alter_source(name, alteration).await?,
            SourceStatement::Drop { name, if_exists: true } if kind_of(name).is_none() => {
                vec![format!("source \"{name}\" does not exist, skipping")]
            }
            SourceStatement::Drop { name, .. } => self.drop_source(name).await?,
            SourceStatement::Preview(source) => return self.preview_source(source).await,
        };
        Ok(Answer::Done { tag: tag.to_owned(), notice: (!notices.is_empty()).then(|| notices.join("; ")) })
    }

    pub(super) async fn inquire(&mut self, SourceInquiry { name, action }: &SourceInquiry) -> Result<Answer, SqlError> {
        match action {
            InquiryAction::Verify { tables, repairs } => self.verify_source(name, tables, *repairs).await,
            InquiryAction::Wait { timeout } => {
                self.wait_for_database(name, timeout.unwrap_or(self.settings.wait())).await
            }
        }
    }

    pub(super) async fn map_position(&mut self, source: &str, position: &str) -> Result<u64, SqlError> {
        self.privileges.authorize(Operation::Describe, Resource::CLUSTER)?;
        let (source, _) = self.defined_source(source)?;
        self.source_control()?.map_position(&source, position.to_owned()).await
    }

    /// A database is not examined, because one table that cannot be captured would then hide the list of all others.
    async fn preview_source(&mut self, source: &SourceDefinition) -> Result<Answer, SqlError> {
        self.uses_of_source(source)?;
        let control = self.source_control()?;
        if source.kind.is_mirror {
            control.examine(source, true).await?;
        }
        previewed(control.tables(source).await?)
    }

    async fn create_source(&mut self, source: &SourceDefinition, with_tables: bool) -> Result<Notices, SqlError> {
        refuse_system_name(&source.name)?;
        self.check_first_name(DefinitionKind::Source, &source.name, source.first_name())?;
        self.check_release_of_options(source)?;
        let uses = self.uses_of_source(source)?;
        let mut notices = self.source_control()?.examine(source, true).await?;
        notices.extend(source.has_stored_secret().then(|| STORED_SECRET.to_owned()));

        let kind = DefinitionKind::Source;
        let name = source.name.clone();
        let text = source.text();
        let mut changes = vec![DefinitionChange::Create(CreateDefinition { kind, name, text, uses })];
        if with_tables {
            let (tables, created) = self.missing_tables(source).await?;
            changes.extend(tables);
            notices.extend(created);
        }
        self.change_source(vec![], changes).await?;

        notices.extend(self.wait_for_source(&source.name).await?);
        Ok(notices)
    }

    /// Waits until the source captures all new changes. Returns a notice if it does not yet.
    async fn wait_for_source(&mut self, name: &str) -> Result<Option<String>, SqlError> {
        let control = self.source_control()?;
        let started = Instant::now();
        while started.elapsed() < self.settings.wait() {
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

    async fn alter_source(&mut self, name: &str, alteration: &Alteration) -> Result<Notices, SqlError> {
        let (before, altered) = self.defined_source(name)?;
        let source = before.altered(alteration)?;
        let mut notices = Vec::new();
        self.check_release_of_options(&source)?;
        let uses = self.uses_of_source(&source)?;
        match alteration {
            Alteration::Pause | Alteration::Resume | Alteration::Promote { force: true } => {}
            Alteration::Promote { .. } if before.promotion != Promotion::None => {}
            Alteration::CopyTable(table) => self.check_copy(&source, table).await?,
            _ => notices = self.source_control()?.examine(&source, false).await?,
        }

        if let (Ok(old), Ok(new)) = (DatabaseSource::of(&before), DatabaseSource::of(&source)) {
            // Only the running source knows whether the name of a topic has a suffix.
            let tables = self.source_control()?.status(name).unwrap_or_default().tables;
            notices.extend(new.new_mask_notices(&old, |table| {
                let listed = tables.iter().find(|listed| listed.name == *table);
                let topic = listed.map_or_else(|| old.topic_of(table), |listed| listed.topic.clone());
                self.shared.shard.catalog().topic(&topic).is_some().then_some(topic)
            }));
        }

        let has_secret = matches!(alteration, Alteration::Set(_)) && source.has_stored_secret();
        notices.extend(has_secret.then(|| STORED_SECRET.to_owned()));

        let alter = AlterDefinition { kind: DefinitionKind::Source, name: name.to_owned(), text: source.text(), uses };
        let mut changes = vec![DefinitionChange::Alter(alter)];
        if matches!(alteration, Alteration::Resume | Alteration::Promote { .. }) {
            changes.extend(self.definitions().get(name).and_then(|stored| stored.end_of_promotion_pause()));
        }
        self.change_source(vec![(name.to_owned(), altered)], changes).await?;

        if matches!(alteration, Alteration::Promote { .. }) {
            self.wait_for_promotion(name).await?;
        }
        Ok(notices)
    }

    /// Waits as long as the source works, and for `daybook.wait_ms` while it retries.
    async fn wait_for_promotion(&mut self, name: &str) -> Result<(), SqlError> {
        let control = self.source_control()?;
        let mut failing = Duration::ZERO;
        let incomplete = |cause: &str| {
            SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("source {name} is not promoted: {cause}"))
        };

        loop {
            let (source, _) = self.defined_source(name)?;
            if source.paused || source.promotion == Promotion::None {
                return Err(incomplete("another session has paused or resumed it"));
            }

            match control.status(name).unwrap_or_default().state {
                SourceState::Promoted => return self.shared.shard.catch_up().await.map_err(|error| propose(&error)),
                SourceState::Promoting => {}
                state if failing > self.settings.wait() || matches!(state, SourceState::Stopped { .. }) => {
                    let hint = "The request remains. RESUME cancels it, and PROMOTE FORCE does not wait for the end.";
                    return Err(incomplete(explained(&state).as_deref().unwrap_or("no leader runs it")).with_hint(hint));
                }
                _ => failing += POLL_INTERVAL,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Keeps the data that the source wrote. If its database is unreachable, an operator must clean up there.
    pub(super) async fn drop_source(&mut self, name: &str) -> Result<Notices, SqlError> {
        let (source, _) = self.defined_source(name)?;
        let control = self.source_control()?;
        self.refuse_sink_of_source(name)?;
        let drop = DropDefinition { kind: DefinitionKind::Source, name: name.to_owned(), cascade: false };
        match self.propose(drop).await? {
            (lsn, Ok(_)) => self.saw(lsn).await,
            (_, Err(error)) => return Err(refusal(&error)),
        }

        let removed = control.remove_upstream(&source).await;
        Ok(removed.unwrap_or_else(|error| vec![format!("its database could not be cleaned up: {error}")]))
    }

    /// Fails if a sink reads the source `name`, which is to be dropped.
    pub(super) fn refuse_sink_of_source(&self, name: &str) -> Result<(), SqlError> {
        let definitions = self.definitions();
        let Some(sink) = definitions.users(name).next() else { return Ok(()) };

        let message = format!("source \"{name}\" is used by sink \"{}\"", sink.name);
        Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message).with_hint("drop that sink first"))
    }

    async fn change_source(
        &mut self,
        expected: Vec<(String, Lsn)>,
        changes: Vec<DefinitionChange>,
    ) -> Result<(), SqlError> {
        let changes = self.with_owners(changes);
        let (lsn, outcome) = self.propose(ChangeDefinitions { expected, changes }).await?;
        self.saw(lsn).await;
        outcome.map(drop).map_err(|error| refusal(&error))
    }

    /// A member with the earlier release could not read the definition.
    fn check_release_of_options(&self, source: &SourceDefinition) -> Result<(), SqlError> {
        if source.needs_current_release() && self.shared.shard.rules() < RulesVersion::CLUSTER_OPERATIONS {
            return Err(refusal(&DefinitionRefusal::NeedsUpgrade));
        }
        Ok(())
    }

    /// A source depends only on its connection.
    fn uses_of_source(&self, source: &SourceDefinition) -> Result<Vec<String>, SqlError> {
        let definitions = self.definitions();
        source.connection().into_iter().map(|name| Ok(definitions.connection(name)?.name.clone())).collect()
    }

    /// Also returns the LSN of its last change.
    pub(super) fn defined_source(&self, name: &str) -> Result<(SourceDefinition, Lsn), SqlError> {
        match self.shared.definitions().get(name) {
            Some(found) if found.kind == DefinitionKind::Source => Ok((
                found
                    .source(&self.shared.options.source_kinds)
                    .cloned()
                    .map_err(|error| SqlError::internal(error.to_string()))?,
                found.altered,
            )),
            Some(found) => Err(refusal(&DefinitionRefusal::OtherKind { kind: found.kind, name: name.to_owned() })),
            None => Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("source \"{name}\" does not exist"))),
        }
    }

    fn refuse_mirror(&self, name: &str, statement: &str) -> Result<(), SqlError> {
        let (SourceDefinition { kind, .. }, _) = self.defined_source(name)?;
        if kind.is_mirror {
            return Err(SqlError::unsupported(format!("{statement} does not support a source FROM {kind}"))
                .with_hint("daybook.sources shows its lag, and ALTER SOURCE … PROMOTE waits for its end"));
        }
        Ok(())
    }

    fn source_control(&self) -> Result<Arc<dyn SourceControl>, SqlError> {
        self.shared.sources.clone().ok_or_else(|| SqlError::unsupported("sources are not available on this server"))
    }
}

fn explained(state: &SourceState) -> Option<String> {
    state.reason().map(|(reason, remedy)| remedy.map_or(reason.to_owned(), |remedy| format!("{reason}. {remedy}")))
}
