//! Runs the statements of one request in one implicit transaction, as PostgreSQL does. A request is a query string with
//! one or more statements, or the statements before a Sync message of the extended protocol.
//!
//! If a statement fails, nothing remains of the rows that the request has written, or of what it has changed or dropped.
//! Some statements cannot be part of a transaction. A request may combine them only with statements that add something new,
//! which are then committed before them.
//!
//! For example, in `CREATE TABLE t …; ALTER SOURCE s …`, the first statement has the `Effect` `Adds`, and the second
//! has `ChangesConnector`, which no rollback can undo. So the table is committed before the source is altered. `DELETE
//! FROM t; ALTER SOURCE s …` is refused, because the first effect is `Changes`. The same holds for `NeedsCommit`, the
//! effect of a statement that cannot work with uncommitted changes, such as waiting for a sink.
//!
//! The methods extend `Session` (`session.rs`), which serves one connection. The protocol calls `check_request` before
//! a query string, and `end_pipeline` after a request. Each statement passes through `execute_in_request`.

use std::pin::pin;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::scalar::ScalarValue;
use daybook_query::SqlError;
use daybook_statement::{Effect, Kind, Modes, Normalized, Statement, TransactionStatement};
use daybook_text::sqlstate;

use crate::context::statement_statistics::Category;
use crate::context::transaction_state::TransactionState;
use crate::execute::answer::Answer;
use crate::execute::transaction::lifecycle::{begin_implicit, refuse_in_read_only};
use crate::execute::write::commit::{commit_implicit, commit_work};
use crate::session::Session;

