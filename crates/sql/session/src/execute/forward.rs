//! Runs a query on another member if this one does not have all the tables and views that it reads. That happens when
//! the option `members` places a relation on only some members of a cluster.
//!
//! For example, a client of member 1 reads the view `totals`, which only member 2 keeps. Member 1 plans the query and
//! checks the rights. `query.rs` then calls `remote_inputs`, which returns `totals`, and `forward_query`. That sends
//! the text, the parameters, the identity, the settings and the LSN or time to read at. Member 2 returns rows, and
//! cursors, `COPY` and `INSERT` use them like local rows.
//!
//! A forwarded statement only reads, so it can be sent again until its first rows have arrived. The member that
//! receives it never forwards it further, but declines it if it lacks an input.

mod dispatch;
pub(crate) mod feed;

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use datafusion::common::DataFusionError;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{Expr, Query};
use daybook_handle::DefinitionKind;
use daybook_query::{SqlError, visit_expressions};
use daybook_sql_catalog::{CatalogItem, UNCOMMITTED};
use daybook_statement::QueryStatement;
use daybook_text::{is_temporary, sqlstate};
use daybook_types::{Lsn, NodeId};
use daybook_view::ViewHandle;
use futures::{StreamExt, TryStreamExt, stream};

use self::dispatch::{Dispatch, describe_locations, names};
use crate::context::engine_context::EngineContext;
use crate::context::members::connection::Call;
use crate::context::members::message::{Client, DECLINED, Forwarded, Message, Purpose, Reply, Request, unexpected};
use crate::context::output::{self, Rows};
use crate::context::read_at::ReadAt;
use crate::context::requested_position::RequestedPosition;
use crate::context::seen_changes::SeenChanges;
use crate::context::settings::Settings;
use crate::context::statement_timeout::limit_planning;
use crate::execute::answer::{Answer, RowsTag};
use crate::execute::open_transaction::Transaction;
use crate::execute::own_changes::has_written;
use crate::execute::session_state::SessionState;
use crate::plan::Planned;
use crate::plan::inputs::Uses;
use crate::read::choose_read_lsn::{WaitLimit, reach, without_offsets};

/// These functions use or change state that only the member of the client has.
const SESSION_FUNCTIONS: &[&str] = &[
    "set_config",
    "nextval",
    "setval",
    "currval",
    "lastval",
    "pg_backend_pid",
    "pg_cancel_backend",
    "pg_terminate_backend",
    "pg_stat_statements_reset",
];

/// A statement for another member.
pub(crate) struct RemoteStatement<'a> {
    /// The tables and materialized views that the member must have.
    pub inputs: Vec<Arc<CatalogItem>>,
    pub text: String,
    pub parameters: &'a [ScalarValue],
    pub wanted: RequestedPosition,
    /// Set if the query may omit recent changes of sources: the LSN and the changes that it must still include.
    pub earlier: Option<(Lsn, SeenChanges)>,
}

impl Planned {
    /// The tables and materialized views whose stored rows the plan reads.
    fn stored_inputs(&self) -> impl Iterator<Item = &Arc<CatalogItem>> {
        let used = self.uses.definitions.iter().filter_map(|name| self.definitions.get(name));
        used.filter(|used| used.is_stored_table() || self.uses.views.iter().any(|(name, _)| *name == used.name))
    }

    /// Whether it scans a relation that this member does not maintain.
    fn reads_elsewhere(&self) -> bool {
        self.handles().any(ViewHandle::is_elsewhere)
    }

    /// The handles of the stored rows of all materialized views and tables that the plan reads.
    fn handles(&self) -> impl Iterator<Item = &ViewHandle> {
        self.uses.views.iter().map(|(_, view)| view).chain(self.uses.tables.iter().map(|table| &table.rows))
    }
}

