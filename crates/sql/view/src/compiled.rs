//! A view's query compiled for maintenance: its plan, inputs and dataflow.

use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::logical_expr::{LogicalPlan, TableScan};
use daybook_dataflow::{
    CompileError, Dataflow, OperatorStatus, Source, SourceId, StateTables, compile, optimize_for_maintenance,
};
use daybook_query::{QueryContext, SqlError, to_sql_error};
use daybook_relation::Relation;
use daybook_shards::Definitions;

use crate::dependencies::definition_hash;
use crate::names::{DefinedNames, Input};

/// A planned query.
pub(crate) struct Compiled {
    plan: LogicalPlan,
    context: QueryContext,
    /// The input relations, indexed by source id.
    pub inputs: Vec<Arc<Relation>>,
    /// The definitions that the query depends on, directly or indirectly.
    pub uses: Vec<String>,
    /// A hash of the query and of the definitions that it uses.
    pub definition_hash: u128,
}

/// The schema and key of a result.
pub(crate) struct Shape {
    pub schema: SchemaRef,
    /// The columns that identify a row, if known.
    pub key: Option<Vec<usize>>,
    pub operators: Vec<OperatorStatus>,
    /// Members can copy the state of a view from each other if this is equal.
    pub fingerprint: u64,
}

impl Compiled {
    /// Plans a SELECT over the definitions. The error names any part that cannot be maintained.
    pub fn plan(select: &str, definitions: Arc<Definitions>) -> Result<Self, SqlError> {
        let names = Arc::new(DefinedNames::new(Arc::clone(&definitions)));
        let context = QueryContext::new(Arc::clone(&names) as Arc<dyn daybook_query::Names>);
        let plan = optimize_for_maintenance(context.maintainable(select)?, context.state()).map_err(refused)?;
        let plan = daybook_query::finish_view_plan(plan).map_err(daybook_query::to_sql_error)?;

        let (uses, inputs) = (names.used(), names.relations().into_values().collect());
        let definition_hash = definition_hash(select, &uses, &definitions);
        Ok(Self { plan, context, inputs, uses, definition_hash })
    }

    /// Like [`Self::plan`], but also refuses a constant that fails. An existing view with one runs until a row reaches it.
    pub fn plan_new(select: &str, definitions: Arc<Definitions>) -> Result<Self, SqlError> {
        let compiled = Self::plan(select, definitions)?;
        compiled.context.check_constants(&compiled.plan)?;
        Ok(compiled)
    }

    /// The result's columns and key. The error names any part that cannot be maintained.
    pub fn shape(&self) -> Result<Shape, SqlError> {
        let dataflow = self.dataflow(StateTables::in_memory()).map_err(refused)?;
        let fingerprint = (dataflow.fingerprint() ^ self.definition_hash) as u64;
        Ok(Shape {
            schema: output_schema(&dataflow),
            key: dataflow.key(),
            operators: dataflow.operators(),
            fingerprint,
        })
    }

    /// Creates the dataflow, resuming from the state in `tables`.
    pub fn dataflow(&self, tables: StateTables) -> Result<Dataflow, CompileError> {
        let source = |scan: &TableScan| {
            let relation = Input::of(scan)?;
            let id = self.inputs.iter().position(|input| input.id() == relation.id())?;
            let key = relation.key_columns().filter(|_| relation.is_keyed()).map(<[usize]>::to_vec);
            Some(Source { id: SourceId(id), keyed: relation.is_keyed(), append_only: !relation.is_keyed(), key })
        };
        compile(&self.plan, self.context.state(), &source, tables)
    }
}

/// Converts a compile error to a SQL error.
pub(crate) fn refused(error: CompileError) -> SqlError {
    match error {
        CompileError::Plan(error) => to_sql_error(error),
        CompileError::State(error) => SqlError::internal(error.to_string()),
        error => SqlError::unsupported(error.to_string()),
    }
}

/// The result's columns, with PostgreSQL's names.
pub(crate) fn output_schema(dataflow: &Dataflow) -> SchemaRef {
    let schema = dataflow.schema();
    let named = |field: &Arc<Field>| field.as_ref().clone().with_name(daybook_query::output_name(field.name()));
    Arc::new(Schema::new(schema.fields().iter().map(named).collect::<Vec<_>>()))
}
