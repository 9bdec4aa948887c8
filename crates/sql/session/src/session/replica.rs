//! What a session does in addition on a member of a cluster.
//!
//! A follower can be behind the leader, and a client can have written through another member. So before a statement
//! reads, the member confirms that it has applied all acknowledged writes. A follower also reports itself as a standby,
//! so that PostgreSQL's drivers can find the leader.

use daybook_query::SqlError;
use daybook_statement::{Kind, ROLE, SettingStatement, Statement};
use daybook_text::sqlstate;

use crate::execute::prepared_statements::PreparedStatements;
use crate::execute::session_state::SessionState;

/// Waits until this member has the definitions and rows that any member has acknowledged. Does not wait if the
/// statement reads nothing, or if the session has chosen a position itself.
pub(crate) async fn catch_up(
    session: &mut SessionState,
    prepared: &PreparedStatements,
    statement: &Statement,
) -> Result<(), SqlError> {
    if !session.shared.shard.is_replicated() {
        return Ok(());
    }
    note_role(session);
    let kind = &*statement.kind;
    let sets_role = matches!(kind, Kind::Setting(SettingStatement::Set { name, value: Some(_), .. }) if name == ROLE);
    let reads =
        sets_role || !matches!(kind, Kind::Empty | Kind::Setting(_) | Kind::Transaction(_) | Kind::Nothing { .. });
    // `now_ms` is set by the first write of a transaction, which has caught up already. So has a transaction with a
    // *snapshot*, the fixed position in the log at which it reads.
    let continues_writing = matches!(kind, Kind::Write(_) | Kind::Merge(_)) && session.transaction.now_ms.is_some();
    if !reads || continues_writing || session.settings.stale_reads() || session.transaction.snapshot.is_some() {
        return Ok(());
    }

    // A member in a standby region can serve reads without asking the leader. But a change must always be based on the
    // state of the leader.
    let confirmed = match statement.effect(prepared.by_name()).writes() {
        true => session.shared.shard.catch_up().await,
        false => session.shared.shard.catch_up_for_read().await,
    };
    confirmed.map_err(|error| {
        SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "this member cannot confirm that it is up to date")
            .with_detail(error.to_string())
            .with_hint("try another member, or SET daybook.stale_reads = on to read what this member has")
    })
}

/// Updates the settings by which `target_session_attrs` and JDBC's `targetServerType` find the leader.
pub(crate) fn note_role(session: &mut SessionState) {
    // `follows_bucket`: this node is a read-only follower of the backup that another one writes to object storage.
    let follows = session.shared.follows_bucket || session.shared.role.follows(&session.shared.shard);
    if follows != session.settings.is_standby() {
        session.settings.set_standby(follows);
        session.settings_changed();
    }
}
