//! The operator for rows that are written in the query itself, as in `VALUES` or a `SELECT` without `FROM`.
//!
//! They never change, so it inserts them in the first step of its dataflow, and outputs nothing afterwards.

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;

use super::{Operator, StepContext};
use crate::{DataflowError, ZBatch};

pub(crate) struct Constant {
    pub rows: Vec<RecordBatch>,
    pub schema: SchemaRef,
}

impl Operator for Constant {
    fn step(&mut self, _inputs: &[&ZBatch], context: &mut StepContext<'_>) -> Result<ZBatch, DataflowError> {
        let first = context.first;
        let rows = if first { self.rows.clone() } else { Vec::new() };
        Ok(ZBatch::concat(&self.schema, rows.into_iter().map(ZBatch::inserts).collect())?)
    }
}
