//! Describes a table with a key or another materialized view as an input of a view's plan.
//!
//! The view gets such an input from its stored rows and changes, and not from a topic. `compiled.rs` creates one
//! `ViewInput` for each, with the columns that the plan really reads. Changes of other columns then do not affect the
//! view. `upstream.rs` reads the input while the view runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::datasource::empty::EmptyTable;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{LogicalPlan, TableScan};
use daybook_dataflow::{Source, SourceId};
use daybook_query::Finality;
use daybook_table::{Relation, TableDefinition};

use crate::plan::names::StoredResult;
use crate::relation::StoredRelation;
use crate::types::columns::{key_names, nullable, planned_type};

/// Another view's result or the rows of a table, as a plan sees them.
#[derive(Clone, Debug)]
pub(crate) struct ViewInput {
    /// The name in the query.
    pub name: String,
    /// The columns of the input. All are nullable, because they can become so when the input is replaced.
    pub table: Arc<dyn TableProvider>,
    pub key: Option<Vec<String>>,
    /// The columns that the plan reads.
    pub read: SchemaRef,
    /// `None` for a view.
    pub relation: Option<Arc<Relation>>,
    /// Which rows of the input can no longer change. It refers to the columns of `table`.
    pub finality: Finality,
    /// Whether the operators rely on `finality`. The reader then cannot keep its state when this input is replaced.
    pub is_relied_on: bool,
}

impl ViewInput {
    /// `None` if `plan` does not scan the result.
    pub fn of(name: String, result: StoredResult, plan: &LogicalPlan) -> datafusion::common::Result<Option<Self>> {
        let read = result.table.schema();
        Self {
            name,
            table: result.table,
            key: result.key,
            read,
            relation: None,
            finality: result.finality,
            is_relied_on: false,
        }
        .in_plan(plan)
    }

    /// Like [`Self::of`], for a table with a key.
    pub fn of_table(
        name: String,
        relation: Arc<Relation>,
        plan: &LogicalPlan,
    ) -> datafusion::common::Result<Option<Self>> {
        let read = nullable(relation.schema());
        let key = key_names(relation.schema(), relation.key_columns());
        Self {
            name,
            table: Arc::new(EmptyTable::new(Arc::clone(&read))),
            key,
            read,
            finality: relation.finality(),
            relation: Some(relation),
            is_relied_on: false,
        }
        .in_plan(plan)
    }

    fn in_plan(self, plan: &LogicalPlan) -> datafusion::common::Result<Option<Self>> {
        let Some(columns) = scanned_columns(plan, |scan| self.is_read_by(scan))? else { return Ok(None) };
        Ok(Some(Self { read: Arc::new(self.table.schema().project(&Vec::from_iter(columns))?), ..self }))
    }

    /// `None` for a view.
    pub fn planned_table(&self) -> Option<&TableDefinition> {
        match self.relation.as_deref()? {
            Relation::Table { definition, .. } => Some(definition),
            Relation::Events { .. } => None,
        }
    }

    /// The index in `view` of the column that the plan calls `name`, or of the column that has taken its name after it
    /// was dropped.
    pub fn position_in(&self, view: &StoredRelation, name: &str) -> Option<usize> {
        let present = match self.planned_table() {
            Some(planned) => view.table.as_ref()?.column_for(planned.column(name)?.id)?.name.as_str(),
            None => name,
        };
        view.schema.index_of(present).ok()
    }

    pub fn is_read_by(&self, scan: &TableScan) -> bool {
        match &self.relation {
            Some(relation) => crate::plan::names::Input::of(scan).is_some_and(|scanned| scanned.id() == relation.id()),
            None => source_as_provider(&scan.source).is_ok_and(|table| Arc::ptr_eq(&table, &self.table)),
        }
    }

    /// Describes the input to the operators. They learn which rows are final only if `is_relied_on` is set.
    pub fn source(&self, id: SourceId) -> Source {
        let schema = self.table.schema();
        let key = self.key.as_ref().and_then(|key| key.iter().map(|name| schema.index_of(name).ok()).collect());
        let unknown = || Finality::changing(self.finality.change_cause().unwrap_or("its input can be replaced"));
        let finality = if self.is_relied_on { self.finality.clone() } else { unknown() };
        Source { id, keyed: false, finality, key, is_event_topic: false }
    }

    /// Identifies the encoding of the consumed rows, and what the reader assumes about later ones.
    pub fn layout(&self) -> String {
        let column = |field: &FieldRef| format!("{}\0{:?}\0", field.name(), planned_type(field.data_type()));
        self.read.fields().iter().map(column).chain(self.is_relied_on.then(|| self.finality.identity())).collect()
    }
}

/// The columns that `plan` reads in the scans that `is_wanted` accepts. `None` if it accepts none.
pub(crate) fn scanned_columns(
    plan: &LogicalPlan,
    is_wanted: impl Fn(&TableScan) -> bool,
) -> datafusion::common::Result<Option<BTreeSet<usize>>> {
    let mut columns = None::<BTreeSet<usize>>;
    plan.apply(|node| {
        if let LogicalPlan::TableScan(scan) = node
            && is_wanted(scan)
        {
            let all = || (0..scan.source.schema().fields().len()).collect();
            columns.get_or_insert_default().extend(scan.projection.clone().unwrap_or_else(all));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(columns)
}
