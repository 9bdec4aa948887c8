//! Tests tables over topics through the built server's SQL listener: scripts, and views across kills and upgrades.
//!
//! Files:
//! - `scripts` runs the sqllogictest scripts in `slt/`.
//! - `agreement` checks that views and batch queries agree; see `scenarios/README.md`.
//! - Failures and restarts: `kills`, `sql_process`, `ending_work` and `upgrade`. Output: `files` and `server_log`.

mod agreement;
mod database;
mod ending_work;
mod files;
mod kills;
mod scripts;
mod server_log;
mod sql_process;
mod upgrade;
