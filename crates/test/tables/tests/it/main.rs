//! Tests tables over topics through the built server's SQL listener: scripts, and views across kills and upgrades.
#![allow(clippy::unwrap_used)]

mod database;
mod kills;
mod scripts;
mod upgrade;
