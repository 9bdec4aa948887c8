//! Statements that write rows (`docs/reference/sql/writing.md`). Each runs in a transaction, which is implicit unless BEGIN came first.

mod alter_table;
mod commit;
mod conflicts;
mod constraints;
mod copy_in;
mod create_table;
mod drop_column;
mod like;
mod merge;
mod plan;
mod policies;
mod reads;
mod removals;
mod rows;
mod unique;
mod unique_index;
mod written_rows;

use std::sync::Arc;
use std::time::{Duration, Instant};

use datafusion::scalar::ScalarValue;
use daybook_auth::{Operation, Privilege, Resource};
use daybook_shards::{Cut, DefinitionKind};
use daybook_text::{is_temporary, sqlstate};
use daybook_write::{Table, Writes};

pub(super) use self::commit::RowChanges;
pub(crate) use self::constraints::WrittenTable;
pub use self::copy_in::CopyIn;
pub(crate) use self::plan::WritePlan;
pub(crate) use self::reads::{StatementReads, ViewReads};
pub(crate) use self::written_rows::{WrittenRows, is_blind_target, written_relation};
use super::done;
use super::pending::Change;
use crate::define_error::refusal;
use crate::names::Uses;
use crate::position::{WaitLimit, find};
use crate::session::{Session, Transaction};
use crate::statement::write::{Modification, TableName, Truncate, Write, WriteAction};
use crate::statement::{Modes, NewTable, TableAction};
use crate::{Answer, SqlError, TransactionState};

/// The longest pause before a statement runs again after a conflict.
const BACKOFF_MS_MAX: u64 = 32;

#[derive(Clone, Copy)]
pub(super) enum Work<'a> {
    Rows(&'a Write, &'a [ScalarValue]),
    /// With a write for each clause.
    Merge(&'a [Write], &'a [ScalarValue]),
    Truncate(&'a Truncate),
    /// With the name of the table.
    AlterTable(&'a str, &'a [TableAction]),
    /// With the text of the statement.
    CreateTable(&'a str, &'a NewTable),
}

impl Session {
    /// A statement that is a transaction by itself runs again after a conflict, because the client has seen none of it.
    pub(super) async fn write(&mut self, work: Work<'_>) -> Result<Answer, SqlError> {
        let Transaction { has_added, has_changed, snapshot, modes, .. } = &self.transaction;
        let is_first = !self.is_in_block() && !has_added && !has_changed && snapshot.is_none();
        let modes = *modes;

        let started = Instant::now();
        let mut backoff_ms = 1;
        loop {
            match self.write_once(work).await {
                Err(error)
                    if is_first
                        && error.sqlstate == sqlstate::SERIALIZATION_FAILURE
                        && started.elapsed() < self.settings.wait() => {}
                result => return result,
            }

            self.discard_work();
            self.begin_implicit(modes);
            tokio::time::sleep(Duration::from_millis(uuid::Uuid::new_v4().as_u64_pair().1 % backoff_ms)).await;
            backoff_ms = BACKOFF_MS_MAX.min(backoff_ms * 2);
        }
    }

    async fn write_once(&mut self, work: Work<'_>) -> Result<Answer, SqlError> {
        if !matches!(work, Work::AlterTable(..)) {
            self.refuse_serializable()?;
        }
        self.begin_write();
        self.begin_reads();
        let answer = match work {
            Work::Rows(write, parameters) => self.write_rows(write, parameters).await?.into_answer(),
            Work::Merge(clauses, parameters) => Box::pin(self.merge(clauses, parameters)).await?,
            Work::Truncate(Truncate { tables, restarts_identity }) => {
                let answer = self.truncate(tables).await?;
                if *restarts_identity {
                    self.restart_all(tables).await?;
                }
                answer
            }
            Work::AlterTable(name, actions) => Box::pin(self.alter_table(name, actions)).await?,
            Work::CreateTable(text, table) => self.create_table_and_topic(text, table).await?,
        };

        if !self.is_pipelined {
            self.commit_implicit().await?;
        }
        Ok(answer)
    }

    fn begin_write(&mut self) {
        if self.transaction.state == TransactionState::Idle {
            self.begin_implicit(Modes::default());
        }
        self.transaction.now_ms.get_or_insert_with(|| self.shared.shard.record_time().0);
    }

    pub(super) fn refuse_serializable(&self) -> Result<(), SqlError> {
        let is_set = |name: &&str| self.settings.get(name).unwrap_or_default().eq_ignore_ascii_case("serializable");
        let levels = ["default_transaction_isolation", "transaction_isolation"];
        if self.transaction.modes.is_serializable.unwrap_or_else(|| levels.iter().any(is_set)) {
            return Err(SqlError::unsupported("a SERIALIZABLE transaction cannot write")
                .with_hint("use REPEATABLE READ, and update the rows that must not change before the commit"));
        }
        Ok(())
    }

