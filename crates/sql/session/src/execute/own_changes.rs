//! Lets a query of a materialized view see what the earlier statements of the same request have written.
//!
//! The request `INSERT INTO orders …; SELECT * FROM totals` is one implicit transaction, so the insert is not committed
//! when the query runs. A materialized view has only committed rows. If the request has written to one of its tables,
//! the view's query therefore runs in its place, over the tables with their uncommitted rows.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use daybook_query::SqlError;
use daybook_statement::QueryStatement;
use daybook_text::sqlstate;
use daybook_view::ViewHandle;

use crate::authorize::privileges::readable::Readable;
use crate::context::read_at::ReadAt;
use crate::execute::session_state::SessionState;
use crate::plan::Planned;
use crate::plan::row_locks::plan_with_locks;

const HINT: &str = "put COMMIT before the query, or send it separately";

/// Returns `planned`, or another plan of `query` if that one would miss rows of the implicit transaction.
pub(super) fn with_own_changes(
    session: &mut SessionState,
    planned: Arc<Planned>,
    query: &QueryStatement,
    given: &[Option<DataType>],
) -> Result<Arc<Planned>, SqlError> {
    if planned.uses.system && !session.transaction.grants.is_empty() {
        let message = "the catalogs show the GRANT and REVOKE statements of this request only after its commit";
        session.at.notices.push(SqlError::new(sqlstate::WARNING, message).with_hint(HINT));
    }

    let views = &planned.uses.views;
    let Some((name, _)) = views.iter().find(|(_, view)| has_written_input_of(session, view)) else {
        return Ok(planned);
    };
    let message = format!("view \"{name}\" does not have the rows that this request has written");

    // `rebuilt` makes the planner replace each materialized view by its query. That gives the same rows only if
    // retention has removed none of the view's input (`is_rebuildable`), and if the session has the view's time zone.
    let context = session.statement_context();
    let computed = plan_with_locks(&context, &Arc::new(session.names().rebuilt()), query, given)?;
    let has_all_input = views.iter().all(|(_, view)| session.shared.views.is_rebuildable(&view.name()) == Some(true));
    if !has_all_input || session.privileges.first_denied(&computed.uses.view_inputs).is_some() {
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail("it can be computed only if all its input still exists, and the user may read that input")
            .with_hint(HINT));
    }

    for name in &computed.uses.definitions {
        session
            .shared
            .views
            .check_time_zone(name, session.settings.time_zone())
            .map_err(|error| error.with_hint(HINT))?;
    }

    let notice = format!("{message}, so it is computed from its tables");
    session.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice).with_hint(HINT));
    Ok(Arc::new(computed))
}

fn has_written_input_of(session: &SessionState, view: &ViewHandle) -> bool {
    if session.at.writes.lock().is_none() {
        return false;
    }
    let Ok(inputs) = session.names().inputs_of(&view.name()) else { return true };
    has_written(&session.at, &inputs)
}

/// Whether the open transaction has written to one of `inputs`.
pub(crate) fn has_written(at: &ReadAt, inputs: &[Readable]) -> bool {
    let writes = at.writes.lock();
    inputs.iter().any(|input| match input {
        Readable::Table { topic, .. } | Readable::Topic(topic) => {
            writes.as_ref().is_some_and(|writes| writes.has_topic(topic))
        }
        Readable::View(_) | Readable::AllEvents | Readable::AllRows { .. } => false,
    })
}
