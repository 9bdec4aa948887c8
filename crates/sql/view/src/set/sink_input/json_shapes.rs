//! Finds out which structure (*shape*) the values in the JSON columns of a sink have.
//!
//! The type `json` says nothing about the fields of a value. But if a query builds it, as with
//! `jsonb_build_object('id', id)`, the fields and their types follow from the plan. A target can use them for its
//! schema. The value can be built in another materialized view, so this follows the queries of all views that the sink
//! reads.
//!
//! A `SinkPlan` has the columns that the sink writes. `DefinedNames::inspecting` resolves the names of a query without
//! running it, and its `results()` are the materialized views that the query has used.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::TableScan;
use daybook_connector_statements::sink::{SinkDefinition, SinkInput};
use daybook_query::{QueryContext, StoredQuery, json_shapes};
use daybook_sql_catalog::query_of_sink;
use daybook_value::{JsonShape, type_of_field};

use super::SinkPlan;
use crate::plan::names::DefinedNames;
use crate::plan::planner::Planner;
use crate::set::sink_input::SinkPlanner;

/// Materialized views below this depth count as unknown, so that the stack suffices.
const VIEW_DEPTH_MAX: usize = 8;

/// The name and the shape of each column of a query.
type ColumnShapes = Vec<(String, JsonShape)>;

struct ShapeFinder {
    planner: Planner,
    /// By the name of the materialized view.
    known: RefCell<BTreeMap<String, Option<ColumnShapes>>>,
}

impl SinkPlanner<'_> {
    /// The shapes of the JSON columns in `plan`, by their names. A column can be missing if its shape is unknown.
    pub fn json_shapes(&self, sink: &SinkDefinition, plan: &SinkPlan) -> BTreeMap<String, JsonShape> {
        let json_columns = Vec::from_iter(plan.keys.schema().fields().iter().filter(|field| is_json(field)));
        if json_columns.is_empty() || matches!(sink.input, SinkInput::Source(_)) {
            return BTreeMap::new();
        }

        let finder = ShapeFinder { planner: self.views.planner(self.views.definitions()), known: RefCell::default() };
        let shapes = match query_of_sink(sink) {
            Some(query) => finder.of_query(&query, 0),
            None => {
                let tables = finder.planner.definitions.tables_of_sink(sink);
                let item = tables.iter().find(|item| item.id_in_sinks() == plan.table.id);
                item.and_then(|item| finder.of_view(&item.name, 0))
            }
        };
        let is_wanted = |(name, _): &(String, JsonShape)| json_columns.iter().any(|field| field.name() == name);
        shapes.into_iter().flatten().filter(is_wanted).collect()
    }
}

impl ShapeFinder {
    /// `None` if the query cannot be planned now.
    fn of_query(&self, query: &StoredQuery, depth: usize) -> Option<ColumnShapes> {
        let names = Arc::new(DefinedNames::inspecting(self.planner.clone()));
        let plan = QueryContext::new(Arc::clone(&names) as _).plan_stored(query).ok()?;

        let views = names.results();
        let scanned = |scan: &TableScan| {
            let table = source_as_provider(&scan.source).ok()?;
            let (name, _) = views.iter().find(|(_, result)| Arc::ptr_eq(&result.table, &table))?;
            let columns = self.of_view(name, depth + 1)?;

            let schema = table.schema();
            let has_same_columns =
                schema.fields().iter().map(|field| field.name()).eq(columns.iter().map(|(name, _)| name));
            has_same_columns.then(|| Vec::from_iter(columns.into_iter().map(|(_, shape)| shape)))
        };
        let columns = plan.schema().fields().iter().map(|field| field.name().clone());
        Some(columns.zip(json_shapes(&plan, &scanned)).collect())
    }

    fn of_view(&self, name: &str, depth: usize) -> Option<ColumnShapes> {
        if let Some(known) = self.known.borrow().get(name) {
            return known.clone();
        }

        let item = self.planner.definitions.get(name).filter(|_| depth < VIEW_DEPTH_MAX)?;
        let shapes = self.of_query(&item.query().ok()??, depth);
        self.known.borrow_mut().insert(name.to_owned(), shapes.clone());
        shapes
    }
}

fn is_json(field: &FieldRef) -> bool {
    // The name of an array type is that of its element after an underscore.
    matches!(type_of_field(field).name().trim_start_matches('_'), "json" | "jsonb")
}
