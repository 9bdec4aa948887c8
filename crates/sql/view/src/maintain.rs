//! The job that keeps one relation up to date. It begins in `runner.rs`, and takes its steps in `live/`.

mod chunks;
pub(crate) mod earlier_run;
mod index_builder;
mod live;
mod other_members;
mod rebuild;
pub(crate) mod run_context;
pub(crate) mod runner;
mod sink_marks;
pub(crate) mod table;
mod upstream;
