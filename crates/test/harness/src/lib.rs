//! Tools that the tests of many crates share. The main one runs the built server as a child process.
//!
//! [`Launch`] configures the start, [`Process`] is a started child, and [`Server`] is a child that has reported that it
//! is ready. A `guard` ensures that no child outlives the test process. When a test fails, the end of the child's log
//! is printed to standard error.
//!
//! Files:
//! - One server: `binary`, `launch`, `process`, `ready`, `output`, `ports` and `guard`. Several servers: `cluster`.
//! - For the tests themselves: `http`, `wait`, `seed`, `s3`, `search`, and `fixture` for the data of other versions.
//! - `disk`: a simulated disk, which loses what was not fsynced.
//! - `postgres`: a real PostgreSQL with a data directory and a port of its own, for tests.
//! - `script`: runs scripts that list input events with their expected output.

pub mod disk;
pub mod postgres;
pub mod script;

mod binary;
mod cluster;
mod fixture;
mod guard;
mod http;
mod launch;
mod output;
mod ports;
mod process;
mod ready;
mod s3;
mod search;
mod seed;
mod wait;

pub use binary::binary;
pub use cluster::Cluster;
pub use fixture::{FIXTURE_TABLES, FIXTURE_VIEWS, FIXTURES, MIGRATED_FIXTURE, unpack_fixture};
pub use http::{HttpAnswer, http_get, http_post};
pub use launch::Launch;
pub use ports::reserved_port;
pub use process::{Exit, Process, Server, StartError};
pub use ready::Ready;
pub use s3::S3Server;
pub use search::files_with;
pub use seed::seed;
pub use wait::{eventually, wait_until};
