//! Transaction control and modes. Within a transaction block, all statements read at the same LSN.

use daybook_text::{is_temporary, sqlstate};
use daybook_write::Writes;

use crate::execute::done;
use crate::session::{Savepoint, Session, Transaction};
use crate::statement::{Effect, Kind, Modes, TransactionStatement};
use crate::{Answer, SqlError, Statement, TransactionState};

/// Savepoints that may be open at a time.
const SAVEPOINTS_MAX: usize = 1000;

impl TransactionStatement {
    /// Whether it is accepted after a failure.
    pub(crate) fn ends(&self) -> bool {
        matches!(self, Self::Commit { .. } | Self::Rollback { .. } | Self::RollbackTo(_))
    }
}

impl Session {
    pub(super) async fn transact(&mut self, statement: &TransactionStatement) -> Result<Answer, SqlError> {
        let is_idle = self.transaction.state == TransactionState::Idle;
        match statement {
            TransactionStatement::Set(_) if is_idle => {
                Ok(noticed("SET", "SET TRANSACTION can only be used in transaction blocks"))
            }
            TransactionStatement::Set(modes) => self.set_modes(*modes).map(|()| done("SET")),
            TransactionStatement::SetDefault(modes) => self.set_default_modes(*modes),
            TransactionStatement::Begin(modes) if is_idle => {
                self.begin(*modes);
                Ok(done("BEGIN"))
            }
            TransactionStatement::Begin(modes) => {
                self.set_modes(*modes)?;
                if self.is_in_block() {
                    return Ok(noticed("BEGIN", "there is already a transaction in progress"));
                }

                // As in PostgreSQL, the block includes the earlier statements of the request.
                self.transaction.is_implicit = false;
                self.is_partly_committed = false;
                self.keep_default_modes();
                Ok(done("BEGIN"))
            }
            TransactionStatement::Commit { chain } => {
                let failed = self.transaction.state == TransactionState::Failed;
                let modes = self.transaction.modes;
                if failed {
                    self.roll_back();
                } else {
                    self.commit().await?;
                }
                if *chain {
                    self.begin(modes);
                }

                let tag = if failed { "ROLLBACK" } else { "COMMIT" };
                Ok(if is_idle { noticed(tag, "there is no transaction in progress") } else { done(tag) })
            }
            TransactionStatement::Rollback { chain } => {
                let modes = self.transaction.modes;
                self.roll_back();
                if *chain {
                    self.begin(modes);
                }

                let notice = "there is no transaction in progress";
                Ok(if is_idle { noticed("ROLLBACK", notice) } else { done("ROLLBACK") })
            }
            _ if !self.is_in_block() => {
                Err(SqlError::new(sqlstate::NO_ACTIVE_SQL_TRANSACTION, "a savepoint needs a transaction")
                    .with_hint("BEGIN first"))
            }
            TransactionStatement::Savepoint(name) => {
                if self.transaction.savepoints.len() >= SAVEPOINTS_MAX {
                    return Err(SqlError::new(
                        sqlstate::PROGRAM_LIMIT_EXCEEDED,
                        format!("the limit of {SAVEPOINTS_MAX} savepoints has been reached"),
                    ));
                }
                let pending = self.transaction.pending.len();
                let inputs = self.transaction.inputs.len();
                let writes = self.at.writes.lock().as_ref().map(Writes::savepoint).unwrap_or_default();
                let settings = self.settings_at_end.clone().map(|at_end| (self.settings.clone(), at_end));
                let temporary = self.at.temporary.rows.lock().savepoint();
                self.transaction.savepoints.push(Savepoint {
                    name: name.clone(),
                    pending,
                    inputs,
                    writes,
                    temporary,
                    settings,
                });
                Ok(done("SAVEPOINT"))
            }
            TransactionStatement::Release(name) => {
                let at = self.savepoint(name)?;
                self.transaction.savepoints.truncate(at);
                Ok(done("RELEASE"))
            }
            TransactionStatement::RollbackTo(name) => {
                let at = self.savepoint(name)?;
                self.transaction.savepoints.truncate(at + 1);
                let Savepoint { pending, inputs, writes, temporary, .. } = self.transaction.savepoints[at];
                self.at.writes.lock().as_mut().map_or(Ok(()), |all| all.roll_back(writes))?;
                self.at.temporary.rows.lock().roll_back(temporary);
                self.take_pending(pending);
                self.transaction.inputs.truncate(inputs);
                self.transaction.state = TransactionState::Open;

                match self.transaction.savepoints[at].settings.clone() {
                    Some((settings, at_end)) => {
                        self.adopt_settings(settings);
                        self.settings_at_end = Some(at_end);
                    }
                    None => self.end_settings(false),
                }
                Ok(done("ROLLBACK"))
            }
        }
    }

