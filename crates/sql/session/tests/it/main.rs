//! The integration tests of SQL sessions, with one module for each subject. Each test sends SQL text to an engine over
//! a real shard, without a network protocol. `harness.rs` starts both.

#![allow(clippy::unwrap_used)]

mod activity;
mod advisory_locks;
mod busy_producers;
mod catalog;
mod changing_views;
mod column_cache;
mod comments;
mod connections;
mod constraints;
mod cursors;
mod definitions;
mod dropped_columns;
mod files;
mod grants;
mod harness;
mod hidden_data;
mod identity_columns;
mod indexes;
mod key_lookups;
mod live_queries;
mod log_scans;
mod owners;
mod partitioned_writes;
mod policies;
mod positions;
mod privileges;
mod queries;
mod recent_rows;
mod removals;
mod renames;
mod requests;
mod search_path;
mod sessions;
mod shared_plans;
mod spilling;
mod statement_statistics;
mod stored_chunks;
mod stored_tables;
mod subscriptions;
mod syntax;
mod table_history;
mod table_status;
mod tables;
mod temporary;
mod time_zones;
mod unique;
mod updates;
mod view_plans;
mod view_results;
mod writes;
