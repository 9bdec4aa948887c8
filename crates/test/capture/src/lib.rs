//! Tests only: a PostgreSQL and the built server together, under load, with both killed.
//!
//! `tests/it` has one file for each subject, such as `kills`, `failovers` and `withholding`. `harness` starts both servers.
