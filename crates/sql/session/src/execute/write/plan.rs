//! Plans an `INSERT`, `UPDATE` or `DELETE`: resolves its columns, and turns its expressions into ordinary queries, so
//! that writes need no evaluator of their own. `describe.rs` calls `WritePlan::new`, and `rows.rs` executes the result.
//!
//! `UPDATE t SET a = a + 1, b = 'x' WHERE c` becomes about `SELECT id, a + 1 FROM t WHERE c`. This query is the
//! *source* of the write, which supplies its rows. An *operand* says where one assigned value comes from: for `a` it is
//! the last column of the query, and for `b` the constant `'x'`. Constants and parameters are converted directly, so
//! most inserts plan no query.
//!
//! `RETURNING`, `ON CONFLICT` and defaults are queries too. They read the rows of the running write from relations in
//! the internal `WRITTEN_SCHEMA`: `proposed` has the new rows, `existing` the stored rows with which these conflict,
//! and `defaults` one row for each default that is needed.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::sql::sqlparser::ast::{self, Expr, SelectItem, TableWithJoins};
use daybook_auth::Privilege;
use daybook_query::{SqlError, WRITTEN_SCHEMA, apply_scope, build, parameter_number, parse_expression};
use daybook_statement::write::{
    ConflictAction, Form, InsertSource, MergeInput, Modification, OnConflict, Overriding, Value, Write, WriteAction,
};
use daybook_statement::{Kind, QueryStatement, ShapedQuery};
use daybook_table::write::{Encoded, WritableTable};
use daybook_table::{Column, ColumnOrigin, Generation};
use daybook_text::{PUBLIC, Scope as NameScope, sqlstate};
use daybook_value::NUMERIC;

use super::append_only::check_removable;
use super::on_conflict::Arbiter;
use super::policy_plan::{PolicyChecks, changeable_rows};
use super::unique_claims::UniqueIndex;
use crate::execute::answer::RowsTag;

/// The most expressions of `VALUES` that one query computes. The time to plan a query grows faster than its number of
/// columns.
const EXPRESSIONS_PER_QUERY: usize = 100;
/// The column that distinguishes equal rows in a join.
const ROW_NUMBER: &str = "pg_row";

#[derive(Debug)]
pub(crate) struct WritePlan {
    pub table: Arc<WritableTable>,
    /// The kind of statement that the answer names.
    pub(super) tag: RowsTag,
    /// The columns that the source of an insert has, in its order. `None` for the first ones of the table.
    pub(super) columns: Option<Vec<usize>>,
    pub(super) source: Source,
    pub(super) overriding: Option<Overriding>,
    pub(super) conflict: ConflictAction<Changes>,
    /// Which violations `ON CONFLICT` handles: all, those of the primary key, or those of one unique index.
    pub(super) arbiter: Arbiter,
    pub(super) unique: Vec<UniqueIndex>,
    pub(super) returning: Option<Query>,
    /// A query of [`Write::repeated_input`]. It is planned, but never runs.
    pub(super) repeated_input: Option<Query>,
    /// The default of each column of the table.
    pub(super) defaults: Vec<ColumnDefault>,
    /// Whether it updates or deletes every row, and has no expression that could read one.
    pub reads_no_values: bool,
    /// Set if row policies restrict the user.
    pub(super) policy_checks: Option<PolicyChecks>,
    /// The parameters that are assigned directly, each with its column.
    pub assigned: Vec<(usize, usize)>,
}

#[derive(Debug)]
pub(crate) enum Source {
    /// The rows of `VALUES`, and the queries for their expressions. Each query returns one row, and the columns of all
    /// queries together are the computed operands.
    Values(Vec<Vec<Operand>>, Vec<Query>),
    Query(Query),
    Copy,
    Changes(Changes),
}

/// The query has columns of the old row, and then the computed operands. Without assignments, rows are deleted.
#[derive(Debug)]
pub(crate) struct Changes {
    pub query: Query,
    /// The text of the same query, by which a plan that all sessions share can be found.
    pub shaped: Option<Box<ShapedQuery>>,
    /// The columns of the table with which its result begins, ascending. An update takes the others from the records that
    /// it changes.
    pub old_columns: Vec<usize>,
    pub assignments: Vec<(usize, Operand)>,
    /// If the query joins a table without a key, the column that has a number for each row of that table.
    pub row_number: Option<usize>,
}

