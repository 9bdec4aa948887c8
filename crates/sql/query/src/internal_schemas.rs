//! The schemas of the relations that the server adds to a query.
//!
//! A row policy reads the unfiltered rows of its table, and `RETURNING` reads the rows that are being written. DataFusion's
//! planner finds every relation by a name, so these nodes need one too. If a client could write that name, it could read
//! such a relation, or replace it: `WITH "schema.name" AS (…) DELETE FROM orders` would choose the rows to delete.
//!
//! So each of these schemas begins with the character U+0000, which no SQL text may contain. They exist only in syntax trees
//! that the server has built.

/// Has the rows of a relation before its row policies are applied.
pub(crate) const UNFILTERED_SCHEMA: &str = "\0unfiltered";
/// Has the files that a query reads. The name of each relation is the number of its call.
pub(crate) const FILES_SCHEMA: &str = "\0files";
/// Has the rows that the running statement writes and replaces.
pub const WRITTEN_SCHEMA: &str = "\0written";
