//! Tests of membership and snapshots with real processes, in `tests/it`.
//!
//! The histories of clients while members are killed are checked by `daybook-linear` and `daybook-transactions`.
