//! Executes `BEGIN`, `COMMIT`, `ROLLBACK`, savepoints and `SET TRANSACTION`.
//!
//! All statements of a transaction block read at the same LSN. Its writes and its changes of definitions stay in the
//! session until the commit (`write/commit.rs`), so a rollback only discards them.
//!
//! The LSN is a position in the log, and *definitions* are the objects in the catalog. A transaction is *implicit* if a
//! write or a request with several statements has begun it without `BEGIN`. A savepoint has the lengths of the lists
//! `pending` (changes of definitions) and `inputs` (what these read), and a mark in the written records and in the
//! advisory locks.

pub(crate) mod lifecycle;

use daybook_query::SqlError;
use daybook_statement::{Modes, TransactionStatement};
use daybook_table::write::Writes;
use daybook_text::sqlstate;

use self::lifecycle::{discard_work, keep_default_modes, set_modes};
use super::setting::{adopt_settings, change_setting, end_settings};
use crate::context::transaction_state::TransactionState;
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::Savepoint;
use crate::execute::pending::draft::take_pending;
use crate::execute::session_state::SessionState;
use crate::execute::write::commit;

/// Savepoints that may be open at a time.
const SAVEPOINTS_MAX: usize = 1000;

pub(crate) async fn transact(session: &mut SessionState, statement: &TransactionStatement) -> Result<Answer, SqlError> {
    let is_idle = session.transaction.state == TransactionState::Idle;
    match statement {
        TransactionStatement::Set(_) if is_idle => {
            Ok(noticed("SET", "SET TRANSACTION can only be used in transaction blocks"))
        }
        TransactionStatement::Set(modes) => set_modes(session, *modes).map(|()| done("SET")),
        TransactionStatement::SetDefault(modes) => set_default_modes(session, *modes),
        TransactionStatement::Begin(modes) if is_idle => {
            lifecycle::begin(&session.settings, &mut session.transaction, *modes);
            Ok(done("BEGIN"))
        }
        TransactionStatement::Begin(modes) => {
            set_modes(session, *modes)?;
            if session.transaction.is_in_block() {
                return Ok(noticed("BEGIN", "there is already a transaction in progress"));
            }

            // As in PostgreSQL, the block includes the earlier statements of the request.
            session.transaction.is_implicit = false;
            session.request.is_partly_committed = false;
            keep_default_modes(&session.settings, &mut session.transaction);
            Ok(done("BEGIN"))
        }
        TransactionStatement::Commit { chain } => {
            let failed = session.transaction.state == TransactionState::Failed;
            let modes = session.transaction.modes;
            if failed {
                roll_back(session);
            } else {
                commit::commit(session).await?;
            }
            if *chain {
                lifecycle::begin(&session.settings, &mut session.transaction, modes);
            }

            let tag = if failed { "ROLLBACK" } else { "COMMIT" };
            Ok(if is_idle { noticed(tag, "there is no transaction in progress") } else { done(tag) })
        }
        TransactionStatement::Rollback { chain } => {
            let modes = session.transaction.modes;
            roll_back(session);
            if *chain {
                lifecycle::begin(&session.settings, &mut session.transaction, modes);
            }

            let notice = "there is no transaction in progress";
            Ok(if is_idle { noticed("ROLLBACK", notice) } else { done("ROLLBACK") })
        }
        _ if !session.transaction.is_in_block() => {
            Err(SqlError::new(sqlstate::NO_ACTIVE_SQL_TRANSACTION, "a savepoint needs a transaction")
                .with_hint("BEGIN first"))
        }
        TransactionStatement::Savepoint(name) => {
            if session.transaction.savepoints.len() >= SAVEPOINTS_MAX {
                return Err(SqlError::new(
                    sqlstate::PROGRAM_LIMIT_EXCEEDED,
                    format!("the limit of {SAVEPOINTS_MAX} savepoints has been reached"),
                ));
            }
            let pending = session.transaction.pending.len();
            let inputs = session.transaction.inputs.len();
            let writes = session.at.writes.lock().as_ref().map(Writes::savepoint).unwrap_or_default();
            let settings = session.settings_at_end.clone().map(|at_end| (session.settings.clone(), at_end));
            let temporary = session.at.temporary.rows.lock().savepoint();
            session.transaction.savepoints.push(Savepoint {
                name: name.clone(),
                pending,
                inputs,
                advisory_locks: session.locks.savepoint(),
                writes,
                temporary,
                settings,
            });
            Ok(done("SAVEPOINT"))
        }
        TransactionStatement::Release(name) => {
            let at = session.transaction.savepoint(name)?;
            session.transaction.savepoints.truncate(at);
            Ok(done("RELEASE"))
        }
        TransactionStatement::RollbackTo(name) => {
            let at = session.transaction.savepoint(name)?;
            session.transaction.savepoints.truncate(at + 1);
            let Savepoint { pending, inputs, advisory_locks, writes, temporary, .. } =
                session.transaction.savepoints[at];
            session.at.writes.lock().as_mut().map_or(Ok(()), |all| all.roll_back(writes))?;
            session.at.temporary.rows.lock().roll_back(temporary);
            take_pending(&session.privileges, &mut session.transaction, &session.at, pending);
            session.transaction.inputs.truncate(inputs);
            session.locks.roll_back(advisory_locks);
            session.transaction.state = TransactionState::Open;

            match session.transaction.savepoints[at].settings.clone() {
                Some((settings, at_end)) => {
                    adopt_settings(session, settings);
                    session.settings_at_end = Some(at_end);
                }
                None => end_settings(session, false),
            }
            Ok(done("ROLLBACK"))
        }
    }
}

fn set_default_modes(session: &mut SessionState, modes: Modes) -> Result<Answer, SqlError> {
    if let Some(is_read_only) = modes.is_read_only {
        change_setting(session, "default_transaction_read_only", Some(if is_read_only { "on" } else { "off" }), false)?;
    }
    if let Some(is_serializable) = modes.is_serializable {
        change_setting(session, "default_transaction_isolation", is_serializable.then_some("serializable"), false)?;
    }
    Ok(done("SET"))
}

pub(crate) fn roll_back(session: &mut SessionState) {
    discard_work(session);
    session.locks.end_transaction();
    end_settings(session, false);
    session.request.is_partly_committed = false;
}

fn noticed(tag: &str, notice: &str) -> Answer {
    Answer::Done { tag: tag.to_owned(), notice: Some(notice.to_owned()) }
}
