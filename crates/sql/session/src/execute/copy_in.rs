//! The state of a `COPY … FROM STDIN` while the client sends its rows.
//!
//! The statement first returns a [`CopyIn`] to the protocol, which passes it back with each batch of rows. It has the
//! columns, the current line for error messages, and the batches that are being converted. `write/copy_in.rs` inserts
//! them.

use std::collections::VecDeque;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Field;
use daybook_query::SqlError;
use daybook_statement::CopyFormat;
use daybook_table::write::{Encoded, RowError};
use futures::future::BoxFuture;

use crate::context::running_statement::RunningStatement;
use crate::execute::write::run::Run;

/// A COPY that waits for rows. It ends with [`crate::Session::finish_copy`] or [`crate::Session::fail`].
pub struct CopyIn {
    pub format: CopyFormat,
    /// The columns of the input.
    pub fields: Vec<Field>,
    pub(crate) columns: Vec<usize>,
    pub(crate) run: Run,
    pub(crate) statement: Arc<RunningStatement>,
    /// The number of the next row in the input. A header is line 1.
    pub(crate) line: usize,
    pub(crate) in_flight: VecDeque<BoxFuture<'static, Result<Prepared, SqlError>>>,
}

pub(crate) struct Prepared {
    pub first_line: usize,
    pub rows: RecordBatch,
    pub records: Encoded,
}

impl CopyIn {
    /// Adds the line to an error in the batch that has not been passed on yet.
    pub fn located(&self, error: RowError) -> SqlError {
        error.in_copy(&self.run.plan.table.definition.name, self.line)
    }
}

impl std::fmt::Debug for CopyIn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CopyIn").field("format", &self.format).field("line", &self.line).finish_non_exhaustive()
    }
}
