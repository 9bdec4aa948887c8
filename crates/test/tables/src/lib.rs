//! Tables and views of the built server, seen over the wire: what `tests/it` runs. This library is empty.
//!
//! Files in `tests/it`:
//! - `scripts` runs the sqllogictest scripts in `slt/`.
//! - `agreement` checks that views and batch queries agree; see `scenarios/README.md`.
//! - Failures and restarts: `kills`, `sql_process`, `ending_work` and `upgrade`. Output: `files` and `server_log`.
