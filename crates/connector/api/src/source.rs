//! Runs the sources that are defined in the log. A source copies the data of another system, its *upstream*. Each kind
//! of source implements [`Upstream`], and declares an [`UpstreamKind`].
//!
//! Invariant: a source writes its data and its progress in one numbered step, and continues from the stored progress.
//! It can therefore be cancelled or killed at any point.
//!
//! - What a kind of source implements: `upstream`, `error`. A new kind also needs an entry in the node's
//!   `connector_settings`.
//! - Running and promoting one source: `runner`
//! - Statements and status: `sources`
//! - `WAIT FOR SOURCE`: `wait_for_source`
//! - `VERIFY SOURCE`: `verifications`, `comparison_requests`

mod comparison_requests;
mod error;
mod runner;
mod sources;
mod upstream;
mod verifications;
mod wait_for_source;

pub use comparison_requests::{ComparisonReply, ComparisonRequest, ComparisonRequests};
pub use error::CaptureError;
pub use runner::OwnerLoss;
pub use sources::Sources;
pub use upstream::{
    NodeParts, SourceContext, Upstream, UpstreamKind, create_table_topics, ensure_table_topic, register_tables,
    source_kinds,
};
pub use wait_for_source::CatchUps;
