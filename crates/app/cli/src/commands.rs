//! The commands, one per file. `bench` has its own folder.

pub mod acl;
pub mod backup;
pub mod category;
pub mod cert;
pub mod cluster;
pub mod completions;
pub mod config;
pub mod consume;
pub mod group;
pub mod load;
pub mod log;
pub mod man_pages;
pub mod produce;
pub mod restore;
pub mod schema;
pub mod serve;
pub mod sink;
pub mod sql;
pub mod stream;
pub mod token;
pub mod topic;
pub mod user;