#[derive(Debug)]
pub(crate) enum Operand {
    Default,
    Constant(Option<String>),
    Parameter(usize),
    /// The index of the column in the result of the source's query.
    Computed(usize),
}

#[derive(Debug)]
pub(crate) struct Query {
    /// Its identity in the session's cache of plans.
    pub kind: Arc<Kind>,
    pub statement: QueryStatement,
}

#[derive(Debug)]
pub(crate) enum ColumnDefault {
    Constant(Option<String>),
    Query(Query),
    Identity,
}

struct Planner<'a> {
    table: &'a WritableTable,
    unique: &'a [UniqueIndex],
    arbiter: Arbiter,
    write: &'a Write,
    assigned: Vec<(usize, usize)>,
}

impl WritePlan {
    /// Plans `write`. `unique` are the unique indexes of the table. `is_restricted` says that row policies apply to the
    /// user.
    pub fn new(
        table: Arc<WritableTable>,
        unique: Vec<UniqueIndex>,
        write: &Write,
        is_restricted: bool,
    ) -> Result<Self, SqlError> {
        let mut planner =
            Planner { table: &table, unique: &unique, arbiter: Arbiter::Any, write, assigned: Vec::new() };
        let alias = &write.alias;
        let (tag, columns, source, conflict) = match &write.action {
            WriteAction::Insert { columns, source, conflict } => {
                table.check_insertable()?;
                let columns = columns.as_ref().map(|names| planner.columns(names.iter())).transpose()?;
                let source = match source {
                    InsertSource::Values(rows) => planner.values(rows, columns.as_deref())?,
                    InsertSource::Query(source) => {
                        planner.assign_selected_parameters(&source.query, columns.as_deref());
                        let query = build::after_with(write.with.as_ref(), ast::Query::clone(&source.query));
                        Source::Query(Query::new(QueryStatement {
                            as_of: source.as_of.clone(),
                            text: if write.with.is_none() { source.text.clone() } else { String::new() },
                            ..QueryStatement::of(query)
                        }))
                    }
                    InsertSource::Copy => Source::Copy,
                };
                (RowsTag::Insert, columns, source, planner.conflict(conflict)?)
            }
            WriteAction::Modify(modification) => {
                let tag = if modification.assignments.is_empty() { RowsTag::Delete } else { RowsTag::Update };
                // With its schema, the name cannot mean a query of the WITH clause.
                let from = if is_restricted {
                    changeable_rows(write)
                } else {
                    build::table(PUBLIC, &table.definition.name, alias)
                };
                (tag, None, Source::Changes(planner.changes(modification, from)?), ConflictAction::Fail)
            }
        };

        let returning = write
            .returning
            .clone()
            .map(|list| planner.select(list, vec![build::table(WRITTEN_SCHEMA, "proposed", alias)], None));
        let repeated_input = write.repeated_input.as_deref().map(|input| planner.merge_input(input));
        let defaults = table
            .definition
            .columns
            .iter()
            .map(|column| ColumnDefault::of(column, &table.definition.scope))
            .collect::<Result<_, _>>()?;
        let policy_checks = is_restricted.then(|| PolicyChecks::new(write)).transpose()?;
        let Planner { assigned, arbiter, .. } = planner;

        let reads_no_values = match (&write.action, &source) {
            (WriteAction::Modify(Modification { from, condition: None, .. }), Source::Changes(changes)) => {
                let is_computed = changes.assignments.iter().any(|(_, value)| matches!(value, Operand::Computed(_)));
                from.is_empty() && write.with.is_none() && write.returning.is_none() && !is_computed
            }
            _ => false,
        };
        Ok(Self {
            defaults,
            table,
            tag,
            columns,
            source,
            overriding: write.overriding,
            conflict,
            arbiter,
            unique,
            returning,
            repeated_input,
            reads_no_values,
            policy_checks,
            assigned,
        })
    }

    /// What the statement needs on its table, apart from SELECT.
    pub(super) fn privileges(&self, write: &Write) -> impl Iterator<Item = Privilege> + use<> {
        let own = match &self.source {
            _ if write.is_truncate => Privilege::Truncate,
            Source::Changes(changes) if changes.assignments.is_empty() => Privilege::Delete,
            Source::Changes(_) => Privilege::Update,
            Source::Values(..) | Source::Query(_) | Source::Copy => Privilege::Insert,
        };
        let replaces = matches!(self.conflict, ConflictAction::Replace | ConflictAction::Update(_));
        [own].into_iter().chain(replaces.then_some(Privilege::Update))
    }

