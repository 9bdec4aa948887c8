//! Compiles the table scans of a plan to *sources*, the operators through which changes enter a dataflow.
//!
//! A query can scan a table several times, as in a self-join. All these scans share one source, so that the caller
//! passes each change once, and a keyed table is stored once. The source provides every column that any scan needs.
//! Each scan then becomes its own filters and projection over it.
//!
//! A source is *keyed* if its input says only "this key now has this row", as a topic does. It then stores the last row
//! of each key, so that it can retract that row. Each node also has a *finality*, which says which of its rows can no
//! longer change, and a *lineage*, the hash by which a restarted view recognizes its stored state.
//!
//! `Compiler` (in `compile.rs`) turns the plan of a materialized view into a *dataflow*: a list of operators,
//! `self.nodes`, that compute the changes of the result from the changes of the inputs. Its field `sources` describes
//! the table that a scan reads, and `scanned` has the node of each source. `cache` opens a stored table for the next
//! operator. `stateful` lists the operators with state, whose lineages together form the *fingerprint* that must match
//! the stored state. The `key` of a node has the columns that identify its rows.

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

    fn source(&mut self, ScannedTable { source, scan, columns }: ScannedTable) -> Result<(), CompileError> {
        let columns = columns.into_iter().collect::<Vec<_>>();
        let schema =
            Arc::new(scan.source.schema().project(&columns).map_err(datafusion::error::DataFusionError::from)?);
        let table = Digest::new(format!("source {}", source.id.0), []);
        let named =
            schema.fields().iter().map(|field| Digest::new(field.name(), [table, Digest::of_type(field.data_type())]));
        let lineage = Lineage { rows: table, columns: named.collect() };

        let kind = if source.keyed {
            let deletions = Deletions(Sorted::new(self.cache("deletions")?));
            let rows = Box::new(LastRows::new(self.cache("rows")?, deletions));
            // A source is not added by `Self::add`, so it must register its state for the fingerprint itself.
            self.stateful.push((self.table_number(), lineage.stored(&schema)));
            SourceKind::Keyed { codec: codec(&schema)?, rows }
        } else {
            SourceKind::Changes
        };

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

    pub(super) fn scan(&mut self, scan: &TableScan) -> Result<usize, CompileError> {
        if scan.fetch.is_some() {
            return Err(CompileError::unsupported(&scan.table_name, "a limit was pushed into its scan"));
        }
        let source = (self.sources)(scan).and_then(|source| self.scanned.get(&source.id));
        let node = *source.ok_or_else(|| CompileError::UnknownTable { table: scan.table_name.to_string() })?;
        let NodeOperator::Source(source) = &self.nodes[node].operator else {
            return Err(CompileError::UnknownTable { table: scan.table_name.to_string() });
        };
        let kept = source.columns.clone();

        // Filters may refer to columns that the scan does not output.
        let mut input = node;
        if !scan.filters.is_empty() {
            let columns = kept.iter().map(|column| scan.source.schema().field(*column).clone()).collect::<Vec<_>>();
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
            let index = kept.iter().position(|other| other == column).expect("the source has what its scans want");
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
