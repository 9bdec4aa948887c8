//! Measures how far each reader is behind, and predicts when it will lose records to retention. A *reader* is anything
//! that follows a log, such as a consumer group, a view or a sink, and these figures are its *distance*. Every member
//! measures all readers periodically, and keeps a history. `docs/design/monitoring.md` explains the design.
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