    /// All queries of the write. The one for RETURNING comes last.
    pub fn queries(&self) -> impl Iterator<Item = &Query> {
        let of_source = match &self.source {
            Source::Values(_, queries) => &queries[..],
            Source::Query(query) | Source::Changes(Changes { query, .. }) => std::slice::from_ref(query),
            Source::Copy => &[],
        };
        let of_conflict =
            if let ConflictAction::Update(changes) = &self.conflict { Some(&changes.query) } else { None };
        of_source.iter().chain(of_conflict).chain(&self.returning)
    }
}

impl Planner<'_> {
    fn values(&mut self, rows: &[Vec<Value>], named: Option<&[usize]>) -> Result<Source, SqlError> {
        let columns = inserted_columns(self.table, named, rows.first().map_or(0, Vec::len))?;
        if rows.iter().any(|row| row.len() != columns.len()) {
            return Err(SqlError::syntax("VALUES lists must all be the same length"));
        }

        let mut computed = Vec::new();
        let operands = |row: &Vec<Value>| -> Result<Vec<Operand>, SqlError> {
            let operand = |(value, at): (&Value, &usize)| {
                let column = &self.table.definition.columns[*at];
                if matches!(value.form, Form::Default) || !takes_value(column, self.write.overriding)? {
                    return Ok(Operand::Default);
                }
                self.operand(value, *at, &mut computed)
            };
            row.iter().zip(&columns).map(operand).collect()
        };
        let rows = rows.iter().map(operands).collect::<Result<_, _>>()?;

        let query = |list: &[SelectItem]| self.select(list.to_vec(), Vec::new(), None);
        Ok(Source::Values(rows, computed.chunks(EXPRESSIONS_PER_QUERY).map(query).collect()))
    }

    /// In `INSERT … SELECT $1`, the parameter has the type of its column.
    fn assign_selected_parameters(&mut self, source: &ast::Query, named: Option<&[usize]>) {
        let ast::SetExpr::Select(select) = &*source.body else { return };
        let columns = named.map_or_else(|| (0..self.table.definition.columns.len()).collect(), <[usize]>::to_vec);
        for (item, column) in select.projection.iter().zip(columns) {
            // The positions after a wildcard are unknown.
            let (SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. }) = item else { return };
            self.assigned.extend(parameter_number(value).and_then(|number| Some((number.checked_sub(1)?, column))));
        }
    }

    /// For `DO UPDATE`, plans an update of the join of `existing` with `proposed`, on the values that conflict.
    fn conflict(&mut self, conflict: &OnConflict) -> Result<ConflictAction<Changes>, SqlError> {
        self.arbiter = Arbiter::of(conflict, self.table, self.unique)?;
        Ok(match &conflict.action {
            ConflictAction::Fail => ConflictAction::Fail,
            ConflictAction::Ignore => ConflictAction::Ignore,
            ConflictAction::Replace => ConflictAction::Replace,
            ConflictAction::Update(modification) => {
                let alias = &self.write.alias;
                let values = |alias| self.arbiter.values(self.table, self.unique, alias);
                let pairs = values(alias)?.into_iter().zip(values("excluded")?);
                let existing = build::table(WRITTEN_SCHEMA, "existing", alias);
                let from = build::join(existing, build::table(WRITTEN_SCHEMA, "proposed", "excluded"), pairs);
                ConflictAction::Update(self.changes(modification, from)?)
            }
        })
    }

    /// Plans an `UPDATE` or a `DELETE` of the rows of `target`.
    fn changes(&mut self, modification: &Modification, mut target: TableWithJoins) -> Result<Changes, SqlError> {
        let Write { alias, .. } = self.write;
        let definition = &self.table.definition;
        if !definition.replaces_by_key() {
            check_removable(self.table)?;
        }

        let columns = self.columns(modification.assignments.iter().map(|(name, _)| name))?;
        // A Kafka producer can write a value that does not fit its column, and reading that value is an error. A
        // statement must still be able to replace or delete it. And planning takes time for each pair of columns.
        let is_needed = |at: &usize| match &definition.columns[*at].origin {
            _ if !definition.replaces_by_key() || self.table.key.contains(at) => true,
            _ if columns.is_empty() => self.write.returning.is_some(),
            origin => !matches!(origin, ColumnOrigin::Value(_)) && !columns.contains(at),
        };
        let old_columns = Vec::from_iter((0..definition.columns.len()).filter(is_needed));
        let old = |(position, at): (usize, &usize)| item(build::column(alias, &definition.columns[*at].name), position);
        let mut list = Vec::from_iter(old_columns.iter().enumerate().map(old));
        // A table without a key identifies a row by all its values. So a join in `UPDATE … FROM` numbers its rows, to
        // tell two equal rows from one row with two partners.
        let row_number = (!definition.replaces_by_key() && !modification.from.is_empty()).then_some(list.len());
        if let Some(at) = row_number {
            let own = |column: &Column| build::item(build::column(alias, &column.name), &column.name);
            let number = build::item(parse_expression("row_number() OVER ()")?, ROW_NUMBER);
            let numbered = definition.columns.iter().map(own).chain([number]).collect();
            target = build::subquery(build::select(numbered, vec![target], None), alias);
            list.push(item(build::column(alias, ROW_NUMBER), at));
        }

        columns.iter().try_for_each(|at| self.table.check_assignable(*at))?;
        for (at, (name, value)) in columns.iter().zip(&modification.assignments) {
            if is_always_generated(&definition.columns[*at]) && !matches!(value.form, Form::Default) {
                let message = format!("column \"{name}\" can only be updated to DEFAULT");
                return Err(always_generated(name, message));
            }
        }

        let assignments = columns.into_iter().zip(&modification.assignments);
        let assignments = assignments.map(|(at, (_, value))| Ok((at, self.operand(value, at, &mut list)?)));
        let assignments = assignments.collect::<Result<_, SqlError>>()?;

        let from = [target].into_iter().chain(modification.from.iter().cloned()).collect();
        let query = self.select(list, from, modification.condition.clone().map(Expr::Nested));
        let shaped =
            modification.condition.as_ref().and_then(|_| ShapedQuery::of(&query.statement.query)).map(Box::new);
        Ok(Changes { query, shaped, old_columns, assignments, row_number })
    }

    fn merge_input(&self, input: &MergeInput) -> Query {
        let reads_target = matches!(self.write.action, WriteAction::Modify(_));
        let target = reads_target.then(|| build::table(PUBLIC, &self.table.definition.name, &self.write.alias));
        let from = target.into_iter().chain(input.from.iter().cloned()).collect();
        self.select(vec![item(Expr::value(ast::Value::Boolean(true)), 0)], from, Some(input.condition.clone()))
    }

    /// A query that can read those of the `WITH` clause of the write.
    fn select(&self, list: Vec<SelectItem>, from: Vec<TableWithJoins>, condition: Option<Expr>) -> Query {
        let query = build::after_with(self.write.with.as_ref(), build::select(list, from, condition));
        Query::new(QueryStatement::of(query))
    }

    /// Adds the expression to the select `list` if it must be computed.
    fn operand(&mut self, value: &Value, at: usize, list: &mut Vec<SelectItem>) -> Result<Operand, SqlError> {
        let Some(operand) = Operand::direct(value, &self.table.definition.columns[at]) else {
            list.push(item(computed(value)?, list.len()));
            return Ok(Operand::Computed(list.len() - 1));
        };

        if let Operand::Parameter(index) = operand {
            self.assigned.push((index, at));
        }
        Ok(operand)
    }

    fn columns<'n>(&self, names: impl Iterator<Item = &'n String>) -> Result<Vec<usize>, SqlError> {
        let mut columns = Vec::new();
        for name in names {
            let Ok(at) = self.table.relation.schema().index_of(name) else {
                let message =
                    format!("column \"{name}\" of relation \"{}\" does not exist", self.table.definition.name);
                return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message));
            };
            if columns.contains(&at) {
                return Err(SqlError::new(
                    sqlstate::DUPLICATE_COLUMN,
                    format!("column \"{name}\" specified more than once"),
                ));
            }
            columns.push(at);
        }
        Ok(columns)
    }
}

