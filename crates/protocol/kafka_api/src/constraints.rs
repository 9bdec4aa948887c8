//! Has the records for a topic with `daybook.constraint.validation` checked. The constraints are SQL, which must not run
//! in the process that takes writes.

use bytes::Bytes;
use futures::future::BoxFuture;

/// Checks records against the tables of their topic.
pub trait ConstraintChecker: Send + Sync {
    /// The first invalid record of `batch`, if it has one. An error says why the check cannot be made now.
    fn check(&self, topic: String, batch: Bytes) -> BoxFuture<'static, Result<Option<InvalidRecord>, String>>;
}

#[derive(Debug)]
pub struct InvalidRecord {
    /// In its batch.
    pub index: usize,
    pub reason: String,
}
