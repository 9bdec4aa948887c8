//! Tests tables over topics through the built server's SQL listener: scripts, and views across kills and upgrades.

mod agreement;
mod database;
mod ending_work;
mod files;
mod kills;
mod scripts;
mod server_log;
mod sql_process;
mod upgrade;
