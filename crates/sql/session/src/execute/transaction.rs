//! Transaction control. Within a transaction, all statements read at the same LSN.

use daybook_text::sqlstate;
use daybook_write::Writes;

use crate::execute::done;
use crate::session::{Savepoint, Session, Transaction};
use crate::statement::{Modes, TransactionStatement};
use crate::{Answer, SqlError, TransactionState};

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
            TransactionStatement::Set(_) if is_idle => Ok(done("SET")),
            TransactionStatement::Set(new) => {
                let modes = &mut self.transaction.modes;
                modes.is_read_only = new.is_read_only.or(modes.is_read_only);
                modes.is_serializable = new.is_serializable.or(modes.is_serializable);
                Ok(done("SET"))
            }
            TransactionStatement::SetDefault(modes) => self.set_default_modes(*modes),
            TransactionStatement::Begin(modes) => {
                if !is_idle {
                    return Ok(noticed("BEGIN", "there is already a transaction in progress"));
                }
                self.begin(*modes);
                Ok(done("BEGIN"))
            }
            TransactionStatement::Commit { chain } => {
                let failed = self.transaction.state == TransactionState::Failed;
                let modes = self.transaction.modes;
                if failed {
                    self.end(false);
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
                self.end(*chain);
                let notice = "there is no transaction in progress";
                Ok(if is_idle { noticed("ROLLBACK", notice) } else { done("ROLLBACK") })
            }
            _ if is_idle => Err(SqlError::new(sqlstate::NO_ACTIVE_SQL_TRANSACTION, "a savepoint needs a transaction")
                .with_hint("BEGIN first")),
            TransactionStatement::Savepoint(name) => {
                if self.transaction.savepoints.len() >= SAVEPOINTS_MAX {
                    return Err(SqlError::new(
                        sqlstate::PROGRAM_LIMIT_EXCEEDED,
                        format!("the limit of {SAVEPOINTS_MAX} savepoints has been reached"),
                    ));
                }
                let (pending, inputs) = (self.transaction.pending.len(), self.transaction.inputs.len());
                let writes = self.at.writes.lock().as_ref().map(Writes::savepoint).unwrap_or_default();
                self.transaction.savepoints.push(Savepoint { name: name.clone(), pending, inputs, writes });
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
                let Savepoint { pending, inputs, writes, .. } = self.transaction.savepoints[at];
                self.at.writes.lock().as_mut().map_or(Ok(()), |all| all.roll_back(writes))?;
                self.take_pending(pending);
                self.transaction.inputs.truncate(inputs);
                self.transaction.state = TransactionState::Open;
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
            self.settings.set("default_transaction_read_only", Some(if is_read_only { "on" } else { "off" }))?;
        }
        if let Some(is_serializable) = modes.is_serializable {
            self.settings.set("default_transaction_isolation", is_serializable.then_some("serializable"))?;
        }
        Ok(done("SET"))
    }

    pub(super) fn begin(&mut self, modes: Modes) {
        self.transaction = Transaction { state: TransactionState::Open, modes, ..Transaction::idle() };
    }

    pub(crate) fn end(&mut self, chain: bool) {
        if let Some(settings) = self.transaction.outer_settings.take() {
            self.settings.return_to(settings);
            self.settings_changed();
        }
        self.cursors.retain(|_, cursor| cursor.is_held());
        self.take_pending(0);
        *self.at.writes.lock() = None;
        let ended = std::mem::replace(&mut self.transaction, Transaction::idle());
        if chain {
            self.begin(ended.modes);
        }
    }
}

fn noticed(tag: &str, notice: &str) -> Answer {
    Answer::Done { tag: tag.to_owned(), notice: Some(notice.to_owned()) }
}