impl Changes {
    /// The records that delete the rows of `result`, which the query has returned.
    pub fn deletions(&self, table: &WritableTable, result: &RecordBatch) -> Result<Encoded, SqlError> {
        let key = table.key.iter().filter_map(|at| self.old_values(result, *at).cloned());
        table.keys(&Vec::from_iter(key))
    }

    /// The column `at` of the table in `result`, if the query has it.
    pub fn old_values<'r>(&self, result: &'r RecordBatch, at: usize) -> Option<&'r ArrayRef> {
        self.old_columns.binary_search(&at).ok().map(|position| result.column(position))
    }
}

impl Operand {
    /// Plans a value that can be assigned to `column` directly. Returns `None` if the value needs a query.
    pub fn direct(value: &Value, column: &Column) -> Option<Self> {
        let kind = &column.data_type;
        let takes = |number: &str| {
            if kind.is_integer() { number.parse::<i64>().is_ok() } else { kind.is_numeric() || *kind == NUMERIC }
        };
        Some(match &value.form {
            _ if value.cast.as_ref().is_some_and(|cast| !column.has_type(cast)) => return None,
            Form::Default => Self::Default,
            Form::Null => Self::Constant(None),
            Form::String(text) => Self::Constant(Some(text.clone())),
            Form::Number(number) if takes(number) => Self::Constant(Some(number.clone())),
            Form::Boolean(value) if *kind == DataType::Boolean => Self::Constant(Some(value.to_string())),
            Form::Parameter(index) => Self::Parameter(*index),
            _ => return None,
        })
    }
}

