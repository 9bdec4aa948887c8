//! Whether a session is outside a transaction, inside one, or inside one that has failed. PostgreSQL's protocol reports
//! this to the client after each request, and `pg_stat_activity` shows it to other sessions.

/// The transaction status of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    Idle,
    /// Every statement reads at the same LSN.
    Open,
    /// A statement failed. Only statements that end or roll back the transaction are accepted.
    Failed,
}
