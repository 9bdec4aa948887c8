//! Query semantics: results must match PostgreSQL's values and output format.

mod aggregates;
mod answers;
mod calendar_periods;
mod columns;
mod comparisons;
mod copies;
mod correlated;
mod errors;
mod functions;
mod joins;
mod keys;
mod memory;
mod planning;
mod queries;
mod scopes;
mod subqueries;
mod syntax;
mod work;
mod workarounds;

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{Array, RecordBatch, StringArray};
use datafusion::arrow::compute::{cast, concat_batches};
use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::catalog::TableProvider;
use datafusion::datasource::MemTable;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::physical_plan::collect;

use crate::{Extras, Named, Names, QueryContext, QuerySettings, SqlError, StoredQuery, output_name, to_sql_error};

/// A few relations, and views as texts.
#[derive(Debug, Default)]
struct Fixed {
    tables: BTreeMap<String, Arc<dyn TableProvider>>,
    views: BTreeMap<String, String>,
}

impl Names for Fixed {
    fn relation(&self, _schema: Option<&str>, name: &str) -> Result<Option<Named>, SqlError> {
        let view = self.views.get(name).map(|select| Named::View { select: StoredQuery::new(select) });
        Ok(self.tables.get(name).cloned().map(Named::Table).or(view))
    }

    fn events(&self, _topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        Err(SqlError::unknown_relation("events"))
    }

    fn known(&self) -> Vec<String> {
        self.tables.keys().chain(self.views.keys()).cloned().collect()
    }
}

/// `t(a bigint, b text, c numeric(10,2))` with three rows, and views over it.
fn context(time_zone: &str) -> QueryContext {
    context_with(QuerySettings { time_zone: time_zone.to_owned(), ..QuerySettings::default() })
}

fn context_with(settings: QuerySettings) -> QueryContext {
    let fields = vec![
        Field::new("a", DataType::Int64, true),
        Field::new("b", DataType::Utf8, true),
        Field::new("c", DataType::Decimal128(10, 2), true),
    ];
    let texts = [[Some("1"), Some("2"), None], [Some("x"), None, Some("z")], [Some("1.50"), Some("-0.25"), None]];
    let columns = texts.iter().zip(&fields).map(|(texts, field)| {
        let texts: StringArray = texts.iter().copied().collect();
        cast(&texts, field.data_type()).expect("texts of numbers")
    });
    let schema = Arc::new(Schema::new(fields.clone()));
    let batch = RecordBatch::try_new(Arc::clone(&schema), columns.collect()).expect("a batch");
    let mut names = Fixed::default();
    let table = MemTable::try_new(schema, vec![vec![batch]]).expect("a table");
    names.tables.insert("t".to_owned(), Arc::new(table));
    names.views.insert("v".to_owned(), "SELECT a, a * 2 AS twice FROM t".to_owned());
    names.views.insert("w".to_owned(), "SELECT count(*) AS n FROM v".to_owned());
    names.views.insert("round".to_owned(), "SELECT * FROM round".to_owned());
    QueryContext::with_settings(Arc::new(names), settings, Arc::new(RuntimeEnv::default()), Extras::default())
}

/// The result rows as text, with `NULL` for nulls and `|` between columns.
fn rows_in(context: &QueryContext, query: &str) -> Result<Vec<String>, SqlError> {
    let plan = context.optimized(query)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let batches = runtime.block_on(async {
        let physical = context.physical(&plan).await?;
        collect(physical, context.state().task_ctx()).await.map_err(to_sql_error)
    })?;
    let Some(first) = batches.first() else { return Ok(vec![]) };
    let all = concat_batches(&first.schema(), &batches).map_err(to_sql_error)?;
    let columns =
        all.columns().iter().map(daybook_function::texts).collect::<Result<Vec<_>, _>>().map_err(to_sql_error)?;
    let cell =
        |column: &StringArray, row| if column.is_null(row) { "NULL".to_owned() } else { column.value(row).to_owned() };
    let row = |row| columns.iter().map(|column| cell(column, row)).collect::<Vec<_>>().join("|");
    Ok((0..all.num_rows()).map(row).collect())
}

fn rows(query: &str) -> Vec<String> {
    rows_in(&context("UTC"), query).unwrap_or_else(|error| panic!("{query}: {error:?}"))
}

/// The one value of a query.
fn value(expression: &str) -> String {
    rows(&format!("SELECT {expression}")).join(";")
}

fn names(query: &str) -> Vec<String> {
    let plan = context("UTC").plan(query).unwrap_or_else(|error| panic!("{query}: {error:?}"));
    plan.schema().fields().iter().map(|field| output_name(field.name()).to_owned()).collect()
}
