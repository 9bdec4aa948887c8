//! Proposes a command that changes *definitions* (tables, views and other objects in the catalog) to the replicated
//! log, and waits until the state machine has applied or refused it.
//!
//! The setting `daybook.ack` lets a client continue before the command is committed. That is not possible if the
//! statement needs the answer, or if the server has users, because the audit record must have the outcome.

use daybook_command::{DefinitionRefusal, Proposable, ProposeError};
use daybook_query::SqlError;
use daybook_types::Lsn;

use super::audit::audited_changes;
use crate::context::define_error::propose;
use crate::context::engine_context::EngineContext;
use crate::context::settings::Settings;
use crate::execute::session_state::SessionState;

/// Proposes `command`, and waits for the *stage* in `daybook.ack`, which says how far a write must have come. Returns
/// `None` if the command is not committed yet.
pub(super) async fn propose_until_stage<C, T: Send + 'static>(
    session: &mut SessionState,
    command: C,
) -> Result<Option<(Lsn, C::Answer)>, SqlError>
where
    C: Proposable<Answer = Result<T, DefinitionRefusal>> + Clone,
{
    // A server is *open* until it has users. After that, the audit record needs the answer.
    if !session.shared.access.is_open() {
        return propose_changes(session, command).await.map(Some);
    }

    let applied = session.writing_shard().propose_until(command, session.settings.stage()).await;
    Ok(applied.map_err(|error| propose(&error))?.map(|applied| (applied.lsn, applied.answer)))
}

/// For statements that depend on the answer, and so never return early.
/// Also records the change in the audit topic, even if the client cancels the statement.
pub(super) async fn propose_changes<C, T: Send + 'static>(
    session: &mut SessionState,
    command: C,
) -> Result<(Lsn, C::Answer), SqlError>
where
    C: Proposable<Answer = Result<T, DefinitionRefusal>> + Clone,
{
    let identity = session.privileges.identity.clone();
    let changes = audited_changes(session, command.clone().into());
    let shard = session.writing_shard().acknowledging(session.settings.stage());
    let recorded = tokio::spawn(async move {
        let applied = shard.propose(command).await;
        let error: Option<&dyn std::fmt::Display> = match &applied {
            Ok(applied) => applied.answer.as_ref().err().map(|refusal| refusal as _),
            Err(error) => Some(error),
        };
        changes.iter().for_each(|change| change.record(&identity, error));
        applied
    });
    let applied = recorded.await.unwrap_or(Err(ProposeError::Unknown)).map_err(|error| propose(&error))?;
    if applied.answer.is_ok() {
        session.shared.access.flush_audit().await.map_err(|error| propose(&error))?;
    }
    Ok((applied.lsn, applied.answer))
}

/// Waits until the view is registered, which is immediate unless the machine is busy. The backfill continues in the
/// background.
pub(super) async fn wait_for_view(shared: &EngineContext, settings: &Settings, name: &str) {
    let known = async {
        while shared.views.view(name).is_none() {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    };
    let _ = tokio::time::timeout(settings.wait(), known).await;
}
