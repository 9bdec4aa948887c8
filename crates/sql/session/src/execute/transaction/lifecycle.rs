//! Begins a transaction, sets its *modes* (read-only, the isolation level), and discards its uncommitted work.
//!
//! `BEGIN` and `ROLLBACK` use these functions, and so do the *implicit* transactions that a write or a request with
//! several statements begins without `BEGIN`.

use daybook_query::SqlError;
use daybook_statement::{Effect, Kind, Modes, Statement};
use daybook_text::{is_temporary, sqlstate};

use crate::context::settings::Settings;
use crate::context::transaction_state::TransactionState;
use crate::execute::open_transaction::Transaction;
use crate::execute::pending::draft::take_pending;
use crate::execute::session_state::SessionState;

/// Changes the modes of the open transaction.
pub(crate) fn set_modes(session: &mut SessionState, new: Modes) -> Result<(), SqlError> {
    let is_late = session.transaction.has_run_query || !session.transaction.savepoints.is_empty();
    if new.is_read_only == Some(false) && is_late && session.is_read_only() {
        let message = "transaction read-write mode must be set before any query";
        return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message).with_hint("begin a new transaction"));
    }

    let modes = &mut session.transaction.modes;
    modes.is_read_only = new.is_read_only.or(modes.is_read_only);
    modes.is_serializable = new.is_serializable.or(modes.is_serializable);
    Ok(())
}

pub(crate) fn refuse_in_read_only(
    session: &SessionState,
    statement: &Statement,
    effect: Effect,
) -> Result<(), SqlError> {
    if !effect.writes() || !session.is_read_only() {
        return Ok(());
    }
    let write = match &*statement.kind {
        Kind::Write(write) | Kind::CopyIn(write, _) => Some(&**write),
        Kind::Merge(clauses) => clauses.first(),
        _ => None,
    };
    if let Some(write) = write
        && is_temporary(&session.search_path().resolve(write.table.0.as_deref(), &write.table.1))
    {
        return Ok(());
    }

    let message = format!("cannot execute {} in a read-only transaction", statement.verb());
    Err(SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message)
        .with_hint("use a transaction that is not READ ONLY and does not begin with AS OF"))
}

pub(super) fn begin(settings: &Settings, transaction: &mut Transaction, modes: Modes) {
    *transaction = Transaction { state: TransactionState::Open, modes, ..Transaction::idle() };
    keep_default_modes(settings, transaction);
}

pub(crate) fn begin_implicit(settings: &Settings, transaction: &mut Transaction, modes: Modes) {
    begin(settings, transaction, modes);
    transaction.is_implicit = true;
}

/// A transaction that is read-only by default remains so if it changes that default. The same holds for
/// `daybook.snapshot_per_query`.
pub(super) fn keep_default_modes(settings: &Settings, transaction: &mut Transaction) {
    transaction.allows_snapshot_per_query = settings.snapshot_per_query();
    if settings.is_read_only() {
        transaction.modes.is_read_only.get_or_insert(true);
    }
}

/// Ends the transaction, but leaves its settings in effect.
pub(crate) fn discard_work(session: &mut SessionState) {
    session.cursors.end_transaction();
    // This discards all uncommitted changes of the catalog. `writes` has the uncommitted records.
    take_pending(&session.privileges, &mut session.transaction, &session.at, 0);
    *session.at.writes.lock() = None;
    session.at.temporary.roll_back();
    session.at.sequences.lock().release_ranges();
    session.transaction = Transaction::idle();
}

/// Called before a write. A commit detects only conflicts on written or locked rows, which is not serializable.
pub(crate) fn refuse_serializable(settings: &Settings, transaction: &Transaction) -> Result<(), SqlError> {
    let is_set = |name: &&str| settings.get(name).unwrap_or_default().eq_ignore_ascii_case("serializable");
    let levels = ["default_transaction_isolation", "transaction_isolation"];
    if transaction.modes.is_serializable.unwrap_or_else(|| levels.iter().any(is_set)) {
        return Err(SqlError::unsupported("a SERIALIZABLE transaction cannot write")
            .with_hint("use REPEATABLE READ, and update the rows that must not change before the commit"));
    }
    Ok(())
}
