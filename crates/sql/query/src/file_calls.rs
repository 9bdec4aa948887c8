//! Replaces each call of `read_parquet`, `read_csv` and `read_json` by the name of a relation, which [`Names::files`] provides.
//!
//! The columns of such a relation depend on the arguments, so these must be constants.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, Query, TableAlias, TableFactor, UnaryOperator, Value,
};

use crate::internal_schemas::FILES_SCHEMA;
use crate::rewrite::folded;
use crate::walk::ast::{Pass, walk};
use crate::{Names, SqlError, build};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    Parquet,
    Csv,
    Json,
}

/// A call of a function that reads files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileCall {
    pub format: FileFormat,
    pub path: String,
    /// The named arguments, as text.
    pub options: BTreeMap<String, String>,
    /// The names and types in `AS t (id bigint, …)`. Empty if the call has no such list.
    pub columns: Vec<(String, String)>,
}

impl FileFormat {
    pub fn function(self) -> &'static str {
        match self {
            Self::Parquet => "read_parquet",
            Self::Csv => "read_csv",
            Self::Json => "read_json",
        }
    }
}

impl FileCall {
    /// The error for a call in a query that is stored or maintained.
    pub fn misplaced(&self) -> SqlError {
        let function = self.format.function();
        SqlError::unsupported(format!("{function} cannot be used in a view, a sink, a policy or a subscription"))
            .with_detail("files are not part of the log, so Daybook does not notice when they change")
            .with_hint(format!("copy the rows first: CREATE TABLE name AS SELECT * FROM {function}(…)"))
    }
}

/// Replaces the calls in `query`, and returns their relations. The query then names each by its index in that list, in
/// the internal schema [`FILES_SCHEMA`].
pub(crate) fn replace(query: &mut Query, names: &dyn Names) -> Result<Vec<Arc<dyn TableProvider>>, SqlError> {
    let mut calls = Calls { names, relations: Vec::new() };
    walk(query, &mut calls).break_value().map_or(Ok(calls.relations), Err)
}

struct Calls<'a> {
    names: &'a dyn Names,
    relations: Vec<Arc<dyn TableProvider>>,
}

impl Pass for Calls<'_> {
    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        self.replace_call(factor).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

impl Calls<'_> {
    fn replace_call(&mut self, factor: &mut TableFactor) -> Result<(), SqlError> {
        let (name, arguments, alias, is_plain) = match &*factor {
            TableFactor::Table { name, args: Some(arguments), alias, with_ordinality, sample, version, .. } => {
                (name, &arguments.args, alias, !*with_ordinality && sample.is_none() && version.is_none())
            }
            TableFactor::Function { name, args, alias, with_ordinality, .. } => (name, args, alias, !*with_ordinality),
            _ => return Ok(()),
        };
        let name = name.0.last().and_then(|part| part.as_ident()).map(folded);
        let mut formats = [FileFormat::Parquet, FileFormat::Csv, FileFormat::Json].into_iter();
        let Some(format) = formats.find(|format| name.as_deref() == Some(format.function())) else { return Ok(()) };

        let function = format.function();
        if !is_plain {
            return Err(SqlError::unsupported(format!(
                "{function} does not support WITH ORDINALITY, TABLESAMPLE and FOR SYSTEM_TIME"
            )));
        }
        let mut given = alias.clone();
        let columns = given.as_mut().map(take_typed_columns).transpose()?.unwrap_or_default();
        let (path, options) = constants(function, arguments)?;
        let relation = self.names.files(&FileCall { format, path, options, columns })?;

        *factor = build::table(FILES_SCHEMA, &self.relations.len().to_string(), function).relation;
        if let TableFactor::Table { alias, .. } = factor
            && given.is_some()
        {
            *alias = given;
        }
        self.relations.push(relation);
        Ok(())
    }
}

/// A list without types only renames the columns, and so stays in the alias.
fn take_typed_columns(alias: &mut TableAlias) -> Result<Vec<(String, String)>, SqlError> {
    if alias.columns.iter().all(|column| column.data_type.is_none()) {
        return Ok(Vec::new());
    }

    let typed = std::mem::take(&mut alias.columns).into_iter().map(|column| {
        let name = folded(&column.name);
        let missing = || SqlError::syntax(format!("column \"{name}\" needs a type, because other columns have one"));
        let sql_type = column.data_type.ok_or_else(missing)?;
        Ok((name, sql_type.to_string()))
    });
    typed.collect()
}

/// The path and the options. An option is written as `name => value`, or as in DuckDB as `name = value`.
fn constants(function: &str, arguments: &[FunctionArg]) -> Result<(String, BTreeMap<String, String>), SqlError> {
    let invalid = || {
        SqlError::invalid_parameter(format!("{function} takes a path and named options, which must all be constants"))
            .with_hint(format!("write {function}('orders/*', connection => 'lake'), without parameters"))
    };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(path)), named @ ..] = arguments else { return Err(invalid()) };

    let mut options = BTreeMap::new();
    for argument in named {
        let (name, value) = match argument {
            FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } => (name, value),
            FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::BinaryOp { left, op: BinaryOperator::Eq, right })) => {
                let Expr::Identifier(name) = &**left else { return Err(invalid()) };
                (name, &**right)
            }
            _ => return Err(invalid()),
        };
        if options.insert(folded(name), constant(value).ok_or_else(invalid)?).is_some() {
            return Err(SqlError::syntax(format!("the option {} is given more than once", folded(name))));
        }
    }
    Ok((constant(path).ok_or_else(invalid)?, options))
}

fn constant(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Value(value) => match &value.value {
            Value::Boolean(flag) => Some(flag.to_string()),
            Value::Number(digits, _) => Some(digits.clone()),
            other => other.clone().into_string(),
        },
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => Some(format!("-{}", constant(expr)?)),
        _ => None,
    }
}