    fn savepoint(&self, name: &str) -> Result<usize, SqlError> {
        let found = self.transaction.savepoints.iter().rposition(|savepoint| savepoint.name == name);
        found.ok_or_else(|| {
            SqlError::new(sqlstate::INVALID_SAVEPOINT_SPECIFICATION, format!("savepoint \"{name}\" does not exist"))
        })
    }

    fn set_default_modes(&mut self, modes: Modes) -> Result<Answer, SqlError> {
        if let Some(is_read_only) = modes.is_read_only {
            self.change_setting("default_transaction_read_only", Some(if is_read_only { "on" } else { "off" }), false)?;
        }
        if let Some(is_serializable) = modes.is_serializable {
            self.change_setting("default_transaction_isolation", is_serializable.then_some("serializable"), false)?;
        }
        Ok(done("SET"))
    }

    /// Changes the modes of the open transaction.
    pub(super) fn set_modes(&mut self, new: Modes) -> Result<(), SqlError> {
        let is_late = self.transaction.has_run_query || !self.transaction.savepoints.is_empty();
        if new.is_read_only == Some(false) && is_late && self.is_read_only() {
            let message = "transaction read-write mode must be set before any query";
            return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message).with_hint("begin a new transaction"));
        }

        let modes = &mut self.transaction.modes;
        modes.is_read_only = new.is_read_only.or(modes.is_read_only);
        modes.is_serializable = new.is_serializable.or(modes.is_serializable);
        Ok(())
    }

    /// Whether the next statement would run in a read-only transaction.
    pub(crate) fn is_read_only(&self) -> bool {
        self.transaction.reads_history || self.transaction.modes.is_read_only.unwrap_or(self.settings.is_read_only())
    }

    pub(crate) fn refuse_in_read_only(&self, statement: &Statement, effect: Effect) -> Result<(), SqlError> {
        if !effect.writes() || !self.is_read_only() {
            return Ok(());
        }
        let write = match &*statement.kind {
            Kind::Write(write) | Kind::CopyIn(write, _) => Some(&**write),
            Kind::Merge(clauses) => clauses.first(),
            _ => None,
        };
        if let Some(write) = write
            && is_temporary(&self.search_path().resolve(write.table.0.as_deref(), &write.table.1))
        {
            return Ok(());
        }

        let message = format!("cannot execute {} in a read-only transaction", statement.verb());
        Err(SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message)
            .with_hint("use a transaction that is not READ ONLY and does not begin with AS OF"))
    }

    /// Whether BEGIN has opened a transaction that has not ended.
    pub(crate) fn is_in_block(&self) -> bool {
        self.transaction.state != TransactionState::Idle && !self.transaction.is_implicit
    }

    /// Whether a read fixes the position of the later statements. Until an implicit transaction writes or names its
    /// isolation level, each of its queries reads the latest state, as with PostgreSQL's default level.
    pub(crate) fn keeps_snapshot(&self) -> bool {
        let Transaction { state, is_implicit, now_ms, modes, .. } = &self.transaction;
        *state == TransactionState::Open && (!is_implicit || now_ms.is_some() || modes.is_serializable.is_some())
    }

    fn begin(&mut self, modes: Modes) {
        self.transaction = Transaction { state: TransactionState::Open, modes, ..Transaction::idle() };
        self.keep_default_modes();
    }

    pub(crate) fn begin_implicit(&mut self, modes: Modes) {
        self.begin(modes);
        self.transaction.is_implicit = true;
    }

    /// A transaction that is read-only by default remains so if it changes that default.
    fn keep_default_modes(&mut self) {
        if self.settings.is_read_only() {
            self.transaction.modes.is_read_only.get_or_insert(true);
        }
    }

    pub(crate) fn roll_back(&mut self) {
        self.discard_work();
        self.end_settings(false);
        self.is_partly_committed = false;
    }

    /// Ends the transaction, but leaves its settings in effect.
    pub(super) fn discard_work(&mut self) {
        self.cursors.retain(|_, cursor| cursor.is_held());
        self.take_pending(0);
        *self.at.writes.lock() = None;
        self.at.temporary.roll_back();
        self.transaction = Transaction::idle();
    }
}

fn noticed(tag: &str, notice: &str) -> Answer {
    Answer::Done { tag: tag.to_owned(), notice: Some(notice.to_owned()) }
}
