//! Resolves the columns of a write, and turns its expressions into ordinary queries.
//!
//! `UPDATE t SET a = a + 1, b = 'x' WHERE c` becomes `SELECT t.*, a + 1 FROM t WHERE c`. Constants and parameters are
//! converted directly, so most inserts plan no query.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use daybook_relation::Column;
use daybook_text::{quoted, sqlstate, tokenize};
use daybook_value::NUMERIC;
use daybook_write::Table;

use super::written_rows::Scope;
use crate::plan::Planned;
use crate::session::Session;
use crate::statement::write::{
    ConflictAction, Form, InsertSource, Modification, OnConflict, Value, Write, WriteAction, parameters_in,
};
use crate::statement::{Kind, QueryStatement};
use crate::{Described, RowsTag, SqlError};

/// Of `VALUES`. The time to plan a query grows faster than its number of columns.
const EXPRESSIONS_PER_QUERY: usize = 100;

#[derive(Debug)]
pub(crate) struct WritePlan {
    pub(super) table: Arc<Table>,
    pub(super) tag: RowsTag,
    /// The columns that the source of an insert has, in its order. `None` for the first ones of the table.
    pub(super) columns: Option<Vec<usize>>,
    pub(super) source: Source,
    pub(super) conflict: ConflictAction<Changes>,
    pub(super) returning: Option<Query>,
    /// For each column.
    pub(super) defaults: Vec<ColumnDefault>,
    /// The parameters that are assigned directly, each with its column.
    assigned: Vec<(usize, usize)>,
}

#[derive(Debug)]
pub(super) enum Source {
    /// Each query has one row. Their columns together are the computed operands.
    Values(Vec<Vec<Operand>>, Vec<Query>),
    Query(Query),
    Copy,
    Changes(Changes),
}

/// The query has the columns of the old row, and then the computed operands. Without assignments, rows are deleted.
#[derive(Debug)]
pub(super) struct Changes {
    pub query: Query,
    pub assignments: Vec<(usize, Operand)>,
}

#[derive(Debug)]
pub(super) enum Operand {
    Default,
    Constant(Option<String>),
    Parameter(usize),
    Computed(usize),
}

#[derive(Debug)]
pub(super) struct Query {
    /// Its identity in the session's cache of plans.
    pub kind: Arc<Kind>,
    pub statement: QueryStatement,
}

#[derive(Debug)]
pub(super) enum ColumnDefault {
    Constant(Option<String>),
    Query(Query),
}

struct Planner<'a> {
    table: &'a Table,
    write: &'a Write,
    assigned: Vec<(usize, usize)>,
}

impl Session {
    pub(in crate::execute) fn describe_write(
        &mut self,
        write: &Write,
        given: &[Option<DataType>],
    ) -> Result<Described, SqlError> {
        let plan = self.write_plan(write)?;
        let _scope = Scope::open(&self.at, &plan.table);
        let plain = |kind: DataType| Arc::new(Field::new("", kind, true));
        let mut fields: Vec<Option<FieldRef>> = given.iter().map(|kind| kind.clone().map(plain)).collect();
        fields.resize(given.len().max(write.parameters.last().map_or(0, |last| last + 1)), None);

        for (index, column) in &plan.assigned {
            let field = fields[*index].get_or_insert_with(|| Arc::new(plan.table.definition.columns[*column].field()));
            // Only this type has all values of `numeric`, but queries do not accept it for a parameter.
            if field.data_type().is_decimal() || *field.data_type() == NUMERIC {
                let second = write.parameters.partition_point(|other| other < index) + 1;
                *field = plain(if write.parameters.get(second) == Some(index) {
                    DataType::Decimal128(38, 10)
                } else {
                    NUMERIC
                });
            }
        }

        let mut schema = None;
        for query in plan.queries() {
            let known: Vec<_> = fields.iter().map(|field| Some(field.as_ref()?.data_type().clone())).collect();
            let planned = self.plan_part(query, &known)?;
            for index in parameters_in(&tokenize(&query.statement.text)?) {
                fields[index] = fields[index].take().or_else(|| planned.parameters.get(index).cloned());
            }
            schema = plan.returning.as_ref().map(|_| Arc::clone(&planned.schema));
        }

        let parameters = fields.into_iter().map(|field| field.unwrap_or_else(|| plain(DataType::Utf8))).collect();
        Ok(Described { parameters, schema })
    }

