//! Remembers which values did not fit their columns, in a view that keeps its own copy of a keyed table.
//!
//! If a record has such an *unfit* value, its row gets a *placeholder* such as NULL, which no result may silently use.
//! Most views learn of these rows from the stored table. A view that decodes the records itself cannot. So its copy of
//! a row begins with the numbers of the unfit columns, and if the query reads one of them, the row is a *failing row*:
//! it leaves the computation, and the view reports an error until the row is replaced.

use datafusion::arrow::datatypes::SchemaRef;
use daybook_query::SqlError;

use crate::codec::{RowCodec, batch_of};
use crate::{DataflowError, Failure, Origin, SourceId};

/// Precedes each unfit column, which is a `u16`. No row in Arrow's format begins with it.
const MARK: u8 = 0xff;
const DATA_EXCEPTION: &str = "22000";

/// A row as the source stores it.
pub(super) struct MarkedRow<'r> {
    /// The table columns that have placeholders.
    pub unfit: Vec<usize>,
    pub values: &'r [u8],
}

/// A row that is added or removed, and has placeholders that the query reads.
pub(super) struct UnfitChange {
    pub values: Box<[u8]>,
    /// Their indexes among the values. There is at least one.
    pub columns: Vec<usize>,
    pub weight: i64,
    /// The record that has made the change.
    pub origin: Origin,
}

impl<'r> MarkedRow<'r> {
    pub fn is_marked(stored: &[u8]) -> bool {
        stored.first() == Some(&MARK)
    }

    pub fn decode(mut stored: &'r [u8]) -> Self {
        let mut unfit = Vec::new();
        while let [MARK, high, low, rest @ ..] = stored {
            unfit.push(usize::from(u16::from_be_bytes([*high, *low])));
            stored = rest;
        }
        Self { unfit, values: stored }
    }

    pub fn encode(&self) -> Box<[u8]> {
        assert!(!Self::is_marked(self.values), "values do not begin with the mark");
        let mut stored = Vec::with_capacity(3 * self.unfit.len() + self.values.len());
        for column in &self.unfit {
            stored.push(MARK);
            stored.extend_from_slice(&(*column as u16).to_be_bytes());
        }
        stored.extend_from_slice(self.values);
        stored.into()
    }
}

impl UnfitChange {
    pub fn into_failure(
        self,
        source: SourceId,
        codec: &RowCodec,
        schema: &SchemaRef,
    ) -> Result<Failure, DataflowError> {
        let row = batch_of(schema, codec.decode([&*self.values])?, 1)?;
        let message =
            format!("column \"{}\" has a value that cannot be read as its type", schema.field(self.columns[0]).name());

        let mut failure = Failure::new(SqlError::new(DATA_EXCEPTION, message), &row, self.weight)?;
        // These values say which reads of the view must fail. The placeholders are left out, because the true values
        // are unknown.
        failure.place.values = failure.place.values.with_columns(|column| !self.columns.contains(&column));
        Ok(Failure { origin: Some((source, self.origin)), row: String::new(), ..failure })
    }
}