/// Decides where a query runs. Returns the inputs that another member must have, or `None` if it runs here.
pub(crate) fn remote_inputs(
    session: &SessionState,
    planned: &Planned,
    query: &QueryStatement,
) -> Result<Option<Vec<Arc<CatalogItem>>>, SqlError> {
    // The usual case: this member keeps every input, and none is moving.
    if planned.handles().all(ViewHandle::is_settled) {
        return Ok(None);
    }
    // This member has itself received the statement from another one.
    if session.request.forwarded_position.is_some() {
        return if planned.reads_elsewhere() { Err(declined()) } else { Ok(None) };
    }
    // These inputs are on other members, or are moving and should already or still be read there.
    let absent =
        Vec::from_iter(planned.stored_inputs().filter(|input| !session.shared.views.locator().is_here(input)).cloned());
    if absent.is_empty() && !planned.reads_elsewhere() {
        return Ok(None);
    }
    // An input is absent, or is moving away. The query is forwarded unless something ties it to this member.
    let Some(obstacle) = obstacle(&session.shared, &session.transaction, &session.at, planned, query) else {
        return Ok(Some(planned.stored_inputs().cloned().collect()));
    };
    // During a move, both the old and the new members maintain the relation.
    if !planned.reads_elsewhere() {
        return Ok(None);
    }

    let message = format!(
        "this member does not have {}, and cannot forward a statement that {obstacle}",
        names(&session.privileges, &absent)
    );
    let error = SqlError::unsupported(message)
        .with_detail(describe_locations(&session.privileges, &absent))
        .with_hint("connect to such a member, or copy the rows first with CREATE TEMPORARY TABLE … AS SELECT");
    if absent.iter().any(|input| input.kind != DefinitionKind::Table) {
        return Err(error);
    }

    // The scan of a table replays its topic, and fails if records are missing from it.
    let message = format!("{}, so it reads the topic instead", error.message);
    session.at.notices.push(SqlError { sqlstate: sqlstate::WARNING, message, ..error });
    Ok(None)
}

/// Says what ties the statement to this member, so that another one would not give the same result. The text follows "a
/// statement that" in an error. `None` if it can be forwarded. `transaction.pending` has the uncommitted changes of
/// definitions, and `uses.restricted` the inputs whose row policies apply.
fn obstacle(
    shared: &EngineContext,
    transaction: &Transaction,
    at: &ReadAt,
    planned: &Planned,
    query: &QueryStatement,
) -> Option<String> {
    let uses = &planned.uses;
    let committed = shared.definitions();
    let is_changed = |used: &Arc<CatalogItem>| {
        used.altered == UNCOMMITTED || committed.get(&used.name).is_none_or(|known| known.id != used.id)
    };
    let mut used = uses.definitions.iter().filter_map(|name| planned.definitions.get(name));

    let obstacle = if query.text.is_empty() {
        "is a write other than a plain INSERT … SELECT"
    } else if uses.definitions.iter().any(|name| is_temporary(name)) {
        "reads a temporary table or view"
    } else if uses.files {
        "reads files"
    } else if !uses.daybook_relations.is_empty() {
        "reads the schema daybook"
    } else if query.as_of.is_none() && (has_written(at, &uses.reads) || has_written(at, &uses.view_inputs)) {
        "reads a table that its transaction has written to"
    } else if !transaction.pending.is_empty() && (uses.system || !uses.restricted.is_empty() || used.any(is_changed)) {
        "depends on definitions that its transaction has changed"
    } else {
        return session_function(&query.query).map(|name| format!("calls {name}()"));
    };
    Some(obstacle.to_owned())
}

/// Runs a query on another member, and returns its rows with the columns of `planned`.
pub(crate) async fn forward_query(
    session: &mut SessionState,
    planned: &Planned,
    statement: RemoteStatement<'_>,
    purpose: Purpose,
) -> Result<Rows, SqlError> {
    let (_, (schema, rows)) = forward_rows(session, statement, purpose).await?;
    let columns = |schema: &Schema| {
        Vec::from_iter(schema.fields().iter().map(|field| (field.name().clone(), field.data_type().clone())))
    };
    if columns(&schema) != columns(&planned.schema) {
        let message = "the columns of the query have changed while it was forwarded";
        return Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, message).with_hint("run the statement again"));
    }
    Ok((Arc::clone(&planned.schema), output::rows(&planned.schema, rows, session.statement_timeout())))
}

/// Runs an EXPLAIN on another member, and adds a line that names the member.
pub(crate) async fn forward_explain(
    session: &mut SessionState,
    statement: RemoteStatement<'_>,
) -> Result<Answer, SqlError> {
    if session.request.forwarded_position.is_some() {
        return Err(declined());
    }

    let (node, (schema, rows)) = forward_rows(session, statement, Purpose::Read).await?;
    let (_, last) = output::one(output::texts(&[("QUERY PLAN", vec![Some(format!("forwarded to node {node}"))])]));
    let rows = Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&schema), rows.chain(last)));
    Ok(Answer::Rows { schema, rows, tag: RowsTag::Explain })
}

