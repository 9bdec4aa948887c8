//! The transaction status that clients and other sessions see.

/// The transaction status of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    Idle,
    /// Every statement reads at the same LSN.
    Open,
    /// A statement failed. Only statements that end or roll back the transaction are accepted.
    Failed,
}
