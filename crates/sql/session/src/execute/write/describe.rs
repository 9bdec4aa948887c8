//! Returns the plan of an `INSERT`, `UPDATE`, `DELETE` or `MERGE` from its last execution, or makes it, and checks the
//! rights.
//!
//! A driver that prepares a statement also asks for the types of its parameters and for the columns of `RETURNING`,
//! before it runs. These are derived here from the plan.
//!
//! The plan consists of ordinary queries, such as the one that chooses the rows of an `UPDATE` (`plan.rs`). A parameter
//! that is assigned directly to a column is in none of them, and takes the type of that column.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef, SchemaRef};
use daybook_auth::{Operation, Resource};
use daybook_query::{DECIMAL_PARAMETER, SqlError};
use daybook_statement::write::{ConflictAction, Write};
use daybook_value::NUMERIC;

use super::plan::{Query, Source, WritePlan, plain, without_position};
use super::policies::is_restricted_in;
use super::target::target_table;
use super::unique_claims::{UniqueIndex, unique_indexes};
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::Readable;
use crate::context::written_rows::Scope;
use crate::execute::answer::Described;
use crate::execute::query::plan_query;
use crate::execute::session_state::SessionState;
use crate::plan::Planned;

/// Describes one statement. `writes` has one element, except for a `MERGE`, which has one for each clause. `given` has
/// the types of parameters that the client has specified.
pub(crate) fn describe_writes(
    session: &mut SessionState,
    writes: &[Write],
    given: &[Option<DataType>],
) -> Result<Described, SqlError> {
    let mut fields = Vec::from_iter(given.iter().map(|kind| kind.clone().map(plain)));
    let mut schema = None;
    for write in writes {
        schema = describe_write(session, write, &mut fields)?;
    }

    let parameters = fields.into_iter().map(|field| field.unwrap_or_else(|| plain(DataType::Utf8))).collect();
    Ok(Described { parameters, schema })
}

/// Adds the types of the parameters that it can derive to `fields`. Returns the columns of RETURNING.
fn describe_write(
    session: &mut SessionState,
    write: &Write,
    fields: &mut Vec<Option<FieldRef>>,
) -> Result<Option<SchemaRef>, SqlError> {
    let plan = write_plan(session, write)?;
    // `RETURNING` and `ON CONFLICT` are planned as queries over internal tables that have the rows being written. These
    // tables exist while `scope` lives, in `session.at`, the state that the session shares with its plans. With
    // `is_blind`, the planner lets the queries scan the target table without the privilege SELECT.
    let scope = Scope::open(&session.at, &plan.table);
    let is_blind = writes_blindly(&session.privileges, &plan);
    scope.set(|written| written.is_blind = is_blind);
    fields.resize(fields.len().max(write.parameters.last().map_or(0, |last| last + 1)), None);

    for (index, column) in &plan.assigned {
        let field = fields[*index].get_or_insert_with(|| Arc::new(plan.table.definition.columns[*column].field()));
        // Only `NUMERIC`, our own encoding, has all values of `numeric`, but queries do not accept it for a parameter.
        // A parameter that occurs a second time can be in a query too, as in `SET price = $1 WHERE price < $1`, so it
        // gets an Arrow decimal. `write.parameters` is sorted, with each occurrence.
        if field.data_type().is_decimal() || *field.data_type() == NUMERIC {
            let second = write.parameters.partition_point(|other| other < index) + 1;
            let is_in_query = write.parameters.get(second) == Some(index) || matches!(plan.source, Source::Query(_));
            *field = plain(if is_in_query { DECIMAL_PARAMETER } else { NUMERIC });
        }
    }

    let mut schema = None;
    for query in plan.queries() {
        let known: Vec<_> = fields.iter().map(|field| Some(field.as_ref()?.data_type().clone())).collect();
        let planned = plan_part(session, query, &known)?;
        for index in query.statement.parameters() {
            fields[index] = fields[index].take().or_else(|| planned.parameters.get(index).cloned());
        }
        schema = plan.returning.as_ref().map(|_| Arc::clone(&planned.schema));
    }
    Ok(schema)
}

/// Returns the plan of `write`, and checks the rights of the user.
pub(super) fn write_plan(session: &SessionState, write: &Write) -> Result<Arc<WritePlan>, SqlError> {
    // The parsed statement keeps its last plan. That is used again if the table and its unique indexes are the same,
    // and if row policies still do, or still do not, restrict the user (`is_restricted`).
    let mut kept = write.plan.lock();
    let earlier = kept.clone().and_then(|plan| plan.downcast::<WritePlan>().ok());
    let table = target_table(session, &write.table, earlier.as_ref().map(|plan| &plan.table))?;
    let is_restricted = is_restricted_in(&session.privileges, &session.definitions(), &table);
    let name = &table.definition.name;
    let item = session.definitions().get(name).cloned().ok_or_else(|| SqlError::unknown_relation(name))?;
    let fits = |plan: &Arc<WritePlan>| {
        let planned = plan.unique.iter().map(|index| (index.name.as_str(), index.definition.clone()));
        Arc::ptr_eq(&plan.table, &table)
            && plan.policy_checks.is_some() == is_restricted
            && planned.eq(unique_indexes(&item))
    };
    *kept = None;
    let plan = match earlier.filter(fits) {
        Some(plan) => plan,
        None => {
            let unique = UniqueIndex::all_of(&item, &table)?;
            Arc::new(WritePlan::new(table, unique, write, is_restricted)?)
        }
    };

    let table = &plan.table.definition;
    plan.privileges(write).try_for_each(|privilege| session.privileges.authorize_write(privilege, &table.name))?;

    // `ON CONFLICT DO UPDATE` and `RETURNING` show rows without a query that names the table, so the right to read it
    // is checked here. The rows of a table are the records of a topic. A user who may write to that topic as a Kafka
    // producer needs no such right for `RETURNING`.
    let is_producer = || session.privileges.identity.allows(Operation::Write, Resource::topic(&table.topic));
    if matches!(plan.conflict, ConflictAction::Update(_)) || (plan.returning.is_some() && !is_producer()) {
        session.privileges.authorize_reads(&[Readable::table(table.name.clone(), table)])?;
    }
    *kept = Some(Arc::<WritePlan>::clone(&plan));
    Ok(plan)
}

/// Whether the statement changes rows that its user may not read. As in PostgreSQL, `DELETE FROM t` and
/// `UPDATE t SET a = 1` do not need SELECT.
pub(super) fn writes_blindly(privileges: &Privileges, plan: &WritePlan) -> bool {
    let table = &plan.table.definition;
    plan.reads_no_values
        // The right to produce to the table's topic also allows SQL writes. But a Kafka producer can change only the
        // rows whose keys it knows, and a blind `DELETE FROM t` would let it change all. So such a user gets no
        // exception, and needs SELECT.
        && !privileges.identity.allows(Operation::Write, Resource::topic(&table.topic))
        && !privileges.allows(Operation::Read, &Readable::table(table.name.clone(), table))
}

pub(super) fn plan_part(
    session: &mut SessionState,
    query: &Query,
    given: &[Option<DataType>],
) -> Result<Arc<Planned>, SqlError> {
    plan_query(session, &query.kind, &query.statement, given).map_err(without_position)
}