    /// Also checks the rights of the user.
    pub(super) fn write_plan(&self, write: &Write) -> Result<Arc<WritePlan>, SqlError> {
        let mut kept = write.plan.lock();
        let table = self.target(&write.table, kept.as_ref().map(|plan| &plan.table))?;
        let plan = match kept.take().filter(|plan| Arc::ptr_eq(&plan.table, &table)) {
            Some(plan) => plan,
            None => Arc::new(WritePlan::new(table, write)?),
        };

        // The queries of other statements name the table, and so are checked like any query.
        if matches!(plan.conflict, ConflictAction::Update(_)) {
            let table = &plan.table.definition;
            self.privileges.authorize_reads(&[crate::privileges::Readable::table(table.name.clone(), table)])?;
        }
        Ok(Arc::clone(kept.insert(plan)))
    }

    pub(super) fn plan_part(&mut self, query: &Query, given: &[Option<DataType>]) -> Result<Arc<Planned>, SqlError> {
        self.planned(&query.kind, &query.statement, given).map_err(without_position)
    }
}

impl WritePlan {
    fn new(table: Arc<Table>, write: &Write) -> Result<Self, SqlError> {
        let mut planner = Planner { table: &table, write, assigned: Vec::new() };
        let Write { with, alias, .. } = write;
        let (tag, columns, source, conflict) = match &write.action {
            WriteAction::Insert { columns, source, conflict } => {
                table.check_insertable()?;
                let columns = columns.as_ref().map(|names| planner.columns(names.iter())).transpose()?;
                let source = match source {
                    InsertSource::Values(rows) => planner.values(rows, columns.as_deref())?,
                    InsertSource::Query(query) => Source::Query(Query::new(&format!("{with}{query}"))?),
                    InsertSource::Copy => Source::Copy,
                };
                (RowsTag::Insert, columns, source, planner.conflict(conflict)?)
            }
            WriteAction::Modify(modification) => {
                let tag = if modification.assignments.is_empty() { RowsTag::Delete } else { RowsTag::Update };
                // With its schema, the name cannot mean a query of the WITH clause.
                let from = format!("public.{} AS {alias}", quoted(&table.definition.name));
                (tag, None, Source::Changes(planner.changes(modification, &from)?), ConflictAction::Fail)
            }
        };

        let returning = write
            .returning
            .as_ref()
            .map(|list| Query::new(&format!("{with}SELECT {list} FROM pg_write.proposed AS {alias}")));
        let defaults = table.definition.columns.iter().map(ColumnDefault::of).collect::<Result<_, _>>()?;
        let assigned = planner.assigned;
        Ok(Self { defaults, table, tag, columns, source, conflict, returning: returning.transpose()?, assigned })
    }

    /// That of RETURNING is the last one.
    fn queries(&self) -> impl Iterator<Item = &Query> {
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
        let operands = |row: &Vec<Value>| {
            row.iter().zip(&columns).map(|(value, at)| self.operand(value, *at, &mut computed)).collect()
        };
        let rows = rows.iter().map(operands).collect();

        let query = |list: &[String]| Query::new(&format!("{}SELECT {}", self.write.with, list.join(", ")));
        Ok(Source::Values(rows, computed.chunks(EXPRESSIONS_PER_QUERY).map(query).collect::<Result<_, _>>()?))
    }

    fn conflict(&mut self, conflict: &OnConflict) -> Result<ConflictAction<Changes>, SqlError> {
        let definition = &self.table.definition;
        let named = conflict.columns.as_ref().map(|names| self.columns(names.iter())).transpose()?;
        if named.is_some_and(|named| BTreeSet::from_iter(&named) != BTreeSet::from_iter(&definition.primary_key))
            || conflict
                .constraint
                .as_ref()
                .is_some_and(|name| *name != self.table.constraint_name() || !definition.is_keyed())
        {
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            return Err(SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message)
                .with_hint("name the columns of the primary key"));
        }

