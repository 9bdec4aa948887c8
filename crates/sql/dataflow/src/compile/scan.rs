//! Compiles the table scans of a materialized view to *sources*, the operators through which the changes of tables
//! enter.
//!
//! A query can scan a table several times. If a self-join reads `id, name` of `staff` on one side and `boss` on the
//! other, both scans share one source with all three columns. The view then passes each change only once. Each scan
//! becomes its own filters and projection over that source.
//!
//! These are methods of `Compiler` (in `compile.rs`), which turns the plan of a materialized view into a list of
//! operators, `self.nodes`. Each operator computes the changes of its output from those of its inputs, and is
//! identified by its index in that list. It first calls `sources` for the whole plan, and later `scan` for each scan.
//! The closure in its field `sources` describes the table that a scan reads.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{LogicalPlan, TableScan};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;

use super::{Compiler, Node, NodeOperator, codec};
use crate::lineage::{Digest, Lineage};
use crate::operator::source::{SourceKind, SourceOperator};
use crate::state::{Deletions, Sorted};
use crate::{CompileError, LastRows, Source};

/// A table that is scanned.
struct ScannedTable {
    source: Source,
    scan: TableScan,
    columns: BTreeSet<usize>,
}

impl Compiler<'_> {
    /// Makes the source of every table that the plan scans.
    pub(super) fn sources(&mut self, plan: &LogicalPlan) -> Result<(), CompileError> {
        let mut found: Vec<ScannedTable> = Vec::new();
        let mut unknown = None;
        plan.apply(|node| {
            let LogicalPlan::TableScan(scan) = node else { return Ok(TreeNodeRecursion::Continue) };
            // The work table of `WITH RECURSIVE` gets its rows from inside the dataflow.
            if super::recursive::work_table_name(scan).is_some() {
                return Ok(TreeNodeRecursion::Continue);
            }
            let Some(source) = (self.sources)(scan) else {
                unknown = Some(scan.table_name.to_string());
                return Ok(TreeNodeRecursion::Stop);
            };
            let columns = columns_of(scan);
            match found.iter_mut().find(|other| other.source.id == source.id) {
                Some(other) => other.columns.extend(columns),
                None => found.push(ScannedTable { source, scan: scan.clone(), columns: columns.into_iter().collect() }),
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        if let Some(table) = unknown {
            return Err(CompileError::UnknownTable { table });
        }
        found.into_iter().try_for_each(|scanned| self.source(scanned))
    }

    /// Adds the source of one table. A table is *keyed* if its changes say only "this key now has this row". Its source
    /// then stores the last row of each key, so that it can retract that row.
    fn source(&mut self, ScannedTable { source, scan, columns }: ScannedTable) -> Result<(), CompileError> {
        let columns = columns.into_iter().collect::<Vec<_>>();
        let schema =
            Arc::new(scan.source.schema().project(&columns).map_err(datafusion::error::DataFusionError::from)?);
        // The *lineage* is a hash of what the rows mean, by which a restarted view recognizes its stored state.
        let table = Digest::new(format!("source {}", source.id.0), []);
        let named =
            schema.fields().iter().map(|field| Digest::new(field.name(), [table, Digest::of_type(field.data_type())]));
        let lineage = Lineage { rows: table, columns: named.collect() };

        let kind = if source.keyed {
            let deletions = Deletions(Sorted::new(self.cache("deletions")?));
            let rows = Box::new(LastRows::new(self.cache("rows")?, deletions));
            // The stored state must match a hash of all entries in `stateful`. `Self::add` makes those of other
            // operators.
            self.stateful.push((self.table_number(), lineage.stored(&schema)));
            SourceKind::Keyed { codec: codec(&schema)?, rows }
        } else {
            SourceKind::Changes
        };

        // The table also says which columns identify a row (`key`), and which rows can no longer change (`finality`).
        // Both are translated to the columns that are read.
        let index_of = |column: &usize| columns.iter().position(|other| other == column);
        let key = source.key.and_then(|key| key.iter().map(index_of).collect());
        let finality = source.finality.select(columns.iter().copied().map(Some));
        let operator = SourceOperator {
            unfit_rows: Vec::new(),
            id: source.id,
            columns,
            schema: Arc::clone(&schema),
            kind,
            outranked: Vec::new(),
            origins: Vec::new(),
        };
        self.scanned.insert(source.id, self.nodes.len());
        self.nodes.push(Node {
            operator: NodeOperator::Source(Box::new(operator)),
            inputs: Vec::new(),
            schema,
            key,
            finality,
            closing: None,
            hides_rows: false,
            barrier: None,
            lineage,
            name: if source.keyed { "LastRows" } else { "Source" },
            detail: scan.table_name.to_string(),
        });
        Ok(())
    }

    /// Adds the filters and the projection of `scan` above its source, and returns the index of the last operator.
    pub(super) fn scan(&mut self, scan: &TableScan) -> Result<usize, CompileError> {
        if scan.fetch.is_some() {
            return Err(CompileError::unsupported(&scan.table_name, "a limit was pushed into its scan"));
        }
        let source = (self.sources)(scan).and_then(|source| self.scanned.get(&source.id));
        let node = *source.ok_or_else(|| CompileError::UnknownTable { table: scan.table_name.to_string() })?;
        let NodeOperator::Source(source) = &self.nodes[node].operator else {
            return Err(CompileError::UnknownTable { table: scan.table_name.to_string() });
        };
        let source_columns = source.columns.clone();

        // Filters may refer to columns that the scan does not output.
        let mut input = node;
        if !scan.filters.is_empty() {
            let columns =
                source_columns.iter().map(|column| scan.source.schema().field(*column).clone()).collect::<Vec<_>>();
            let schema = datafusion::common::DFSchema::try_from_qualified_schema(
                scan.table_name.clone(),
                &datafusion::arrow::datatypes::Schema::new(columns),
            )?;
            for filter in &scan.filters {
                input = self.filter(filter, &schema, input)?;
            }
        }

        let wanted = scan.projection.clone().unwrap_or_else(|| (0..scan.source.schema().fields().len()).collect());
        let column = |column: &usize| {
            let index =
                source_columns.iter().position(|other| other == column).expect("the source has what its scans want");
            Arc::new(Column::new(scan.source.schema().field(*column).name(), index)) as Arc<dyn PhysicalExpr>
        };
        let expressions = wanted.iter().map(column).collect::<Vec<_>>();
        let key = self.nodes[input].key.clone();
        let key = key.and_then(|key| key.iter().map(|column| super::output_index(*column, &expressions)).collect());
        let schema = Arc::clone(scan.projected_schema.inner());
        let indexes = expressions.iter().filter_map(super::column_index);
        let columns = indexes.map(|index| self.nodes[input].lineage.columns[index]).collect();
        Ok(self.project(expressions, columns, schema, input, key, scan.table_name.to_string()))
    }
}

/// Columns of the table that a scan reads.
fn columns_of(scan: &TableScan) -> Vec<usize> {
    let schema = scan.source.schema();
    let mut columns = scan.projection.clone().unwrap_or_else(|| (0..schema.fields().len()).collect());
    for column in scan.filters.iter().flat_map(|filter| filter.column_refs()) {
        columns.extend(schema.index_of(&column.name).ok());
    }
    columns
}
