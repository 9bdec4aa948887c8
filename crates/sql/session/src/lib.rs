//! The SQL engine: statements, sessions, the catalog as relations.
//!
//! `Sql` is a node's engine, and each connection has a `Session`. A session parses text into statements, describes and
//! executes them, and returns rows, a stream of changes or a tag. Protocol crates encode the results.
//!
//! A statement passes through these parts, in this order:
//! - `statement`: the syntax. `statement/effect.rs` says what a read-only transaction refuses.
//! - `session`: the interface, the implicit transaction of a request, and the choice of a handler.
//! - `execute`: the handlers, named after their statements. `authorize.rs` has the rights that each needs, `write` INSERT,
//!   UPDATE, DELETE, MERGE, COPY FROM and ALTER TABLE, `pending` the commit of definitions, and `replace_view.rs` the replacement
//!   of a view. `refuse_data_loss.rs` checks drops and replacements.
//!   Larger families are `subscription`, `dump`, and `files` (`read_csv`, `read_parquet`, COPY to a file).
//! - `answer`, `output`, `notices`, `omitted_records`: what the client receives.
//!
//! The handlers use these:
//! - State of a node: `engine`, `engine_context`, `options`.
//! - State of a session: `session_state`, `client_connection`, `settings`, `transaction`, `prepared_statements`, `cursor`,
//!   `temporary`, and `read_at`, which it shares with its scans.
//! - Rights: `privileges`, `owner_rights`, `row_security`, `internal_relations`, `read_only_request`.
//! - Planning: `plan`, `search_path`, `names`, `functions`, and `catalog` for the system relations. The last three are
//!   recursive: a query can name a system relation, which plans the views whose columns it lists.
//! - The position of a read: `choose_read_lsn`, `replica`, `as_of_removed_records` (how far back AS OF reads), `stale_source_notices` (outdated
//!   tables of a source), `forward` (queries that another member runs).
//! - Scans: `relations`, `table_scan`, `key_lookup`, `index_scan`, `index_join`, `row_versions`, `removed_rows`, `skip_errors`.
//! - Constraints: `check_constraints`, `producer_constraints` (CHECK for producers), `sequences` (identity columns).
//! - Limits and cancellation: `backend`, `running_statement`, `statement_timeout`.

mod answer;
mod as_of_removed_records;
mod backend;
mod catalog;
mod check_constraints;
mod choose_read_lsn;
mod client_connection;
mod commit_turns;
mod copy_format;
mod copy_in;
mod cursor;
mod define_error;
mod dump;
mod engine;
mod engine_context;
mod execute;
mod files;
mod forward;
mod forward_scan;
mod functions;
mod index_join;
mod index_scan;
mod internal_relations;
mod interruptible_plan;
mod interruption;
mod key_lookup;
mod names;
mod notices;
mod omitted_records;
mod options;
mod output;
mod owner_rights;
mod plan;
mod plan_inputs;
mod prepared_statements;
mod privileges;
mod producer_constraints;
mod read_at;
mod read_only_request;
mod relations;
mod removed_rows;
mod replica;
mod requested_position;
mod row_security;
mod row_steps;
mod row_versions;
mod running_statement;
mod scan_error;
mod scan_order;
mod search_path;
mod sequences;
mod session;
mod session_state;
mod settings;
mod skip_errors;
mod stale_source_notices;
mod statement;
mod statement_timeout;
mod stored_scan;
mod subscription;
mod table_lookup;
mod table_scan;
mod temporary;
mod transaction;
mod transaction_state;
mod view_progress;
mod written_rows;

pub use answer::{Answer, Described, RowsTag};
pub use backend::Backend;
pub use copy_format::CopyFormat;
pub use copy_in::CopyIn;
pub use daybook_account::Interruption;
pub use daybook_query::{STACK_BYTES, SqlError, bytea_of_text, to_sql_error};
pub use daybook_sql_catalog::has_keyed_table;
pub use daybook_table::write::RowError;
pub use daybook_value::{CopyLines, CsvQuoting};
pub use engine::Sql;
pub use engine_context::SqlParts;
pub use files::ParquetEncoder;
pub use forward::ConnectMember;
pub use interruption::interrupted;
pub use notices::Notices;
pub use options::{ConnectBucket, FileOptions, SqlOptions};
pub use owner_rights::source_loss;
pub use session::Session;
pub use statement::Statement;
pub use subscription::LiveQuery;
pub use subscription::event::LiveEvent;
pub use transaction_state::TransactionState;
