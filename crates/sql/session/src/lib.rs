//! The SQL engine: statements, sessions, the catalog as relations.
//!
//! `Sql` is the engine of a node; every connection has a `Session`. A session parses a text into statements, describes and
//! executes them, and answers with rows, with changes that go on, or with a tag. It knows no wire: doors encode what it answers.

mod answer;
mod catalog;
mod cursor;
mod define_error;
mod engine;
mod execute;
mod functions;
mod key_lookup;
mod names;
mod output;
mod plan;
mod position;
mod read_at;
mod relations;
mod session;
mod settings;
mod statement;
mod statement_timeout;

pub use answer::{Answer, CopyFormat, Described, RowsTag, TransactionState};
pub use daybook_query::{STACK_BYTES, SqlError, bytea_of_text, to_sql_error};
pub use engine::{Sql, SqlOptions, SqlParts};
pub use session::Session;
pub use statement::Statement;
