//! Transaction control. Within a transaction, all statements read at the same LSN.

use daybook_text::sqlstate;

use crate::execute::done;
use crate::session::{Session, Transaction};
use crate::statement::TransactionStatement;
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
            TransactionStatement::Begin => {
                if !is_idle {
                    return Ok(noticed("BEGIN", "there is already a transaction in progress"));
                }
                self.begin();
                Ok(done("BEGIN"))
            }
            TransactionStatement::Commit { chain } => {
                let failed = self.transaction.state == TransactionState::Failed;
                let pending = self.take_pending(0);
                let inputs = std::mem::take(&mut self.transaction.inputs);
                self.end(false);
                if !failed {
                    self.privileges.authorize_reads(&inputs)?;
                    self.commit_pending(pending).await?;
                }
                if *chain {
                    self.begin();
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
                self.transaction.savepoints.push((
                    name.clone(),
                    self.transaction.pending.len(),
                    self.transaction.inputs.len(),
                ));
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
                self.take_pending(self.transaction.savepoints[at].1);
                self.transaction.inputs.truncate(self.transaction.savepoints[at].2);
                self.transaction.state = TransactionState::Open;
                Ok(done("ROLLBACK"))
            }
        }
    }

    fn savepoint(&self, name: &str) -> Result<usize, SqlError> {
        let found = self.transaction.savepoints.iter().rposition(|(known, ..)| known == name);
        found.ok_or_else(|| {
            SqlError::new(sqlstate::INVALID_SAVEPOINT_SPECIFICATION, format!("savepoint \"{name}\" does not exist"))
        })
    }

    fn begin(&mut self) {
        self.transaction = Transaction { state: TransactionState::Open, ..Transaction::idle() };
    }

    pub(crate) fn end(&mut self, chain: bool) {
        if let Some(settings) = self.transaction.outer_settings.take() {
            self.settings.return_to(settings);
            self.settings_changed();
        }
        self.cursors.retain(|_, cursor| cursor.is_held());
        self.take_pending(0);
        self.transaction = Transaction::idle();
        if chain {
            self.begin();
        }
    }
}

fn noticed(tag: &str, notice: &str) -> Answer {
    Answer::Done { tag: tag.to_owned(), notice: Some(notice.to_owned()) }
}
