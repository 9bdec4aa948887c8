//! Materialized views: incremental maintenance, reads at an LSN and subscriptions.
//!
//! [`Views`] runs every materialized view that is defined, each on a thread of its own, so that no view slows an append or another
//! view. A view goes from cut to cut of the log ([`daybook_shards::Cut`]): it reads what became visible, decodes it
//! ([`daybook_relation`]), steps its dataflow ([`daybook_dataflow`]) and keeps the result as rows with their multiplicity. A
//! [`ViewHandle`] reads the result as of an LSN and follows its changes.
//!
//! Invariants: a read at an LSN equals the batch query over the log at that LSN. State, result and their cut are
//! written to disk in one batch. A view that cannot stay correct stops in a named state and refuses reads.

mod change_history;
mod changelog;
mod checkpoint;
mod compiled;
mod definition;
mod dependencies;
mod dump;
mod error;
mod handle;
mod names;
mod options;
mod other_members;
mod position;
mod rebuild;
mod rejected;
mod result;
mod retain;
mod row_codec;
mod runner;
mod scrub;
mod shared;
mod snapshot;
mod status;
mod step;
mod subscription;
mod views;

pub use change_history::Change;
pub use definition::ViewDefinition;
pub use dependencies::captured_inputs;
pub use dump::{DumpPages, ViewStates, import_dump};
pub use error::{SnapshotError, SubscriptionError, ViewsError};
pub use handle::{TemporaryView, ViewHandle};
pub use names::DefinedNames;
pub use options::ViewOptions;
pub use other_members::OtherMembers;
pub use rejected::{RejectedRecord, RejectedSummary};
pub use retain::Retain;
pub use snapshot::Snapshot;
pub use status::{ViewState, ViewStatus};
pub use subscription::{Subscription, SubscriptionEvent};
pub use views::{Checked, Views};

#[cfg(test)]
mod tests;
