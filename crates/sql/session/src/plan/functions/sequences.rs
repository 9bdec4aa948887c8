//! `nextval`, `setval`, `currval`, `lastval` and `pg_get_serial_sequence`, for the counters of identity and serial columns.
//!
//! A counter is named `TABLE_COLUMN_seq`, with the current name of its table. As in PostgreSQL, a rollback does not undo
//! a call.
//!
//! A `Sequence` is the counter of one column. For a committed, permanent table, its value is in the log. `names`
//! (`plan/names.rs`) has the catalog and the rights of the session, and `names.at.sequences` is the session's own
//! state, such as the values for `currval` and `lastval`.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, Int64Array, StringArray};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{Expr, LogicalPlan, ScalarFunctionArgs};
use daybook_auth::{Operation, Resource};
use daybook_command::{ChangeDefinitions, DefinitionChange, Privilege, SequenceValue};
use daybook_handle::DefinitionKind;
use daybook_query::{SqlError, to_sql_error, visit_plan_expressions};
use daybook_text::{is_temporary, parse_name, quoted, sqlstate};

use super::external;
use crate::context::define_error::{propose, refusal};
use crate::context::sequences::Sequence;
use crate::plan::catalog::pg::hashed;
use crate::plan::names::SessionNames;

const SETVAL: &str = "setval";
/// The only one of these functions that neither reads nor changes a counter.
pub(super) const NAME_OF_SEQUENCE: &str = "pg_get_serial_sequence";

/// The name of each function, its numbers of arguments, and the type of its result.
pub(super) const FUNCTIONS: [(&str, &[usize], DataType); 5] = [
    ("nextval", &[1], DataType::Int64),
    (SETVAL, &[2, 3], DataType::Int64),
    ("currval", &[1], DataType::Int64),
    ("lastval", &[0], DataType::Int64),
    (NAME_OF_SEQUENCE, &[2], DataType::Utf8),
];

/// The optimizer removes a call whose value is not needed. For `setval`, that would lose its effect.
pub(crate) fn refuse_nested_setval(plan: &LogicalPlan) -> Result<(), SqlError> {
    let mut below = plan;
    while let LogicalPlan::Projection(projection) = below {
        below = &projection.input;
    }

    let visited = visit_plan_expressions(below, &mut |_, expr| match expr {
        Expr::ScalarFunction(call) if call.name() == SETVAL => Err(external(
            SqlError::unsupported("setval can be called only in the outermost select list, without ORDER BY or LIMIT")
                .with_hint("send SELECT setval(…) as a statement of its own"),
        )),
        _ => Ok(TreeNodeRecursion::Continue),
    });
    visited.map(drop).map_err(to_sql_error)
}

/// The OID of the sequence `text`, for a cast to `regclass`.
pub(super) fn oid_of(names: &SessionNames, text: &str) -> Option<i32> {
    find(names, text).ok().as_ref().map(oid)
}

/// The reverse of [`oid_of`]. The name has a schema unless the search path has the table.
pub(super) fn name_of_oid(names: &SessionNames, oid: i32) -> Option<String> {
    let sequence = find(names, &oid.to_string()).ok()?;
    let stored = sequence.name();
    let (schema, name) = names.definitions.split_name(&stored);
    Some(if is_in_path(names, &sequence) { quoted(name) } else { format!("{}.{}", quoted(schema), quoted(name)) })
}

/// The OIDs of the sequences that cannot be named without their schema.
pub(super) fn outside_path(names: &SessionNames) -> Vec<i32> {
    let all = names.definitions.all().filter(|table| names.privileges.sees(table)).flat_map(Sequence::all_of);
    all.filter(|sequence| !is_in_path(names, sequence)).map(|sequence| oid(&sequence)).collect()
}

fn is_in_path(names: &SessionNames, sequence: &Sequence) -> bool {
    let (schema, table) = names.definitions.split_name(&sequence.table.name);
    names.search_path().is_visible(schema, table)
}

