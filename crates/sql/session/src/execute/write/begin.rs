//! Prepares a transaction for its first write.
//!
//! Without `BEGIN`, this opens an implicit transaction. It fixes the time that `now()` returns and that the new records
//! get. It also chooses the *snapshot*: the position in the log at which the writes read, and from which the commit
//! looks for conflicts.

use daybook_handle::Cut;
use daybook_query::SqlError;
use daybook_statement::Modes;

use crate::context::engine_context::EngineContext;
use crate::context::settings::Settings;
use crate::context::transaction_state::TransactionState;
use crate::execute::open_transaction::Transaction;
use crate::execute::query::requested_position;
use crate::execute::session_state::SessionState;
use crate::execute::transaction::lifecycle::begin_implicit;
use crate::plan::inputs::Uses;
use crate::read::choose_read_lsn::{WaitLimit, find};

pub(super) fn begin_write(shared: &EngineContext, settings: &Settings, transaction: &mut Transaction) {
    if transaction.state == TransactionState::Idle {
        begin_implicit(settings, transaction, Modes::default());
    }
    transaction.now_ms.get_or_insert_with(|| shared.shard.record_time().0);
}

/// The snapshot of the transaction, which the first call or query chooses. A `Cut` is an LSN with the end offsets that
/// the partitions had then.
pub(super) async fn write_snapshot(session: &mut SessionState) -> Result<Cut, SqlError> {
    if let Some(cut) = &session.transaction.snapshot {
        return Ok(cut.clone());
    }

    // `find` is called only to wait until this node has reached the position that the session requires, for example
    // that of its own last write. The snapshot is then the node's current position.
    let wanted = requested_position(session, None, &[]).await?;
    let notices = session.at.notices.clone();
    let limit = WaitLimit::new(session.settings.wait(), &notices);
    find(&session.shared.shard, &Uses::default(), wanted, limit, 0).await?;
    Ok(session.transaction.snapshot.insert(session.shared.shard.cut()).clone())
}
