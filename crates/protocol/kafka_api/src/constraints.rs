//! The interface through which the Produce handler checks records against the SQL constraints of a table.
//!
//! A topic with `daybook.constraint.validation` accepts only records that are valid rows of its tables. Constraints are
//! SQL, and SQL must not run in the process that takes writes. So the node supplies a [`ConstraintChecker`] that asks
//! the SQL process.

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
