//! The handlers of statements, one file or folder for each family. `session/dispatch.rs` chooses among them.
//!
//! They share `session_state` and `open_transaction`, and return an `answer`. `write` has INSERT, UPDATE, DELETE, MERGE,
//! COPY FROM and ALTER TABLE, `pending` the commit of definitions, and `forward` the queries that another member runs.

mod advisory_locks;
pub(crate) mod alter;
pub(crate) mod answer;
mod audit;
pub(crate) mod comment;
pub(crate) mod connection;
pub(crate) mod copy_in;
pub(crate) mod create_and_drop;
pub(crate) mod cursor;
mod dbt;
mod definition_barriers;
pub(crate) mod definition_inputs;
pub(crate) mod dump;
pub(crate) mod erase;
pub(crate) mod explain;
mod fixed_times;
pub(crate) mod forward;
pub(crate) mod function;
pub(crate) mod grant;
pub(crate) mod index;
pub(crate) mod open_transaction;
pub(crate) mod own_changes;
pub(crate) mod owner;
pub(crate) mod owner_statements;
pub(crate) mod pending;
mod placement;
pub(crate) mod policy;
pub(crate) mod prepared_statements;
pub(crate) mod project;
mod proposal;
pub(crate) mod query;
mod recorded_calls;
pub(crate) mod refresh_times;
pub(crate) mod refuse_data_loss;
pub(crate) mod rename;
mod replace_view;
mod reserved_names;
pub(crate) mod role;
pub(crate) mod scheduled_view;
pub(crate) mod schema;
pub(crate) mod session_state;
pub(crate) mod setting;
pub(crate) mod shared_query;
pub(crate) mod show;
pub(crate) mod sink;
pub(crate) mod source;
pub(crate) mod subscribe;
pub(crate) mod subscription;
mod table_history;
pub(crate) mod temporary;
pub(crate) mod topic;
pub(crate) mod transaction;
pub(crate) mod write;
