//! Measures the distances of all readers on every member, and keeps their history (decisions 101 and 102).
//!
//! `observe` finds the readers and their positions, `partition` and `unread` look at the log, and `measure` passes both to
//! `model`, which is pure. The sampler only reads, and keeps everything in memory. It therefore needs neither a leader nor
//! free disk space.
//!
//! Where to look:
//!
//! - When samples are taken, and their history: `sampler.rs`, `history.rs`.
//! - The status of a reader, and its time until loss: `model/reader_status.rs`, `model/forecast.rs`.
//! - What is stuck: `stuck.rs`.
//! - Metrics of readers: `sample_metrics.rs`.
//! - The most frequent keys: `frequent_keys.rs`.

mod frequent_keys;
mod history;
mod measure;
mod model;
mod observe;
mod partition;
mod sample_metrics;
mod sampler;
mod stuck;
mod unread;

pub use history::{HistoryOf, Plot};
pub use model::{Activity, Hold};
pub use observe::{Counted, Delay, Fault, Observation, ReaderPosition, ReaderProgress, SqlReaders};
pub use sample_metrics::record_series;
pub use sampler::{NodeFigures, Sampler, SamplerOptions, SamplerParts};
