//! `ORDER BY embedding <=> $1 LIMIT 10` in a short plan. The column cache finds the keys of the nearest rows, and these are
//! then looked up.
//!
//! The rows are a prefix in the order of their distances, like that of an ordered index. If a filter or a join drops some,
//! the sort asks for more. A query that would need too many gets a physical plan, which compares all rows.
//!
//! An approximate result depends on all rows of its graph. So only a plain query of a user who may see them all uses one.

use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray, RecordBatch};
use datafusion::catalog::Session;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{Expr, lit};
use daybook_function::{metric_of, points_of};
use daybook_query::on_expr;
use daybook_search::Metric;
use daybook_table::column_cache::{IndexedAs, Nearest, Part, SearchIndex};
use daybook_value::is_vector;
use daybook_view::{KeyRange, SnapshotError, ViewHandle};

use super::Run;
use super::compile::Order;
use crate::scan::computed::{Computed, parameter_index};
use crate::scan::scan_error::snapshot_error;

/// The longest prefix.
const FOUND_ROWS_MAX: usize = 1024;
/// With more rows outside the cache, or more rows to compare, a parallel scan is faster.
const UNCACHED_ROWS_MAX: usize = 1024;
const COMPARED_BYTES_MAX: usize = 512 << 20;

#[derive(Debug)]
pub(super) struct NearestRows {
    column: usize,
    metric: Metric,
    query: Computed,
    /// They can have parameters.
    filters: Vec<Expr>,
    /// Set if the user may search approximately.
    graph: Option<Arc<SearchIndex>>,
    /// The index in `Run::prefixes`.
    pub prefix: usize,
}

impl NearestRows {
    /// `None` unless `order` begins with the ascending distance of a column from a constant.
    pub fn new(
        view: &ViewHandle,
        order: &Order,
        filters: &[Expr],
        sees_all_rows: bool,
        state: &dyn Session,
    ) -> Option<Self> {
        let key = order
            .keys
            .first()
            .filter(|key| key.asc && !key.nulls_first && view.key().is_some_and(|key| !key.is_empty()))?;
        let Expr::ScalarFunction(sort_key) = &key.expr else { return None };
        let ("sort_key", [Expr::ScalarFunction(distance)]) = (sort_key.name(), &sort_key.args[..]) else { return None };
        let metric = metric_of(distance)?;

        let at = distance.args.iter().position(|operand| operand.try_as_col().is_some())?;
        let schema = view.schema();
        let (column, field) =
            schema.column_with_name(&distance.args[at].try_as_col()?.name).filter(|(_, field)| is_vector(field))?;
        let is_its_graph =
            |index: &Arc<SearchIndex>| index.kind == IndexedAs::Graph(metric) && index.column_names() == [field.name()];
        Some(Self {
            column,
            metric,
            query: Computed::constant(&distance.args[1 - at], state)?,
            filters: filters.to_vec(),
            graph: view.search_indexes(&schema).into_iter().find(is_its_graph).filter(|_| sees_all_rows),
            prefix: order.prefix,
        })
    }

    /// These `columns` of the nearest rows, and whether further rows can follow. `None` if another read is better.
    pub fn read(
        &self,
        view: &ViewHandle,
        columns: &[usize],
        run: &Run<'_>,
    ) -> Result<Option<(RecordBatch, bool)>, SnapshotError> {
        let count = run.prefixes[self.prefix].count;
        if count > FOUND_ROWS_MAX {
            return Ok(None);
        }

        let parts = view.scan_parts(run.reading.lsn, 1)?.into_parts(&view.schema(), |_, error| snapshot_error(&error));
        let Some(keys) = self.keys(view, &parts, count, run) else { return Ok(None) };
        let index = view.index_keys().swap_remove(0);
        let range = KeyRange::of_values(&index, keys.columns().to_vec());
        let found = view.ranges(run.reading.lsn, &[range], Some(columns), run.rows_left)?;
        // A view can have several rows with one key, and a read also returns the rows that were deleted after its position.
        Ok(found
            .filter(|found| found.rows.num_rows() == keys.num_rows())
            .map(|found| (found.rows, keys.num_rows() == count)))
    }

    fn keys(&self, view: &ViewHandle, parts: &[Arc<dyn Part>], count: usize, run: &Run<'_>) -> Option<RecordBatch> {
        let at = run.reading.at;
        let query = points_of(self.query.value(&run.values)?.as_string_opt()?);
        let point_bytes = query.iter().next()??.len();
        let graph = self.graph.as_deref().filter(|_| !at.is_writing());

        let rows_where = |test: &dyn Fn(&Arc<dyn Part>) -> bool| {
            parts.iter().filter(|part| test(part)).map(|part| part.rows()).sum::<usize>()
        };
        let lacks_graph = |part: &Arc<dyn Part>| {
            part.chunk().zip(graph).is_none_or(|(chunk, graph)| chunk.index_bytes(graph).is_none())
        };
        if rows_where(&|part| part.chunk().is_none()) > UNCACHED_ROWS_MAX
            || rows_where(&lacks_graph) * point_bytes > COMPARED_BYTES_MAX
        {
            return None;
        }

        let breadth = run.reading.settings.get("hnsw.ef_search").ok().and_then(|value| value.parse().ok());
        let nearest = Nearest {
            schema: &view.schema(),
            column: self.column,
            metric: self.metric,
            query: &query,
            count,
            filters: &Vec::from_iter(self.filters.iter().filter_map(|filter| with_values(filter, run))),
            graph: graph.zip(breadth),
            columns: &view.key()?,
        };
        // After an error, the physical plan reports it if it concerns a row that the query needs.
        let keys =
            nearest.find(parts).ok().filter(|keys| keys.columns().iter().all(|values| values.null_count() == 0))?;
        match graph {
            Some(graph) => at.note_search(view, graph),
            None => at.note_read(|| format!("Exact search on {}", view.name())),
        }
        Some(keys)
    }
}

fn with_values(filter: &Expr, run: &Run<'_>) -> Option<Expr> {
    let bound = filter.clone().transform_up(on_expr(&mut |part| {
        let Expr::Placeholder(parameter) = &part else { return Ok(Transformed::no(part)) };
        let value = parameter_index(&parameter.id).and_then(|at| run.values.get(at));
        Ok(value.map_or_else(|| Transformed::no(part), |value| Transformed::yes(lit(value.clone()))))
    }));
    Some(bound.ok()?.data)
}