pub(super) fn call(names: &SessionNames, function: &str, args: &ScalarFunctionArgs) -> Result<ArrayRef, SqlError> {
    let argument = |at: usize, kind: DataType| -> Result<ArrayRef, SqlError> {
        let values = args.args[at].to_array(args.number_rows).map_err(to_sql_error)?;
        cast_with_options(&values, &kind, &CastOptions { safe: false, ..CastOptions::default() }).map_err(to_sql_error)
    };
    if function == "lastval" {
        let last = names.at.sequences.lock().last.ok_or_else(|| undefined("lastval"))?;
        return Ok(Arc::new(Int64Array::from_value(last, args.number_rows)));
    }

    let first = argument(0, DataType::Utf8)?;
    let texts = Vec::from_iter(first.as_string::<i32>());
    if function == NAME_OF_SEQUENCE {
        let columns = argument(1, DataType::Utf8)?;
        let pairs = texts.iter().zip(columns.as_string::<i32>()).map(|(table, column)| table.zip(column));
        let found = pairs.map(|pair| pair.map_or(Ok(None), |(table, column)| name_of(names, table, column)));
        return Ok(Arc::new(found.collect::<Result<StringArray, _>>()?));
    }

    let mut results = Vec::with_capacity(texts.len());
    for run in texts.chunk_by(|one, other| one == other) {
        let Some(sequence) = run[0].map(|text| find(names, text)).transpose()? else {
            results.resize(results.len() + run.len(), None);
            continue;
        };

        match function {
            "nextval" => results.extend(next(names, &sequence, run.len())?.into_iter().map(Some)),
            SETVAL => {
                let values = argument(1, DataType::Int64)?;
                let flags = (args.args.len() > 2).then(|| argument(2, DataType::Boolean)).transpose()?;
                for row in results.len()..results.len() + run.len() {
                    let is_null = values.is_null(row) || flags.as_ref().is_some_and(|flags| flags.is_null(row));
                    let is_called = flags.as_ref().is_none_or(|flags| flags.as_boolean().value(row));
                    let value = SequenceValue { value: values.as_primitive::<Int64Type>().value(row), is_called };
                    results.push((!is_null).then(|| set(names, &sequence, value)).transpose()?);
                }
            }
            _ => {
                let current = sequence.current(&names.at.sequences.lock());
                let current =
                    current.ok_or_else(|| undefined(&format!("currval of sequence \"{}\"", sequence.name())))?;
                results.resize(results.len() + run.len(), Some(current));
            }
        }
    }
    Ok(Arc::new(Int64Array::from(results)))
}

/// Takes `count` values for `nextval`. That needs the same right as an insert.
fn next(names: &SessionNames, sequence: &Sequence, count: usize) -> Result<Vec<i64>, SqlError> {
    if !is_temporary(&sequence.table.name) {
        refuse_read_only(names, "nextval")?;
        names.privileges.authorize_write(Privilege::Insert, &sequence.table.name)?;
    }
    wait_for(names, sequence.next(&names.shared.shard, &names.at.sequences, count))
}

/// Sets the counter for `setval`. That needs the same right as `ALTER TABLE`.
fn set(names: &SessionNames, sequence: &Sequence, value: SequenceValue) -> Result<i64, SqlError> {
    let table = &sequence.table;
    if !is_temporary(&table.name) {
        refuse_read_only(names, SETVAL)?;
        names.privileges.authorize(Operation::Alter, Resource::view(&table.name))?;
    }
    sequence.check_range(value.value)?;
    if sequence.set_in(&mut names.at.sequences.lock(), value) {
        return Ok(value.value);
    }

    // The open transaction can have renamed the table.
    let in_log = names.shared.definitions().by_id(table.id).map(|found| found.name.clone());
    let name = in_log.ok_or_else(|| SqlError::unknown_relation(&table.name))?;
    let changes = vec![
        DefinitionChange::ExpectId { name: name.clone(), id: table.id },
        DefinitionChange::SetSequence { name: name.clone(), column: sequence.counter_name(), value: Some(value) },
    ];

    let outcome = wait_for(names, async {
        let applied = names.shared.shard.propose(ChangeDefinitions { expected: Vec::new(), changes }).await;
        applied.map_err(|error| propose(&error))?.answer.map_err(|error| refusal(&error))
    });
    let error = outcome.as_ref().err().map(|error| error as &dyn std::fmt::Display);
    names.privileges.identity.audit_definition("set_sequence", Resource::view(&name), Some(&sequence.column), error);
    outcome.map(|()| value.value)
}

