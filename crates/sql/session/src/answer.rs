//! The results of statements.

use std::fmt;

use datafusion::arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::execution::SendableRecordBatchStream;

/// The result of one statement.
pub enum Answer {
    /// A finite stream of rows.
    Rows { schema: SchemaRef, rows: SendableRecordBatchStream, tag: RowsTag },
    /// An unbounded stream of changes. The first columns are `daybook_lsn` (bigint), `daybook_diff` (bigint) and
    /// `daybook_progress` (boolean; if true, the row only reports progress and the other columns are null). The query's
    /// columns follow.
    Changes { schema: SchemaRef, rows: SendableRecordBatchStream },
    /// Rows for `COPY … TO STDOUT`.
    CopyOut { schema: SchemaRef, rows: SendableRecordBatchStream, format: CopyFormat },
    /// No rows. `notice` is an informational message.
    Done { tag: String, notice: Option<String> },
    /// The statement contained only whitespace and comments.
    Empty,
}

/// The kind of statement that produced the rows, which starts the completion tag.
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
    /// A signature, and then each value with its length, in the binary format of its type.
    Binary,
    Csv {
        header: bool,
        delimiter: u8,
    },
}

/// The description of a statement, available before execution.
#[derive(Clone, Debug)]
pub struct Described {
    pub parameters: Vec<FieldRef>,
    /// `None`: the statement returns no rows.
    pub schema: Option<SchemaRef>,
}

/// The transaction status of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    Idle,
    /// Every statement reads at the same LSN.
    Open,
    /// A statement failed. Only statements that end or roll back the transaction are accepted.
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