/// Starts the statement on another member, and returns that member and the stream of rows. The session records the LSN
/// at which the member has read, as it does for a local query.
async fn forward_rows(
    session: &mut SessionState,
    statement: RemoteStatement<'_>,
    purpose: Purpose,
) -> Result<(NodeId, Rows), SqlError> {
    let is_as_of = statement.wanted.is_as_of();
    let timeout = session.statement_timeout();
    let started = limit_planning(forward(session, statement, purpose), timeout).await?;
    let (call, Reply::Started { lsn, reads }, message) = started else {
        return Err(unexpected());
    };
    session.transaction.reads.forwarded = Some(reads);

    if let Some(lsn) = lsn {
        // The other member can be ahead, and the next statements of the transaction read here at the same LSN.
        if session.transaction.keeps_snapshot() {
            reach_log(&session.shared, &session.settings, &session.at, lsn).await?;
        }
        session.has_read(&without_offsets(lsn), is_as_of);
    }

    let node = call.node();
    let (schema, first) = output::one(message.rows()?);
    let rest = stream::try_unfold(call, next_rows).map_err(|error| DataFusionError::External(Box::new(error)));
    Ok((node, (Arc::clone(&schema), Box::pin(RecordBatchStreamAdapter::new(schema, first.chain(rest))))))
}

/// Starts a statement on another member. Returns the call and its first reply.
async fn forward(
    session: &mut SessionState,
    statement: RemoteStatement<'_>,
    purpose: Purpose,
) -> Result<(Call, Reply, Message), SqlError> {
    let RemoteStatement { inputs, text, parameters, wanted, earlier } = statement;
    let snapshot = session.transaction.snapshot.as_ref().map(|cut| cut.lsn);
    let window_bytes = purpose.window_bytes();
    // `needed` is the entry of the log that the other member must have applied. It is sent as a token.
    let (wanted, needed) = match purpose {
        Purpose::Write => (wanted, session.shared.shard.applied()),
        _ => position_for_read(&session.shared, &session.settings, &session.transaction, wanted),
    };

    let client = Client {
        identity: session.privileges.identity.export(),
        user: session.client.user.clone(),
        database: session.client.database.clone(),
        settings: session.settings.changed().without_token(),
    };
    let start = Request::Start(Box::new(Forwarded {
        client,
        text,
        purpose,
        token: session.shared.shard.token(needed).to_string(),
        wanted,
        earlier,
        snapshot,
        reads_history: session.transaction.reads_history,
        now_ms: session.transaction.now_ms,
    }));

    let dispatch = Dispatch {
        privileges: session.privileges.clone(),
        inputs,
        start: Message::new(&start).with_parameters(parameters)?,
        window_bytes,
        notices: session.at.notices.clone(),
        wait: session.settings.wait(),
    };
    dispatch.run().await
}

/// The position at which another member reads, and the entry that it must have applied before it plans the query.
///
/// Members that have lost their leader can have stopped at different entries. A *stale* read, which accepts the data
/// that a member already has, must then still work, so it waits only for the definitions, which include the row
/// policies. It requests the position `Available`.
fn position_for_read(
    shared: &EngineContext,
    settings: &Settings,
    transaction: &Transaction,
    wanted: RequestedPosition,
) -> (RequestedPosition, Lsn) {
    let shard = &shared.shard;
    let is_cut_off = || settings.token().is_empty() && shard.serves_without_leader();
    let is_stale = transaction.snapshot.is_none()
        && !wanted.is_as_of()
        && (wanted == RequestedPosition::Available || is_cut_off());
    if !is_stale {
        return (wanted, shard.applied());
    }

    let last_definition = shared.definitions().all().map(|item| item.altered).max();
    (RequestedPosition::Available, last_definition.unwrap_or_default())
}

/// Waits until this member has applied `lsn`.
async fn reach_log(shared: &EngineContext, settings: &Settings, at: &ReadAt, lsn: Lsn) -> Result<(), SqlError> {
    let notices = at.notices.clone();
    reach(&shared.shard, &Uses::default(), lsn, WaitLimit::new(settings.wait(), &notices)).await
}

async fn next_rows(mut call: Call) -> Result<Option<(RecordBatch, Call)>, SqlError> {
    match call.receive().await? {
        (Reply::Rows, message) => Ok(Some((message.rows()?, call))),
        (Reply::End, _) => Ok(None),
        _ => Err(unexpected()),
    }
}

/// One of the [`SESSION_FUNCTIONS`] that the query calls.
fn session_function(query: &Query) -> Option<&'static str> {
    let mut found = None;
    visit_expressions(&mut query.clone(), &mut |part| {
        if let Expr::Function(call) = part
            && let Some(name) = call.name.0.last().and_then(|last| last.as_ident())
        {
            found = found.or(SESSION_FUNCTIONS.iter().copied().find(|known| name.value.eq_ignore_ascii_case(known)));
        }
    });
    found
}

fn declined() -> SqlError {
    SqlError::new(DECLINED, "it does not have all inputs now")
}