    async fn truncate(&mut self, names: &[TableName]) -> Result<Answer, SqlError> {
        for name in names {
            let table = self.target(name, None)?;
            self.refuse_restricted_truncate(&table)?;
            if is_temporary(&table.definition.name) {
                self.at.temporary.rows.lock().truncate(&table.definition.topic)?;
                continue;
            }
            if table.definition.is_keyed() {
                let deletion = Write::new(name.clone(), WriteAction::Modify(Modification::default()));
                self.write_rows(&Write { is_truncate: true, ..deletion }, &[]).await?;
                continue;
            }

            self.require_on_table(Privilege::Truncate, &table.definition.name)?;
            if !self.transaction.is_implicit {
                self.snapshot().await?;
            }
            self.with_writes(|writes| writes.truncate(&table, self.transaction.snapshot.is_some()))?;

            for name in self.tables_of_topic(&table.definition.topic) {
                self.refuse_unseen_truncate(&name)?;
                self.change(Change::Truncate { name }).await?.map_err(|error| refusal(&error))?;
            }
        }
        Ok(done("TRUNCATE TABLE"))
    }

    fn tables_of_topic(&self, topic: &str) -> Vec<String> {
        self.definitions().tables().filter(|table| table.topic == topic).map(|table| table.name.clone()).collect()
    }

    /// The table with this name, if the user may see it. Returns `known` if that is still its definition.
    fn target(&self, (schema, name): &TableName, known: Option<&Arc<Table>>) -> Result<Arc<Table>, SqlError> {
        let name = self.search_path().resolve(schema.as_deref(), name);
        let Some(found) = self.named_definition(&name).filter(|found| self.privileges.sees(found)) else {
            self.privileges.authorize(Operation::Describe, Resource::view(&name))?;
            return Err(SqlError::unknown_relation(&name));
        };

        let Some(definition) = (found.kind == DefinitionKind::Table).then(|| found.table()).transpose()? else {
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("cannot change {} \"{name}\"", found.kind))
                .with_hint("write to a table"));
        };
        self.privileges.refuse_stopped(std::slice::from_ref(&name), &self.definitions())?;

        match known.filter(|known| known.definition == *definition) {
            Some(known) => Ok(Arc::clone(known)),
            None if found.captured().is_some() => Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("cannot change table \"{name}\", which follows a source"),
            )
            .with_hint("write to the upstream database")),
            None => Table::new(definition, &self.shared.shard).map(Arc::new),
        }
    }

    /// Checks a right on a topic now, and again at the commit.
    fn require(&mut self, operation: Operation, topic: &str) -> Result<(), SqlError> {
        self.privileges.authorize(operation, Resource::topic(topic))?;
        let right = (operation, topic.to_owned());
        if !self.transaction.rights.contains(&right) {
            self.transaction.rights.push(right);
        }
        Ok(())
    }

    /// Checks a privilege on a table now, and again at the commit.
    fn require_on_table(&mut self, privilege: Privilege, table: &str) -> Result<(), SqlError> {
        self.privileges.authorize_write(privilege, table)?;
        if self.privileges.identity.is_administrator() {
            return Ok(());
        }

        // A table that this transaction has created is not in the log, so no other session can revoke a privilege on it.
        let committed = self.shared.definitions();
        let in_log = self.definitions().get(table).and_then(|found| committed.by_id(found.id));
        let right = in_log.map(|found| (privilege, found.name.clone()));
        if let Some(right) = right.filter(|right| !self.transaction.table_rights.contains(right)) {
            self.transaction.table_rights.push(right);
        }
        Ok(())
    }

    /// The position of the transaction, which the first call or query chooses.
    async fn snapshot(&mut self) -> Result<Cut, SqlError> {
        if let Some(cut) = &self.transaction.snapshot {
            return Ok(cut.clone());
        }

        let wanted = self.wanted(None, &[]).await?;
        let notices = self.notices();
        let limit = WaitLimit::new(self.settings.wait(), &notices);
        find(&self.shared.shard, &Uses::default(), wanted, limit, 0).await?;
        Ok(self.transaction.snapshot.insert(self.shared.shard.cut()).clone())
    }

    pub(crate) fn with_writes<T>(&self, change: impl FnOnce(&mut Writes) -> T) -> T {
        change(
            self.at.writes.lock().get_or_insert_with(|| Writes::new(self.shared.options.temporary_directory.clone())),
        )
    }
}