/// A scalar function cannot be asynchronous. The other tasks of this thread move to another one meanwhile.
fn wait_for<T>(names: &SessionNames, work: impl Future<Output = Result<T, SqlError>>) -> Result<T, SqlError> {
    let limited = async { tokio::time::timeout(names.shared.options.wait_max, work).await };
    let outcome = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(limited));
    outcome.unwrap_or_else(|_| {
        Err(SqlError::new(sqlstate::QUERY_CANCELED, "the log has not answered about the sequence")
            .with_hint("try again"))
    })
}

/// `text` is the name or the OID of a sequence whose table the user can see.
fn find(names: &SessionNames, text: &str) -> Result<Sequence, SqlError> {
    let number = text.parse::<i32>().ok();
    let name = parse_name(text).ok();
    let path = names.search_path();
    let is_meant = |sequence: &Sequence| {
        let stored = sequence.name();
        let (schema, own) = names.definitions.split_name(&stored);
        let is_in = |written: Option<&str>| {
            written.map_or_else(
                || path.is_visible(schema, names.definitions.split_name(&sequence.table.name).1),
                |written| written == schema,
            )
        };
        let is_named = name.as_ref().is_some_and(|name| name.name == own && is_in(name.schema.as_deref()));
        (is_named || number == Some(oid(sequence))) && names.privileges.sees(&sequence.table)
    };

    let mut found = names.definitions.all().flat_map(Sequence::all_of).filter(is_meant);
    match (found.next(), found.next()) {
        (Some(sequence), None) => Ok(sequence),
        (None, _) => {
            Err(SqlError::unknown_relation(text).with_hint("pg_get_serial_sequence returns the name of a sequence"))
        }
        (Some(_), Some(_)) => {
            let message = format!("the columns of several tables have a sequence with the name {text}");
            Err(SqlError::new(sqlstate::DUPLICATE_TABLE, message).with_hint("use ALTER TABLE … ALTER COLUMN … RESTART"))
        }
    }
}

/// `None` unless the column has a sequence.
fn name_of(names: &SessionNames, table: &str, column: &str) -> Result<Option<String>, SqlError> {
    let written = parse_name(table).map_err(|error| SqlError { position: None, ..error })?;
    let stored = names.search_path().resolve(written.schema.as_deref(), &written.name);
    let found = names.definitions.get(&stored).filter(|found| names.privileges.sees(found));
    let found = found.ok_or_else(|| SqlError::unknown_relation(&stored))?;
    if found.kind == DefinitionKind::Table && found.table()?.column(column).is_none() {
        let message = format!("column \"{column}\" of relation \"{stored}\" does not exist");
        return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message));
    }

    Ok(Sequence::of(found, column).map(|sequence| {
        let stored = sequence.name();
        let (schema, name) = names.definitions.split_name(&stored);
        format!("{}.{}", quoted(schema), quoted(name))
    }))
}

pub(crate) fn oid(sequence: &Sequence) -> i32 {
    hashed("sequence", &sequence.name()).cast_signed()
}

fn refuse_read_only(names: &SessionNames, function: &str) -> Result<(), SqlError> {
    names.at.permit_effect(function)?;
    if names.settings.get("transaction_read_only") != Ok("on") {
        return Ok(());
    }
    let message = format!("cannot execute {function}() in a read-only transaction");
    Err(SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message))
}

fn undefined(what: &str) -> SqlError {
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("{what} is not yet defined in this session"))
}
