//! The leaves of a plan: they read the rows of tables and views at the position of the statement.
//!
//! A scan knows nothing of users. Only `plan/names.rs` gives one to a query, after it has checked the right to read it.
//!
//! - `relations` has the providers. They use `table_scan`, `stored_scan`, `removed_rows` and `row_versions`.
//! - `index_scan` and `table_lookup` read a few rows by a key or an index.
//! - `described_rows` has the catalogs that can be cached.
//! - `short_plan` runs a whole plan of few rows. It uses `computed` and `join_sides`.
//! - `scan_error` and `as_of_removed_records` report a position that cannot be read.

pub(crate) mod as_of_removed_records;
pub(crate) mod computed;
pub(crate) mod described_rows;
pub(crate) mod index_scan;
pub(crate) mod join_sides;
pub(crate) mod relations;
pub(crate) mod removed_rows;
pub(crate) mod row_versions;
pub(crate) mod scan_error;
pub(crate) mod short_plan;
pub(crate) mod stored_scan;
mod table_history;
pub(crate) mod table_lookup;
pub(crate) mod table_scan;
