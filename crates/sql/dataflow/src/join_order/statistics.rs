//! Estimates the number of rows and of distinct values in the inputs of a new view, from their keys and from samples of
//! their rows. `join_order.rs` needs these to compare the possible orders of its joins.
//!
//! A view is often created before its tables are filled, and keeps its plan afterwards. So an empty table is taken to be as
//! large as the largest one. If all tables are small, their rows are ignored.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, Statistics};
use datafusion::logical_expr::{LogicalPlan, TableScan};
use hashbrown::HashMap;

use crate::codec::RowCodec;
use crate::compile::unique_keys::Sources;

/// If all inputs have fewer rows, their sizes say nothing about the later ones.
const ROWS_MIN: usize = 5000;
/// The size of each input in that case.
const ASSUMED_ROWS: usize = 1_000_000;
/// The distinct values of a column without a sample. PostgreSQL assumes the same.
const ASSUMED_DISTINCT: f64 = 200.0;

/// The present rows of an input.
#[derive(Debug, Default)]
pub struct InputSample {
    /// Their number, or 0 if it is unknown.
    pub count: usize,
    /// Some of them. Their columns are found by name.
    pub rows: Option<RecordBatch>,
}

/// The statistics of each scan of a plan.
pub(super) struct ScanStatistics(Vec<(TableScan, Arc<Statistics>)>);

impl ScanStatistics {
    pub fn of(plan: &LogicalPlan, sources: Sources<'_>, samples: &dyn Fn(&TableScan) -> InputSample) -> Result<Self> {
        let mut scans = Vec::new();
        plan.apply(|node| {
            if let LogicalPlan::TableScan(scan) = node {
                scans.push((scan.clone(), samples(scan)));
            }
            Ok(TreeNodeRecursion::Continue)
        })?;

        let largest = scans.iter().map(|(_, sample)| sample.count).max().unwrap_or(0);
        let with_statistics = |(scan, sample): (TableScan, InputSample)| {
            let sample = match sample.count {
                _ if largest < ROWS_MIN => InputSample { count: ASSUMED_ROWS, rows: None },
                0 => InputSample { count: largest, rows: None },
                _ => sample,
            };
            let key = sources(&scan).and_then(|source| source.key).unwrap_or_default();
            let statistics = estimate(&scan, &key, &sample);
            (scan, Arc::new(statistics))
        };
        Ok(Self(scans.into_iter().map(with_statistics).collect()))
    }

    pub fn get(&self, scan: &TableScan) -> Option<Arc<Statistics>> {
        self.0.iter().find(|(known, _)| known == scan).map(|(_, statistics)| Arc::clone(statistics))
    }
}

/// The statistics of one scan. `key` lists the columns of the relation's unique key, by their indexes among all its
/// columns, and not only the scanned ones.
fn estimate(scan: &TableScan, key: &[usize], sample: &InputSample) -> Statistics {
    let all_columns = scan.source.schema();
    let columns = scan.projected_schema.as_arrow();
    let count = sample.count as f64;

    let mut statistics = Statistics::new_unknown(columns).with_num_rows(Precision::Inexact(sample.count));
    for (field, result) in columns.fields().iter().zip(&mut statistics.column_statistics) {
        let values = sample.rows.as_ref().and_then(|rows| rows.column_by_name(field.name()));
        let mut distinct = values.and_then(|values| distinct_values(values, count)).unwrap_or(ASSUMED_DISTINCT);

        // The columns of a key have as many combinations as there are rows.
        if all_columns.index_of(field.name()).is_ok_and(|column| key.contains(&column)) {
            distinct = distinct.max(count.powf(1.0 / key.len() as f64));
        }
        result.distinct_count = Precision::Inexact(distinct as usize);
    }
    statistics
}

/// Estimates the distinct values among `count` rows from a sample. The more values occur only once in it, the more it lacks.
///
/// This is the estimator of Haas and Stokes, "Estimating the number of classes in a finite population" (1998).
fn distinct_values(sample: &ArrayRef, count: f64) -> Option<f64> {
    let encoded = RowCodec::new([sample.data_type().clone()]).ok()?.encode(std::slice::from_ref(sample)).ok()?;
    let mut occurrences = HashMap::<&[u8], usize>::new();
    for index in 0..sample.len() {
        *occurrences.entry(encoded.row(index)).or_default() += 1;
    }

    let sampled = sample.len() as f64;
    let singles = occurrences.values().filter(|times| **times == 1).count() as f64;
    let estimate = sampled * occurrences.len() as f64 / (sampled - singles + singles * sampled / count);
    estimate.is_finite().then_some(estimate)
}
