//! Runs the sources that are defined in the log. Each kind of source implements [`Upstream`] (decision 108), and
//! declares an [`UpstreamKind`].
//!
//! Invariant: a source writes its data and its progress in one numbered step, and continues from the stored progress.
//! It can therefore be cancelled or killed at any point.

mod catch_ups;
mod comparison_requests;
mod error;
mod runner;
mod sources;
mod upstream;
mod verifications;

pub use catch_ups::CatchUps;
pub use comparison_requests::{ComparisonReply, ComparisonRequest, ComparisonRequests};
pub use error::CaptureError;
pub use runner::OwnerLoss;
pub use sources::Sources;
pub use upstream::{
    NodeParts, SourceContext, Upstream, UpstreamKind, create_table_topics, ensure_table_topic, source_kinds,
};
