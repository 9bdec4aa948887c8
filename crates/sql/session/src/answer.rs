//! What a statement is answered with.

use std::fmt;

use datafusion::arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::execution::SendableRecordBatchStream;

/// The answer to one statement.
pub enum Answer {
    /// Rows, and then an end.
    Rows { schema: SchemaRef, rows: SendableRecordBatchStream, tag: RowsTag },
    /// Changes of a result, without an end. The first columns are `daybook_lsn` (bigint), `daybook_diff` (bigint) and
    /// `daybook_progress` (boolean: nothing but progress, the other columns are null); the result's own follow.
    Changes { schema: SchemaRef, rows: SendableRecordBatchStream },
    /// Rows for `COPY … TO STDOUT`.
    CopyOut { schema: SchemaRef, rows: SendableRecordBatchStream, format: CopyFormat },
    /// No rows. `notice` is something to say that is no error.
    Done { tag: String, notice: Option<String> },
    /// Nothing stood there but spaces and comments.
    Empty,
}

/// What kind of statement the rows are of; the completion tag begins with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowsTag {
    Select,
    Show,
    Explain,
    Fetch,
}

impl RowsTag {
    /// The completion tag after `rows` rows.
    pub fn complete(self, rows: usize) -> String {
        match self {
            Self::Select => format!("SELECT {rows}"),
            Self::Show => "SHOW".to_owned(),
            Self::Explain => "EXPLAIN".to_owned(),
            Self::Fetch => format!("FETCH {rows}"),
        }
    }
}

/// How `COPY … TO STDOUT` writes rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyFormat {
    /// PostgreSQL's text format: tabs, `\N`, backslashes.
    Text,
    Csv {
        header: bool,
        delimiter: u8,
    },
}

/// What is known of a statement before it is executed.
#[derive(Clone, Debug)]
pub struct Described {
    pub parameters: Vec<FieldRef>,
    /// `None`: the statement returns no rows.
    pub schema: Option<SchemaRef>,
}

/// Where a session stands between BEGIN and its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    Idle,
    /// Every statement reads at the same LSN.
    Open,
    /// A statement failed; only an end is accepted.
    Failed,
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rows { schema, tag, .. } => f.debug_struct("Rows").field("schema", schema).field("tag", tag).finish(),
            Self::Changes { schema, .. } => f.debug_struct("Changes").field("schema", schema).finish(),
            Self::CopyOut { schema, format, .. } => {
                f.debug_struct("CopyOut").field("schema", schema).field("format", format).finish()
            }
            Self::Done { tag, notice } => f.debug_struct("Done").field("tag", tag).field("notice", notice).finish(),
            Self::Empty => f.write_str("Empty"),
        }
    }
}
