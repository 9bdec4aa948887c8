//! Makes the calls of `set_config` and of the functions for advisory locks take effect. While a query runs, they only
//! record their arguments, because a plan cannot change its session.

use std::sync::Arc;

use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use daybook_query::{SqlError, to_sql_error};
use daybook_statement::Modes;
use futures::TryStreamExt;

use super::advisory_locks::make_calls;
use super::answer::{Answer, RowsTag};
use super::session_state::SessionState;
use super::setting::{change_setting, end_settings};
use super::transaction::lifecycle::{begin_implicit, discard_work};
use crate::context::output::Rows;
use crate::context::read_at::SettingChange;
use crate::context::transaction_state::TransactionState;
use crate::plan::Planned;

/// One execution of a `SELECT`.
pub(super) struct Recording {
    has_calls: bool,
    had_snapshot: bool,
}

impl Recording {
    /// Call it before the query runs.
    pub fn begin(session: &SessionState, planned: &Planned) -> Self {
        let has_calls = planned.sets_config || !planned.lock_columns.is_empty();
        if has_calls {
            *session.at.setting_changes.lock() = Some(Vec::new());
            *session.at.lock_calls.lock() = (!planned.lock_columns.is_empty()).then(Vec::new);
        }
        Self { has_calls, had_snapshot: session.transaction.snapshot.is_some() }
    }

    /// A query with such calls runs to its end now, so that its effects do not depend on how many rows the client fetches.
    pub async fn answer(self, session: &mut SessionState, planned: &Planned, rows: Rows) -> Result<Answer, SqlError> {
        let (schema, rows) = rows;
        if !self.has_calls {
            return Ok(Answer::Rows { schema, rows, tag: RowsTag::Select });
        }

        let mut batches: Vec<_> = rows.try_collect().await.map_err(to_sql_error)?;
        apply_setting_changes(session)?;
        if !planned.lock_columns.is_empty() {
            batches = vec![Box::pin(make_calls(session, &planned.lock_columns, &batches, self.had_snapshot)).await?];
        }

        let rows =
            RecordBatchStreamAdapter::new(Arc::clone(&schema), futures::stream::iter(batches.into_iter().map(Ok)));
        Ok(Answer::Rows { schema, rows: Box::pin(rows), tag: RowsTag::Select })
    }
}

/// Applies the changes that the calls of `set_config` have recorded: all of them, or none.
fn apply_setting_changes(session: &mut SessionState) -> Result<(), SqlError> {
    let changes = session.at.setting_changes.lock().take().unwrap_or_default();
    let is_own_transaction = session.transaction.state == TransactionState::Idle;
    if is_own_transaction {
        begin_implicit(&session.settings, &mut session.transaction, Modes::default());
        session.transaction.has_run_query = true;
    }

    for SettingChange { name, value, is_local } in changes {
        change_setting(session, &name, value.as_deref(), is_local)?;
    }

    if is_own_transaction {
        discard_work(session);
        end_settings(session, true);
    }
    Ok(())
}