        Ok(match &conflict.action {
            ConflictAction::Fail => ConflictAction::Fail,
            ConflictAction::Ignore => ConflictAction::Ignore,
            ConflictAction::Replace => ConflictAction::Replace,
            ConflictAction::Update(modification) => {
                let alias = &self.write.alias;
                let equal = |at: &usize| format!("{alias}.{0} = excluded.{0}", quoted(&definition.columns[*at].name));
                let on = definition.primary_key.iter().map(equal).collect::<Vec<_>>().join(" AND ");
                let from = format!("pg_write.existing AS {alias} JOIN pg_write.proposed AS excluded ON {on}");
                ConflictAction::Update(self.changes(modification, &from)?)
            }
        })
    }

    fn changes(&mut self, modification: &Modification, target: &str) -> Result<Changes, SqlError> {
        let (Write { with, alias, .. }, definition) = (self.write, &self.table.definition);
        if !definition.is_keyed() {
            let message =
                format!("cannot update or delete rows of table \"{}\", which has no primary key", definition.name);
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("create the table with a PRIMARY KEY, or remove all rows with TRUNCATE"));
        }

        let old = |(at, column): (usize, &Column)| format!("{alias}.{} AS pg_{at}", quoted(&column.name));
        let mut list: Vec<_> = definition.columns.iter().enumerate().map(old).collect();
        let columns = self.columns(modification.assignments.iter().map(|(name, _)| name))?;
        columns.iter().try_for_each(|at| self.table.check_assignable(*at))?;
        let assignments = columns.into_iter().zip(&modification.assignments);
        let assignments = assignments.map(|(at, (_, value))| (at, self.operand(value, at, &mut list))).collect();

        let from = modification.from.as_ref().map(|from| format!(", {from}")).unwrap_or_default();
        let condition = modification.condition.as_deref().unwrap_or("true");
        let query = Query::new(&format!("{with}SELECT {} FROM {target}{from} WHERE ({condition})", list.join(", ")))?;
        if query.statement.as_of.is_some() {
            return Err(
                SqlError::unsupported("UPDATE and DELETE cannot have AS OF").with_hint("use INSERT … SELECT … AS OF")
            );
        }
        Ok(Changes { query, assignments })
    }

    /// Adds the expression to the select `list` if it must be computed.
    fn operand(&mut self, value: &Value, at: usize, list: &mut Vec<String>) -> Operand {
        let column = &self.table.definition.columns[at];
        let operand = Operand::direct(value, column).unwrap_or_else(|| {
            list.push(format!("({}) AS pg_{}", value.text, list.len()));
            Operand::Computed(list.len() - 1)
        });

        if let Operand::Parameter(index) = operand {
            self.assigned.push((index, at));
        }
        operand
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

impl Operand {
    /// `None` if the value needs a query.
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
    fn of(column: &Column) -> Result<Self, SqlError> {
        let Some(text) = &column.default else { return Ok(Self::Constant(None)) };
        match Operand::direct(&Value::of_text(text)?, column) {
            Some(Operand::Constant(text)) => Ok(Self::Constant(text)),
            _ => Query::new(&format!("SELECT ({text}) FROM pg_write.defaults")).map(Self::Query),
        }
    }
}

impl Query {
    pub fn new(text: &str) -> Result<Self, SqlError> {
        Ok(Self { kind: Arc::new(Kind::Empty), statement: QueryStatement::from_text(text).map_err(without_position)? })
    }
}

/// The columns of the table that take the values of a source with `count` columns.
pub(super) fn inserted_columns(table: &Table, named: Option<&[usize]>, count: usize) -> Result<Vec<usize>, SqlError> {
    let columns = named.map_or_else(|| (0..count.min(table.definition.columns.len())).collect(), <[usize]>::to_vec);
    match columns.len().cmp(&count) {
        std::cmp::Ordering::Less => Err(SqlError::syntax("INSERT has more expressions than target columns")),
        std::cmp::Ordering::Greater => Err(SqlError::syntax("INSERT has more target columns than expressions")),
        std::cmp::Ordering::Equal => Ok(columns),
    }
}

/// A position would refer to a text that the client did not send.
pub(super) fn without_position(error: SqlError) -> SqlError {
    SqlError { position: None, ..error }
}
