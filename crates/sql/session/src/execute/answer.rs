//! What a session returns for a statement: rows, an endless stream of changes, the start of a `COPY`, or only a
//! completion tag such as `CREATE VIEW`. The protocol crates encode an [`Answer`] for their clients.

use std::fmt;
use std::sync::{Arc, Weak};

use datafusion::arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::execution::SendableRecordBatchStream;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_statement::CopyFormat;
use daybook_text::ErrorCause;
use daybook_value::type_of_field;

use crate::context::backend::Backend;
use crate::context::running_statement::RunningStatement;

/// The result of one statement.
pub enum Answer {
    /// A finite stream of rows.
    Rows { schema: SchemaRef, rows: SendableRecordBatchStream, tag: RowsTag },
    /// An unbounded stream of changes. The first columns are `daybook_lsn` (bigint), `daybook_diff` (bigint) and
    /// `daybook_progress` (boolean; if true, the row only reports progress and the other columns are null). The option
    /// RESUME adds `daybook_reset` and `daybook_position`. The query's columns follow.
    Changes { schema: SchemaRef, rows: SendableRecordBatchStream },
    /// Rows for `COPY … TO STDOUT`.
    CopyOut { schema: SchemaRef, rows: SendableRecordBatchStream, format: CopyFormat },
    /// `COPY … FROM STDIN` waits for its rows.
    CopyIn(Box<crate::execute::copy_in::CopyIn>),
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
    Insert,
    Update,
    Delete,
}

/// The description of a statement, available before execution.
#[derive(Clone, Debug)]
pub struct Described {
    pub parameters: Vec<FieldRef>,
    /// `None`: the statement returns no rows.
    pub schema: Option<SchemaRef>,
}

/// Identifies the definitions with which a statement was last described. It does not keep them in memory.
#[derive(Debug, Default)]
pub struct DefinitionsMark(pub(crate) Weak<SqlCatalog>);

impl Answer {
    /// Applies [`check_columns`] to its rows.
    pub fn check_types(&self, described: Option<&SchemaRef>) -> Result<(), SqlError> {
        let (Self::Rows { schema, .. } | Self::Changes { schema, .. }) = self else { return Ok(()) };
        check_columns(described, schema)
    }
}

/// When a client prepares a statement, it receives the columns of the result, which are `described`. It uses them to read all
/// later results. This function fails if a name or a type in `schema` is different, because the client would misread the rows.
pub fn check_columns(described: Option<&SchemaRef>, schema: &SchemaRef) -> Result<(), SqlError> {
    let is_same =
        |(old, new): (&FieldRef, &FieldRef)| old.name() == new.name() && type_of_field(old) == type_of_field(new);
    let has_same_columns = |described: &SchemaRef| {
        let old = described.fields();
        let new = schema.fields();
        Arc::ptr_eq(described, schema) || old.len() == new.len() && old.iter().zip(new).all(is_same)
    };
    if described.is_some_and(has_same_columns) {
        return Ok(());
    }
    let error = SqlError::unsupported("cached plan must not change result type");
    Err(error.with_cause(ErrorCause::ChangedResultType).with_hint("Prepare the statement again."))
}

impl RowsTag {
    /// The completion tag after `rows` rows.
    pub fn complete(self, rows: usize) -> String {
        match self {
            Self::Select => format!("SELECT {rows}"),
            Self::Show => "SHOW".to_owned(),
            Self::Explain => "EXPLAIN".to_owned(),
            Self::Fetch => format!("FETCH {rows}"),
            Self::Insert => format!("INSERT 0 {rows}"),
            Self::Update => format!("UPDATE {rows}"),
            Self::Delete => format!("DELETE {rows}"),
        }
    }
}

impl Answer {
    /// Continues `statement` until the rows end. `backend` shows it whenever they are read.
    pub(crate) fn continuing(self, statement: Arc<RunningStatement>, backend: Option<Arc<Backend>>) -> Self {
        match self {
            Self::Rows { schema, rows, tag } => Self::Rows { schema, rows: statement.rows(rows, backend), tag },
            Self::CopyOut { schema, rows, format } => {
                Self::CopyOut { schema, rows: statement.rows(rows, backend), format }
            }
            Self::Changes { schema, rows } => {
                statement.account.set_timeout(None);
                Self::Changes { schema, rows: statement.rows(rows, backend) }
            }
            Self::CopyIn(_) | Self::Done { .. } | Self::Empty => self,
        }
    }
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
            Self::CopyIn(copy) => copy.fmt(f),
            Self::Empty => f.write_str("Empty"),
        }
    }
}

pub(crate) fn done(tag: &str) -> Answer {
    Answer::Done { tag: tag.to_owned(), notice: None }
}