impl ColumnDefault {
    fn of(column: &Column, scope: &NameScope) -> Result<Self, SqlError> {
        if column.identity.is_some() {
            return Ok(Self::Identity);
        }
        let Some(text) = &column.default else { return Ok(Self::Constant(None)) };
        let value = Value::of_text(text).map_err(without_position)?;
        if let Some(Operand::Constant(text)) = Operand::direct(&value, column) {
            return Ok(Self::Constant(text));
        }

        let rows = build::table(WRITTEN_SCHEMA, "defaults", "defaults");
        let mut query = build::select(vec![item(computed(&value)?, 0)], vec![rows], None);
        apply_scope(&mut query, scope);
        Ok(Self::Query(Query::new(QueryStatement::of(query))))
    }
}

impl Query {
    pub fn new(statement: QueryStatement) -> Self {
        Self { kind: Arc::new(Kind::Empty), statement }
    }
}

/// Whether an INSERT uses the value that it has for `column`. Fails if it may not have one.
pub(super) fn takes_value(column: &Column, overriding: Option<Overriding>) -> Result<bool, SqlError> {
    if overriding.is_none() && is_always_generated(column) {
        let message = format!("cannot insert a non-DEFAULT value into column \"{}\"", column.name);
        return Err(always_generated(&column.name, message).with_hint("Use OVERRIDING SYSTEM VALUE to override."));
    }
    let is_identity = column.identity.is_some_and(|identity| identity.generation != Generation::Serial);
    Ok(!is_identity || overriding != Some(Overriding::User))
}

fn is_always_generated(column: &Column) -> bool {
    column.identity.is_some_and(|identity| identity.generation == Generation::Always)
}

fn always_generated(column: &str, message: String) -> SqlError {
    SqlError::new(sqlstate::GENERATED_ALWAYS, message)
        .with_detail(format!("Column \"{column}\" is an identity column defined as GENERATED ALWAYS."))
}

pub(super) fn plain(kind: DataType) -> FieldRef {
    Arc::new(Field::new("", kind, true))
}

fn computed(value: &Value) -> Result<Expr, SqlError> {
    Ok(Expr::Nested(Box::new(value.expression().map_err(without_position)?)))
}

/// The item at the position `at` of a select list. Its name cannot be that of a column that the client means.
fn item(value: Expr, at: usize) -> SelectItem {
    build::item(value, &format!("pg_{at}"))
}

/// The columns of the table that take the values of a source with `count` columns.
pub(super) fn inserted_columns(
    table: &WritableTable,
    named: Option<&[usize]>,
    count: usize,
) -> Result<Vec<usize>, SqlError> {
    let columns = named.map_or_else(|| (0..count.min(table.definition.columns.len())).collect(), <[usize]>::to_vec);
    match columns.len().cmp(&count) {
        std::cmp::Ordering::Less => Err(SqlError::syntax("INSERT has more expressions than target columns")),
        std::cmp::Ordering::Greater => Err(SqlError::syntax("INSERT has more target columns than expressions")),
        std::cmp::Ordering::Equal => Ok(columns),
    }
}

/// Removes the character position from an error. It would refer to a generated query, which the client did not send.
pub(super) fn without_position(error: SqlError) -> SqlError {
    SqlError { position: None, ..error }
}
