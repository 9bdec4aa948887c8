//! The SQL engine: statements, sessions, the catalog as relations.
//!
//! `Sql` is a node's engine, and each connection has a `Session`. A session parses text into statements, describes and
//! executes them, and returns rows, a stream of changes or a tag. Protocol crates encode the results.

mod answer;
mod backend;
mod captured_inputs;
mod catalog;
mod checks;
mod cursor;
mod define_error;
mod dump;
mod engine;
mod execute;
mod forward_scan;
mod functions;
mod index_join;
mod index_scan;
mod internal_relations;
mod interruptible_plan;
mod key_lookup;
mod names;
mod notices;
mod omitted_records;
mod output;
mod owner_rights;
mod plan;
mod position;
mod privileges;
mod produced_records;
mod query_memory;
mod read_at;
mod relations;
mod removed_input;
mod removed_rows;
mod replica;
mod request;
mod row_security;
mod row_steps;
mod row_versions;
mod running_statement;
mod search_path;
mod sequences;
mod session;
mod settings;
mod skip_errors;
mod spill_files;
mod statement;
mod statement_timeout;
mod stored_scan;
mod table_lookup;
mod table_scan;
mod temporary;
mod view_progress;

pub use answer::{Answer, CopyFormat, CopyLines, CsvQuoting, Described, RowsTag, TransactionState};
pub use backend::Backend;
pub use daybook_account::Interruption;
pub use daybook_query::{STACK_BYTES, SqlError, bytea_of_text, to_sql_error};
pub use daybook_sql_catalog::has_keyed_table;
pub use daybook_write::RowError;
pub use engine::{Sql, SqlOptions, SqlParts};
pub use execute::write::CopyIn;
pub use notices::Notices;
pub use owner_rights::source_loss;
pub use running_statement::interrupted;
pub use session::Session;
pub use statement::Statement;
