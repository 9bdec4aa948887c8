//! The SQL engine: statements, sessions, the catalog as relations.
//!
//! `Sql` is a node's engine, and each connection has a `Session`. A session parses text into statements, describes and
//! executes them, and returns rows, a stream of changes or a tag. Protocol crates encode the results.
//!
//! A statement passes through these stages. Each uses only those before it, and `cargo xtask tidy` checks that.
//!
//! 1. The crate `daybook-statement` parses it.
//! 2. `resolve` finds the schemas of its names.
//! 3. `authorize` decides what its user may do, and which row policies apply.
//! 4. `plan` turns its queries into plans. The system catalogs and the session functions are here too.
//! 5. `read` chooses a position in the log, and runs a plan there.
//! 6. `execute` has the handler for each kind of statement, and the open transaction.
//!
//! `session` is the public interface, and calls the stages. Below all stages are `context`, with their shared state, and
//! `scan`, with the leaves of plans.
//!
//! The design is described in `docs/design/queries.md` and `docs/design/definitions.md`.

mod authorize;
mod context;
mod execute;
mod plan;
mod read;
mod resolve;
mod scan;
mod session;

pub use authorize::owner_rights::source_loss;
pub use context::backend::Backend;
pub use context::engine_context::SqlParts;
pub use context::erase_control::{EraseControl, ErasedRecords, RecordsToErase};
pub use context::members::ConnectMember;
pub use context::notices::Notices;
pub use context::options::SqlOptions;
pub use context::transaction_state::TransactionState;
pub use daybook_account::Interruption;
pub use daybook_files::{ConnectBucket, FileOptions, ParquetEncoder};
pub use daybook_query::{STACK_BYTES, SqlError, bytea_of_text, interrupted, to_sql_error};
pub use daybook_sql_catalog::has_keyed_table;
pub use daybook_statement::{CopyFormat, Statement};
pub use daybook_table::write::RowError;
pub use daybook_value::{CopyLines, CsvQuoting};
pub use execute::answer::{Answer, DefinitionsMark, Described, RowsTag, check_columns};
pub use execute::copy_in::CopyIn;
pub use execute::subscription::LiveQuery;
pub use execute::subscription::event::LiveEvent;
pub use plan::shared_plans::SharedPlanCounts;
pub use session::Session;
pub use session::engine::Sql;
