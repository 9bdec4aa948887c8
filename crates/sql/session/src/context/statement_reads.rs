//! Collects the topics that a writing statement has read.
//!
//! `INSERT INTO b SELECT * FROM a` copies data. If a person is later erased from `a`, the erasure must know that `b`
//! can have a copy. And if the erasure happens before the commit, the commit must fail. `execute/write/reads.rs` fills
//! these types and adds them to the transaction.
//!
//! An *erasure* is an entry of the log that permanently removes some records of a topic. A read *obeys* it if it no
//! longer returns their data. A materialized view does so only after a delay.

use daybook_command::DerivedFrom;
use daybook_types::Lsn;
use serde::{Deserialize, Serialize};

/// What the queries of the running write have read.
#[derive(Clone, Debug, Default)]
pub(crate) struct StatementReads {
    /// An entry that was applied before the statement began. Every read of a topic obeys the erasures up to it.
    pub began_at: Lsn,
    /// The topics from which the written rows have data.
    pub from: DerivedFrom,
    /// A view that still has erased records.
    pub outdated_view: Option<String>,
    /// The system relations in the schema `daybook` that were read.
    pub daybook_relations: Vec<String>,
    /// Set if another member has run the last query, because only that member knows the state of its views.
    pub forwarded: Option<ViewReads>,
}

/// What the views of one query have read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ViewReads {
    /// Each topic with the LSN up to which a view has obeyed its erasures.
    pub topics: Vec<(String, Lsn)>,
    /// A view that still has erased records.
    pub outdated_view: Option<String>,
}