impl Session {
    /// Refuses a request in which a change follows a statement that no rollback can undo. Call it before the first
    /// statement runs. The opposite order is refused when it is reached, and the change is then rolled back.
    pub fn check_request(&self, statements: &[Statement]) -> Result<(), SqlError> {
        // Otherwise each `PREPARE` would copy all that the session has prepared.
        if statements.len() == 1 {
            return Ok(());
        }

        let mut prepared = std::borrow::Cow::Borrowed(self.prepared.by_name());
        let mut follows_connector = false;

        for statement in statements {
            match (&*statement.kind, statement.effect(&prepared)) {
                (Kind::Prepare { name, statement }, _) => {
                    drop(prepared.to_mut().insert(name.clone(), statement.clone()))
                }
                (Kind::Transaction(TransactionStatement::Begin(_) | TransactionStatement::Commit { .. }), _) => {
                    follows_connector = false;
                }
                (_, Effect::ChangesConnector) => follows_connector = true,
                (_, Effect::Changes) if follows_connector => {
                    let message = format!(
                        "{} cannot be in one transaction with a statement that changes a source or a sink, or with ERASE",
                        statement.verb()
                    );
                    return Err(not_together(message).at(statement.offset + 1));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Says whether more statements of the same request can follow the next one. They then share a transaction.
    /// The caller must call [`Self::end_pipeline`] after the request.
    pub fn set_pipelined(&mut self, is_pipelined: bool) {
        self.state.request.is_pipelined = is_pipelined;
        // A project that was cancelled has left it set.
        self.state.request.is_project = false;
        self.set_described(None, Vec::new());
    }

    /// Says which columns the client expects from the next statement, and which of them in binary format. A write
    /// whose result could not be sent fails before its commit. Call it after [`Self::set_pipelined`].
    pub fn set_described(&mut self, schema: Option<SchemaRef>, binary_columns: Vec<bool>) {
        self.state.request.described = schema;
        self.state.request.binary_columns = binary_columns;
    }

    /// Commits the implicit transaction of a request, if it is still open.
    pub async fn end_pipeline(&mut self) -> Result<(), SqlError> {
        if !self.state.transaction.is_implicit {
            return Ok(());
        }

        let running = self.start_work("COMMIT".into(), &self.limits());
        self.measure_as(&running, Arc::new(Normalized::new("COMMIT".to_owned())), Category::Transaction);
        let committed = running.run(pin!(commit_implicit(&mut self.state))).await;
        // The client must not get its answer before other sessions can take the advisory locks of the transaction.
        self.state.locks.confirm_release().await;
        committed.map_err(|error| self.fail_with(error))
    }

    /// Runs a statement in the transaction that it belongs to, if the modes of that transaction allow its effect.
    pub(crate) async fn execute_in_request(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
    ) -> Result<Answer, SqlError> {
        let effect = statement.effect(self.prepared.by_name());
        refuse_in_read_only(&self.state, statement, effect)?;

        // A *block* is a transaction that `BEGIN` has opened. There, the statement itself decides whether it can run.
        let runs_alone =
            matches!(effect, Effect::NeedsCommit | Effect::ChangesConnector) && !self.state.transaction.is_in_block();
        let answer = if runs_alone {
            Box::pin(self.execute_alone(statement, effect, parameters)).await?
        } else {
            self.execute_in_transaction(statement, effect, parameters).await?
        };

        // As in PostgreSQL, the last statement of a request fails if the commit does. A statement that returns rows can
        // still fail while they are read, so `end_pipeline` commits after it.
        if !self.state.request.is_pipelined && matches!(answer, Answer::Done { .. }) {
            commit_implicit(&mut self.state).await?;
        }
        Ok(answer)
    }

    /// Runs a statement in the open transaction, or in a new implicit one if more statements can follow. An implicit
    /// transaction records its effects for `execute_alone`.
    async fn execute_in_transaction(
        &mut self,
        statement: &Statement,
        effect: Effect,
        parameters: &[ScalarValue],
    ) -> Result<Answer, SqlError> {
        // A query can call `nextval` without beginning a transaction.
        if self.state.transaction.state == TransactionState::Idle {
            self.state.at.sequences.lock().release_ranges();
        }

        let ends = matches!(&*statement.kind, Kind::Transaction(end) if end.ends());
        if self.state.request.is_pipelined && !ends && self.state.transaction.state == TransactionState::Idle {
            begin_implicit(&self.state.settings, &mut self.state.transaction, Modes::default());
        }
        self.state.transaction.has_run_query |=
            effect != Effect::Session && self.state.transaction.state == TransactionState::Open;

        // `created_table` lets an `ADD PRIMARY KEY` that follows a `CREATE TABLE` create that table again with the key.
        // Any statement other than `ALTER` ends that possibility.
        if !matches!(&*statement.kind, Kind::Alter(_)) {
            self.state.transaction.created_table = None;
        }

        let answer = self.execute_resolved(statement, parameters).await?;
        if self.state.transaction.is_implicit {
            self.state.transaction.has_added |= effect == Effect::Adds;
            self.state.transaction.has_changed |= effect == Effect::Changes;
        }
        Ok(answer)
    }

    /// Commits the implicit transaction, runs the statement, and begins a new one with the same modes if the request
    /// continues. `is_partly_committed` makes a later error say that not everything was undone.
    async fn execute_alone(
        &mut self,
        statement: &Statement,
        effect: Effect,
        parameters: &[ScalarValue],
    ) -> Result<Answer, SqlError> {
        if self.state.transaction.has_changed {
            let message =
                format!("this {} statement cannot be in one transaction with earlier changes", statement.verb());
            return Err(not_together(message));
        }

        let continues = self.state.transaction.is_implicit || self.state.request.is_pipelined;
        let modes = self.state.transaction.modes;
        if self.state.transaction.is_implicit {
            let has_added = self.state.transaction.has_added;
            commit_work(&mut self.state).await?;
            self.state.request.is_partly_committed |= has_added;
        }

        let answer = self.execute_resolved(statement, parameters).await?;
        if continues {
            self.state.request.is_partly_committed |= effect.writes();
            begin_implicit(&self.state.settings, &mut self.state.transaction, modes);
        }
        Ok(answer)
    }
}

fn not_together(message: String) -> SqlError {
    SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message)
        .with_detail("the statements of one query string, or before one Sync message, are one transaction")
        .with_hint("send them separately, or put COMMIT between them")
}
